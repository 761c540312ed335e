//! `trine store hold`.

use serde_json::json;
use trine_agent::CatalogView;
use trine_api::{HoldRequest, HoldView};
use trine_platform::{BootClock, Clock};
use trine_store::{Catalog, HoldScope, NewHold, RestoreTarget};

use super::open::{Reach, present_list, reach};
use crate::args::{AddHoldArgs, RemoveHoldArgs, StoreOrApiArgs};
use crate::failure::{CliResult, Failure};
use crate::{local_time, print};

/// `trine store hold add`.
pub(super) async fn add(args: &AddHoldArgs) -> CliResult {
    let (name, expires_ms) = (args.name.clone(), args.expires);
    let hold = match reach(&args.store).await? {
        Reach::Direct(store) => {
            let scope = match &args.to {
                None => HoldScope::Everything,
                Some(target) => {
                    let plan = Catalog::read(&store).await?.plan(target).await;
                    HoldScope::of(
                        &plan
                            .map_err(|e| Failure::from(e).hint("`trine backup list` shows what is there"))?,
                    )
                }
            };
            let new = NewHold { name, created_ms: BootClock.wall_ms(), expires_ms, scope };
            CatalogView::hold(&store.add_hold(new).await?)
        }
        Reach::Api(client) => {
            let (backup, time_ms) = match args.to.clone() {
                None => (None, None),
                Some(RestoreTarget::Backup(backup)) => (Some(backup), None),
                Some(RestoreTarget::Time(time_ms)) => (None, Some(time_ms)),
                Some(_) => return Err(Failure::wrong_use("through the API, --to takes a time or a backup")),
            };
            client.add_hold(&HoldRequest { name, backup, time_ms, expires_ms }).await?
        }
    };
    if args.store.direct.json {
        print::json(&hold);
    } else {
        print::line(format!("added the hold {}\n{}", hold.name, describe(&hold)));
    }
    Ok(())
}

/// `trine store hold list`.
pub(super) async fn list(args: &StoreOrApiArgs) -> CliResult {
    let holds: Vec<HoldView> = match reach(args).await? {
        Reach::Direct(store) => store.holds().await?.iter().map(CatalogView::hold).collect(),
        Reach::Api(client) => present_list(&client).await?.holds,
    };
    if args.direct.json {
        print::json(&json!({"holds": holds}));
    } else if holds.is_empty() {
        print::line("no holds");
    } else {
        holds.iter().for_each(|hold| print::line(format!("{}\n{}", hold.name, describe(hold))));
    }
    Ok(())
}

/// `trine store hold remove`.
pub(super) async fn remove(args: &RemoveHoldArgs) -> CliResult {
    let store = reach(&args.store).await?;
    if !args.yes {
        let message = format!("without the hold {}, its backups may be deleted for ever", args.name);
        return Err(Failure::not_safe(message).hint("nothing was changed; confirm with --yes"));
    }
    match store {
        Reach::Direct(store) => store.remove_hold(&args.name).await?,
        Reach::Api(client) => drop(client.remove_hold(args.name.clone()).await?),
    }
    if args.store.direct.json {
        print::json(&json!({"removed": args.name}));
    } else {
        print::line(format!("removed the hold {}", args.name));
    }
    Ok(())
}

fn describe(hold: &HoldView) -> String {
    let keeps = hold
        .backup
        .as_ref()
        .map_or("everything".to_owned(), |id| format!("backup {id}, with its transaction log"));
    let until = hold.expires_ms.map_or("it is removed".to_owned(), local_time::from_ms);
    format!("  keeps  {keeps}\n  since  {}\n  until  {until}", local_time::from_ms(hold.created_ms))
}
