//! `trine zone`.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::json;
use trine_api::{Restraint, RestraintRequest, Status};

use crate::args::{ClusterArgs, ZoneArgs, ZoneCommand};
use crate::failure::CliResult;
use crate::requests::print_result;
use crate::{connect, local_time, print, wait};

pub(crate) async fn zone(command: &ZoneCommand) -> CliResult {
    match command {
        ZoneCommand::List(target) => list(target).await,
        ZoneCommand::Avoid { args, seconds } => {
            change(args, Restraint::AvoidZone { zone: args.zone.clone(), seconds: *seconds }).await
        }
        ZoneCommand::Allow(args) => change(args, Restraint::AllowZone { zone: args.zone.clone() }).await,
    }
}

async fn list(target: &ClusterArgs) -> CliResult {
    let status = connect::to_cluster(target)?.client.status().await?;
    let mut zones: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for node in &status.nodes {
        zones.entry(&node.zone).or_default().push(node.name.as_str());
    }
    if target.json {
        let zones = zones.iter().map(|(zone, nodes)| {
            json!({ "zone": zone, "nodes": nodes, "avoided_until_ms": status.avoided_zones.get(*zone) })
        });
        print::json(&json!({ "zones": zones.collect::<Vec<_>>() }));
    } else {
        for (zone, nodes) in zones {
            print::line(print::inline(&format!("{}: {}", describe(&status, zone), nodes.join(", "))));
        }
    }
    Ok(())
}

async fn change(args: &ZoneArgs, change: Restraint) -> CliResult {
    let client = connect::to_cluster(&args.options.target)?.client;
    let before = client.status().await?;
    let accepted = client.restrain(&RestraintRequest { change, dry_run: args.dry_run }).await?;
    if args.dry_run {
        if args.options.target.json {
            print::json(&json!({ "done": false, "message": accepted.message }));
        } else {
            print::line(print::inline(&format!("{} (a dry run: nothing was changed)", accepted.message)));
        }
        return Ok(());
    }
    print::note(print::inline(&accepted.message));
    let is_done = |s: &Status| {
        let primary = s.primary.as_ref().and_then(|name| s.node(name));
        let has_left = primary.is_some_and(|node| node.zone != args.zone)
            && (s.has_open_primary() || !before.has_open_primary());
        s.last_event > before.last_event && (has_left || !s.avoided_zones.contains_key(&args.zone))
    };
    let timeout = Duration::from_secs(args.options.timeout);
    let status = wait::until_done(&client, &accepted, &is_done, None, timeout).await.map_err(|failure| {
        failure.add_hint("the primary leaves an avoided zone as soon as a standby elsewhere can take over")
    })?;
    print_result(&args.options, &status, &describe(&status, &args.zone))
}

pub(crate) fn describe(status: &Status, zone: &str) -> String {
    match status.avoided_zones.get(zone) {
        Some(until) => format!("zone {zone} is avoided until {}", local_time::from_ms(*until)),
        None => format!("zone {zone} is in use"),
    }
}
