//! `trine store copy`: copies a cluster's backups and log into another store.

use serde_json::json;
use trine_store::StoreCopy;

use super::open::open;
use crate::args::CopyStoreArgs;
use crate::failure::{CliResult, Failure};
use crate::print;
use crate::progress::bytes_bar;

pub(super) async fn copy(args: &CopyStoreArgs) -> CliResult {
    let (source, target) = (open(&args.store).await?, args.to.bucket()?);
    let copy = StoreCopy::plan(&source, &*target).await?;
    let bar = bytes_bar("copying", Some(copy.bytes()));
    let copied = copy.carry_out(&|bytes| bar.inc(bytes)).await;
    drop(bar);
    let vanished =
        copied.map_err(|e| Failure::from(e).hint("run the command again: it goes on from here"))?;
    if vanished > 0 {
        return Err(Failure::failed(format!("{vanished} objects were deleted or joined during the copy"))
            .hint("run the command again: it copies only what is missing"));
    }
    if args.store.json {
        print::json(&json!({"objects": copy.objects(), "bytes": copy.bytes(), "present": copy.present}));
    } else {
        let (objects, bytes) = (copy.objects(), print::bytes(copy.bytes()));
        print::line(format!("copied {objects} objects ({bytes}); {} were there already", copy.present));
    }
    Ok(())
}
