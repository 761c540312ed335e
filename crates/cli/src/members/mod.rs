//! `trine node add`, `remove` and `replace`.

mod join;
mod join_file;

use std::path::PathBuf;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use trine_api::{Client, ClientError, ErrorCode, MemberChange, MembersAnswer, MembersRequest, Request};
use trine_protocol::{NodeName, NodeSpecification};

use crate::args::{AddNodeArgs, MemberChangeArgs, MoveNodeArgs, NewMachineArgs, NodeArgs, RemoveNodesArgs};
use crate::confirm::confirm;
use crate::connect::{self, Connection};
use crate::failure::{CliResult, Failure};
use crate::{local, print, requests, rollout, wait};
pub(crate) use join::join;
use join_file::Template;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// `trine node add`.
pub(crate) async fn add(args: &AddNodeArgs) -> CliResult {
    let new = &args.machine;
    let connection = connect::to_cluster(&new.options.target)?;
    let status = connection.client.status().await?;
    let (address, zone) =
        connection.local.as_ref().and_then(|_| local::free_place(&status, &new.node)).unzip();
    let address = new.address.as_ref().map(ToString::to_string).or(address);
    let Some((address, zone)) = address.zip(new.zone.clone().or(zone)) else {
        return Err(Failure::wrong_use("a new node needs --address and --zone"));
    };
    let (node, priority, voter) = (new.node.clone(), args.priority, Some(!args.no_vote));
    bring_in(connection, new, MemberChange::Add { node, zone, address, priority, voter }).await
}

/// `trine node replace`.
pub(crate) async fn replace(args: &NewMachineArgs) -> CliResult {
    let (node, options) = (args.node.clone(), &args.options);
    let connection = connect::to_cluster(&options.target)?;
    if args.print_file {
        let template = Template::open(args, &connection.client.status().await?)?;
        if !options.dry_run {
            let invited = invitation(&connection.client, &node, Duration::from_secs(options.timeout)).await?;
            print::json(&template.file_for(&node, &invited)?);
        }
        return Ok(());
    }
    if let Some(address) = &args.address {
        let change = MemberChange::Replace { node, address: address.to_string(), zone: args.zone.clone() };
        return bring_in(connection, args, change).await;
    }
    if args.zone.is_some() || args.out.is_some() || args.ca_dir.is_some() {
        return Err(Failure::wrong_use("a new machine needs --address, even if it has the old one"));
    }
    if options.dry_run {
        let preview = connection.client.preview(&Request::Replace { node }).await?;
        show_plan(options, &MembersAnswer { preview, ..MembersAnswer::default() });
        return Ok(());
    }
    requests::replace(&NodeArgs { node, target: options.target.clone(), timeout: options.timeout }).await
}

/// `trine node move`.
pub(crate) async fn move_node(args: &MoveNodeArgs) -> CliResult {
    let (name, client) = (&args.node, connect::to_cluster(&args.options.target)?.client);
    let change = MemberChange::Move { node: name.clone(), address: args.address.to_string() };
    let Some(answer) = submit(&client, &args.options, change).await? else { return Ok(()) };
    // The node learns of its address only when the others reach it there.
    let listen = args.address.ip().map_or_else(|| "::".to_owned(), |ip| ip.to_string());
    let text = format!(
        "Next: write listen = \"{listen}\" at the top of {name}'s trine.toml, give it certificates for the \
         new address (trine cert), and start its agent."
    );
    show_result(&args.options, &answer, &text);
    Ok(())
}

/// `trine node remove`.
pub(crate) async fn remove(args: &RemoveNodesArgs) -> CliResult {
    let Connection { client, local, .. } = connect::to_cluster(&args.options.target)?;
    // The node that was named with --api may be one that leaves.
    let client = client.with_more_urls(&client.status().await?.endpoints.api);
    let change = MemberChange::Remove { nodes: args.nodes.clone() };
    let Some(answer) = submit(&client, &args.options, change).await? else { return Ok(()) };
    let patience = Duration::from_secs(args.options.timeout);
    rollout::follow(&client, answer.revision.unwrap_or(0), patience).await?;
    let names = args.nodes.iter().map(NodeName::as_str).collect::<Vec<_>>().join(", ");
    let mut text = format!("Removed {names}.");
    if let Some(mut cluster) = local {
        for name in &args.nodes {
            cluster.put_aside(name).await?;
        }
    } else {
        text += " Next, on each removed machine: sudo systemctl disable --now trine";
    }
    show_result(&args.options, &answer, &text);
    Ok(())
}

