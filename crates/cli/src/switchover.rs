//! `trine switchover`: moves the primary, and says what becomes of the sessions.

use std::time::Duration;

use trine_api::{Client, Request, SessionForecast, Status, SwitchoverRequest};

use crate::args::SwitchoverArgs;
use crate::failure::{CliResult, Failure};
use crate::requests::{check_node, next_primary, primary_text, print_result, result_json};
use crate::{connect, print, wait};

/// `trine switchover`.
pub(crate) async fn switchover(args: &SwitchoverArgs) -> CliResult {
    let client = connect::to_cluster(&args.options.target)?.client;
    let before = client.status().await?;
    let (to, is_json) = (args.to.as_ref(), args.options.target.json);
    to.map_or(Ok(()), |to| check_node(&before, to))?;
    let request = SwitchoverRequest { to: to.cloned(), force: args.force };
    if args.dry_run {
        return dry_run(&client, &request, is_json).await;
    }
    if let Some(to) = to.filter(|_| before.primary == args.to) {
        return print_result(&args.options, &before, &format!("{to} is the primary already"));
    }
    let timeout = Duration::from_secs(args.options.timeout);
    let accepted = if args.force {
        client.switchover(&request).await?
    } else {
        wait::until_accepted(&client, &Request::Switchover { to: request.to }, None, timeout).await?
    };
    crate::requests::print_warning(&accepted);
    let status = next_primary(&client, &accepted, &before, to, timeout).await?;
    report(&client, &status, is_json).await;
    Ok(())
}

async fn report(client: &Client, status: &Status, is_json: bool) {
    let text = primary_text(status);
    if !is_json {
        print::line(&text);
    }
    // The switchover is done, whether or not the agents can count its sessions.
    let moves = client.switchover_moves(status.epoch.saturating_sub(1)).await.ok();
    if is_json {
        let mut result = result_json(status, &text);
        if let Some(fields) = result.as_object_mut() {
            fields.insert("sessions".to_owned(), serde_json::json!(moves));
        }
        print::json(&result);
    } else if let Some(moves) = moves {
        print::line(format!("sessions: {moves}"));
        for ended in moves.ended.values() {
            print::line(format!("  {ended}"));
        }
    }
}

async fn dry_run(client: &Client, request: &SwitchoverRequest, is_json: bool) -> CliResult {
    let plan = client.plan_switchover(request).await?;
    let preview = &plan.preview;
    if is_json {
        print::json(&plan);
    } else {
        let mut lines = vec![preview.title.clone()];
        lines.extend(preview.steps.iter().zip(1..).map(|(step, number)| format!("  {number}. {step}")));
        lines.extend(preview.warnings.iter().map(|warning| format!("warning: {warning}")));
        lines.extend(forecast_lines(&plan.sessions));
        if request.to.is_none() {
            lines.push("The successor's readers are included only with --to.".to_owned());
        }
        for line in lines {
            // Clients choose their own names, line breaks included.
            print::line(print::inline(&line));
        }
    }
    print::note("This was a dry run: nothing was changed.");
    preview.checks.iter().find(|check| !check.ok).map_or(Ok(()), |unmet| Err(Failure::not_safe(&unmet.text)))
}

fn forecast_lines(forecast: &SessionForecast) -> Vec<String> {
    let SessionForecast { moving, ending, busy, listed, uncounted } = forecast;
    let unasked = if *busy == 0 { String::new() } else { format!(", {busy} too busy to be asked") };
    let mut lines = vec![format!("sessions: {moving} would move, {ending} would end{unasked}")];
    for session in listed {
        let names =
            [("user", &session.user), ("database", &session.database), ("program", &session.application)];
        let known = names.into_iter().filter(|(_, name)| !name.is_empty());
        let mut parts =
            vec![format!("  {} at the {} endpoint of {}", session.client, session.endpoint, session.node)];
        parts.extend(known.map(|(what, name)| format!("{what} {name}")));
        lines.extend([parts.join(", "), format!("    {}", session.text)]);
    }
    let more = ending.saturating_add(*busy).saturating_sub(listed.len() as u64);
    lines.extend((more > 0).then(|| format!("  and {more} more")));
    let if_late = "warning: a transaction that outlasts the pause ends its session, and all that use LISTEN";
    lines.extend((*busy > 0).then(|| if_late.to_owned()));
    lines.extend(uncounted.iter().map(|node| format!("warning: {node} did not say which sessions it has")));
    lines
}
