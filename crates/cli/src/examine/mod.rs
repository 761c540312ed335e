//! `trine examine`: says what would stop the move of a running server into a cluster, or would differ.

mod server;

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::json;
use trine_api::{ClusterFinding, FindingSeverity};
use trine_engine::mysql::move_checks::{of_data, of_old_server};
use trine_engine::postgres::missing_libraries;
use trine_engine::postgres::move_checks::{DATABASES, LIBRARIES, OF_EACH_DATABASE, OF_OLD_SERVER};
use trine_engine_core::{Finding, MoveCheck, Severity};

pub(crate) use self::server::{Server, with_parameter};
use crate::args::ExamineArgs;
use crate::failure::{CliResult, Failure};
use crate::print::Colors;
use crate::{doctor, print};

/// Runs the checks on one server, and remembers those that it refuses.
pub(crate) struct Examination<'a> {
    server: &'a Server,
    /// `None` is the database of the login.
    databases: Vec<Option<String>>,
    refused: BTreeSet<String>,
}

impl<'a> Examination<'a> {
    pub(crate) fn of(server: &'a Server) -> CliResult<Self> {
        let databases = match server.dialect {
            None => server.rows(None, DATABASES).map_err(Failure::failed)?.into_iter().map(Some).collect(),
            Some(_) => vec![None],
        };
        Ok(Self { server, databases, refused: BTreeSet::new() })
    }

    fn places(&mut self, check: &MoveCheck, is_in_each: bool) -> Vec<String> {
        let mut places = BTreeSet::new();
        for database in if is_in_each { self.databases.as_slice() } else { &[None] } {
            match self.server.rows(database.as_deref(), check.query) {
                Ok(rows) => places.extend(rows.iter().map(|row| print::inline(row))),
                Err(why) => drop(self.refused.insert(print::inline(&format!("{} ({why})", check.what)))),
            }
        }
        places.into_iter().collect()
    }

    /// Each check of the data itself, with its places.
    pub(crate) fn of_data(&mut self) -> Vec<(&'static MoveCheck, Vec<String>)> {
        let checks = self.server.dialect.map_or(OF_EACH_DATABASE, of_data);
        checks.iter().map(|check| (check, self.places(check, true))).collect()
    }
}

pub(crate) fn examine(args: &ExamineArgs) -> CliResult {
    let server = Server::at(&args.url, args.bin_dir.as_deref())?;
    let mut examination = Examination::of(&server)?;
    let mut found = examination.of_data();
    for check in server.dialect.map_or(OF_OLD_SERVER, of_old_server) {
        found.push((check, examination.places(check, false)));
    }
    if server.dialect.is_none() {
        let needed = examination.places(&LIBRARIES, true);
        let missing =
            needed.iter().flat_map(|name| missing_libraries(name, args.bin_dir.as_deref(), Path::new("")));
        found.push((&LIBRARIES, missing.collect()));
    }
    let refused = Finding::warning(
        "checks that the server has refused",
        examination.refused.into_iter().collect(),
        "Nothing is known about these.",
        "log in as a superuser, or check them by hand",
    );
    // The list is what people work through, so it is not cut.
    let whole = |(check, places): (&MoveCheck, Vec<String>)| {
        check.finding(places.clone()).map(|finding| Finding { places, more: 0, ..finding })
    };
    let mut findings: Vec<Finding> = found.into_iter().filter_map(whole).chain(refused).collect();
    findings.sort_by_key(|finding| finding.severity);
    let warnings = findings.iter().filter(|finding| finding.severity == Severity::Warning).count();
    if args.json {
        print::json(&json!({ "findings": findings }));
    } else {
        for Finding { severity, what, places, more, why, remedy } in findings {
            let severity =
                if severity == Severity::Warning { FindingSeverity::Warning } else { FindingSeverity::Note };
            let finding = ClusterFinding { severity, what, nodes: Vec::new(), places, more, why, remedy };
            print::line(doctor::describe(&finding, Colors::stdout()).join("\n") + "\n");
        }
    }
    if warnings > 0 {
        return Err(Failure::failed(
            "mend the warnings before the move, or accept them; nothing was changed",
        ));
    }
    print::note("no warnings; nothing was changed");
    Ok(())
}