/// Makes a change that brings a new machine, and the files of this machine.
async fn bring_in(connection: Connection, args: &NewMachineArgs, change: MemberChange) -> CliResult {
    let (name, options, timeout) = (&args.node, &args.options, Duration::from_secs(args.options.timeout));
    let status = connection.client.status().await?;
    let client = connection.client.with_more_urls(&status.endpoints.api);
    if options.dry_run {
        return submit(&client, options, change).await.map(drop);
    }
    // What can fail on this machine fails before the cluster changes.
    let template = Template::open(args, &status)?;
    let local = connection.local.filter(|_| args.out.is_none());
    let out = args.out.clone().unwrap_or_else(|| PathBuf::from(format!("{name}.join")));
    match &local {
        Some(cluster) => cluster.check_name(name)?,
        None => join_file::check_creatable(&out)?,
    }
    let is_addition = matches!(change, MemberChange::Add { .. });
    let Some(answer) = submit(&client, options, change).await? else { return Ok(()) };
    if is_addition && status.node(name).is_some_and(|node| node.agent_version.is_some()) {
        show_result(options, &answer, &format!("{name} stays a member."));
        return Ok(());
    }
    let file = template.file_for(name, &invitation(&client, name, timeout).await?)?;
    let text = if let Some(mut cluster) = local {
        cluster.put_aside(name).await?;
        file.unpack(Some(&cluster.dir.join(name.as_str())))?;
        cluster.take_in(name).await?;
        join::wait_until_in(&cluster.client()?, name, timeout).await?
    } else {
        file.write(&out)?;
        format!(
            "Created {}, which has the cluster's secrets. Move it to the new machine, and run there:\n  sudo \
             trine node join {}",
            out.display(),
            out.file_name().unwrap_or_default().display()
        )
    };
    show_result(options, &answer, &text);
    Ok(())
}

/// Shows the plan, asks if necessary, and makes the revision. `None`: a dry run.
async fn submit(
    client: &Client,
    options: &MemberChangeArgs,
    change: MemberChange,
) -> CliResult<Option<MembersAnswer>> {
    let request = MembersRequest { change, dry_run: true };
    let plan = client.change_members(&request).await?;
    show_plan(options, &plan);
    if options.dry_run {
        return Ok(None);
    }
    if plan.preview.confirm.is_some() && !options.yes {
        confirm(&client.status().await?, &format!("This will {}", plan.preview.title))?;
    }
    Ok(Some(client.change_members(&MembersRequest { dry_run: false, ..request }).await?))
}

/// Waits until the new machine may join, and returns what it starts with.
async fn invitation(client: &Client, node: &NodeName, timeout: Duration) -> CliResult<NodeSpecification> {
    let request = MembersRequest { change: MemberChange::Invite { node: node.clone() }, dry_run: true };
    let (began, mut shown) = (Instant::now(), String::new());
    loop {
        let step = match client.change_members(&request).await {
            Ok(answer) => return Ok(answer.specification.unwrap_or_default()),
            Err(ClientError::Refused(refusal)) if refusal.code == ErrorCode::NotYet => refusal.message,
            Err(ClientError::Refused(refusal)) if refusal.code == ErrorCode::WrongUse => {
                return Err(ClientError::Refused(refusal).into());
            }
            // The node that answers may be the one that is shut out.
            Err(_) => "the cluster does not answer".to_owned(),
        };
        if began.elapsed() > timeout {
            return Err(Failure::failed(format!("{node} can't join yet: {step}")).hint(wait::TIMEOUT_HINT));
        }
        if step != shown {
            print::note(format!("{:6.1} s  {step}", began.elapsed().as_secs_f64()));
            shown = step;
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn show_plan(options: &MemberChangeArgs, plan: &MembersAnswer) {
    let preview = &plan.preview;
    let mut lines = vec![format!("Plan: {}", preview.title)];
    lines.extend(preview.steps.iter().map(|step| format!("  {step}")));
    lines.extend(preview.warnings.iter().map(|warning| format!("warning: {warning}")));
    lines.extend(preview.checks.iter().filter(|c| !c.ok).map(|check| format!("not now: {}", check.text)));
    if options.dry_run {
        show_result(options, plan, &format!("{}\nNothing was changed.", lines.join("\n")));
    } else {
        print::note(lines.join("\n"));
    }
}

fn show_result(options: &MemberChangeArgs, answer: &MembersAnswer, text: &str) {
    if options.target.json { print::json(answer) } else { print::line(text) }
}
