//! `trine store hold`.

use serde_json::json;
use trine_agent::CatalogView;
use trine_platform::{BootClock, Clock};
use trine_store::{Catalog, Hold, HoldScope, NewHold};

use super::open::open;
use crate::args::{AddHoldArgs, RemoveHoldArgs, StoreArgs};
use crate::failure::{CliResult, Failure};
use crate::{local_time, print};

/// `trine store hold add`.
pub(super) async fn add(args: &AddHoldArgs) -> CliResult {
    let store = open(&args.store).await?;
    let scope = match &args.to {
        None => HoldScope::Everything,
        Some(target) => {
            let plan = Catalog::read(&store).await?.plan(target).await;
            HoldScope::of(
                &plan.map_err(|e| Failure::from(e).hint("`trine backup list` shows what is there"))?,
            )
        }
    };
    let new =
        NewHold { name: args.name.clone(), created_ms: BootClock.wall_ms(), expires_ms: args.expires, scope };
    let hold = store.add_hold(new).await?;
    if args.store.json {
        print::json(&hold_json(&hold));
    } else {
        print::line(format!("added the hold {}\n{}", hold.name, describe(&hold)));
    }
    Ok(())
}

/// `trine store hold list`.
pub(super) async fn list(args: &StoreArgs) -> CliResult {
    let holds = open(args).await?.holds().await?;
    if args.json {
        print::json(&json!({"holds": holds.iter().map(hold_json).collect::<Vec<_>>()}));
    } else if holds.is_empty() {
        print::line("no holds");
    } else {
        holds.iter().for_each(|hold| print::line(format!("{}\n{}", hold.name, describe(hold))));
    }
    Ok(())
}

/// `trine store hold remove`.
pub(super) async fn remove(args: &RemoveHoldArgs) -> CliResult {
    let store = open(&args.store).await?;
    if !args.yes {
        let message = format!("without the hold {}, its backups may be deleted for ever", args.name);
        return Err(Failure::not_safe(message).hint("nothing was changed; confirm with --yes"));
    }
    store.remove_hold(&args.name).await?;
    if args.store.json {
        print::json(&json!({"removed": args.name}));
    } else {
        print::line(format!("removed the hold {}", args.name));
    }
    Ok(())
}

fn describe(hold: &Hold) -> String {
    let keeps = hold
        .backup
        .as_ref()
        .map_or("everything".to_owned(), |id| format!("backup {id}, with its transaction log"));
    let until = hold.expires_ms.map_or("it is removed".to_owned(), local_time::from_ms);
    format!("  keeps  {keeps}\n  since  {}\n  until  {until}", local_time::from_ms(hold.created_ms))
}

pub(super) fn hold_json(hold: &Hold) -> serde_json::Value {
    json!(CatalogView::hold(hold))
}
