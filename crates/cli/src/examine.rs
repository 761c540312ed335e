//! `trine examine`: says what would stop the move of a running server into a cluster, or would differ.

use serde_json::json;
use trine_api::{ClusterFinding, FindingSeverity};
use trine_engine_core::{Finding, Severity};
use trine_move::Server;

use crate::args::ExamineArgs;
use crate::failure::{CliResult, Failure};
use crate::print::Colors;
use crate::{doctor, print};

pub(crate) async fn examine(args: &ExamineArgs) -> CliResult {
    let server = Server::at(&args.url, args.bin_dir.as_deref()).await?;
    let findings = Box::pin(trine_move::examine(&server, args.logical)).await?;
    let warnings = findings.iter().filter(|finding| finding.severity == Severity::Warning).count();
    if args.json {
        print::json(&json!({ "findings": findings }));
    } else {
        for Finding { severity, what, places, more, why, remedy, .. } in findings {
            let severity =
                if severity == Severity::Warning { FindingSeverity::Warning } else { FindingSeverity::Note };
            let finding = ClusterFinding { severity, what, nodes: Vec::new(), places, more, why, remedy };
            print::line(doctor::describe(&finding, true, Colors::stdout()).join("\n") + "\n");
        }
    }
    if warnings > 0 {
        return Err(Failure::failed(
            "fix the warnings before the migration, or accept them; nothing was changed",
        ));
    }
    print::note("no warnings; nothing was changed");
    Ok(())
}
