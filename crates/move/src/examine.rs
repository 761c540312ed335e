//! Says what would stop the move of a running server into a cluster, or would differ.

use std::collections::BTreeSet;
use std::path::Path;

use trine_engine_core::{Finding, MoveCheck};
use trine_engine_mysql::move_checks::{of_data, of_old_server};
use trine_engine_postgres::move_checks::{DATABASES, LIBRARIES, OF_EACH_DATABASE, OF_OLD_SERVER};
use trine_engine_postgres::{NEWEST_KNOWN, missing_libraries};
use trine_protocol::MoveOrders;

use crate::error::{MoveInError, MoveResult};
use crate::plan::MovePlan;
use crate::server::Server;
use crate::{mysql, postgres};

impl MovePlan {
    /// Changes nothing. `is_logical`: by subscriptions, even if streaming would do. `allows_unknown` is
    /// `engine.allow_unknown_version`.
    ///
    /// # Errors
    /// The server does not answer, or this machine lacks PostgreSQL.
    pub async fn of(
        server: &Server,
        orders: &MoveOrders,
        is_logical: bool,
        allows_unknown: bool,
    ) -> Result<Self, MoveInError> {
        let mut plan = match server.dialect {
            None => Box::pin(postgres::requirements::plan(server, orders, is_logical)).await?,
            Some(dialect) => Box::pin(mysql::requirements::plan(server, dialect, orders)).await?,
        };
        plan.settings.retain(|name, _| !orders.own_settings.contains(name));
        let (newest, query) = match server.dialect {
            None => (NEWEST_KNOWN, "show server_version"),
            Some(dialect) => (dialect.newest_known(), "select version()"),
        };
        let version = server.open(None).await?.row(query).await?.text(0);
        plan.obstacles.extend(newest.check(&version, allows_unknown).err().map(|error| error.chain()));
        Ok(plan)
    }
}

/// Runs the checks on one server, and remembers those that it refuses.
pub(crate) struct Examination<'a> {
    server: &'a Server,
    /// `None` is the database of the login.
    databases: Vec<Option<String>>,
    refused: BTreeSet<String>,
}

impl<'a> Examination<'a> {
    pub(crate) async fn of(server: &'a Server) -> MoveResult<Self> {
        let databases = match server.dialect {
            None => server.open(None).await?.texts(DATABASES).await?.into_iter().map(Some).collect(),
            Some(_) => vec![None],
        };
        Ok(Self { server, databases, refused: BTreeSet::new() })
    }

    async fn places(&mut self, check: &MoveCheck, is_in_each: bool) -> Vec<String> {
        let mut places = BTreeSet::new();
        let first = if self.server.dialect.is_some() { "set sql_mode = ''" } else { "set search_path = ''" };
        for database in if is_in_each { self.databases.as_slice() } else { &[None] } {
            let ask = async {
                let mut session = self.server.open_plain(database.as_deref()).await?;
                session.run(first).await?;
                session.texts(check.query).await
            };
            match ask.await {
                Ok(rows) => places.extend(rows),
                Err(why) => drop(self.refused.insert(format!("{} ({why})", check.what))),
            }
        }
        places.into_iter().collect()
    }

    /// Each check of the data itself, with its places.
    pub(crate) async fn of_data(&mut self) -> Vec<(&'static MoveCheck, Vec<String>)> {
        let mut found = Vec::new();
        for check in self.server.dialect.map_or(OF_EACH_DATABASE, of_data) {
            found.push((check, self.places(check, true).await));
        }
        found
    }
}

/// Changes nothing. The warnings come first, and no list is cut, because people work through it.
/// `is_logical`: for a move by subscriptions, even if streaming would do.
///
/// # Errors
/// The server does not list its databases.
pub async fn examine(server: &Server, is_logical: bool) -> Result<Vec<Finding>, MoveInError> {
    let mut examination = Examination::of(server).await?;
    let mut found = examination.of_data().await;
    for check in server.dialect.map_or(OF_OLD_SERVER, of_old_server) {
        found.push((check, examination.places(check, false).await));
    }
    if server.dialect.is_none() {
        let needed = examination.places(&LIBRARIES, true).await;
        let missing =
            needed.iter().flat_map(|name| missing_libraries(name, server.bin_dir.as_deref(), Path::new("")));
        found.push((&LIBRARIES, missing.collect()));
    }
    let mut all: Vec<_> =
        found.into_iter().map(|(check, places)| (check.finding(places.clone()), places)).collect();
    match MovePlan::of(server, &MoveOrders::default(), is_logical, false).await {
        Ok(MovePlan { way, settings, obstacles, .. }) => {
            let why = format!("The cluster would follow the server by {way}.");
            let settings: Vec<String> =
                settings.iter().map(|(name, value)| format!("{name} = {value}")).collect();
            all.push((
                Finding::warning(
                    "`trine init --follow` would refuse the server",
                    obstacles.clone(),
                    &why,
                    "fix these, or adopt or import its data",
                ),
                obstacles,
            ));
            all.push((
                Finding::note(
                    "settings that `trine init --follow` gives the cluster",
                    settings.clone(),
                    &why,
                    "only the other settings need --set",
                ),
                settings,
            ));
        }
        Err(why) => drop(examination.refused.insert(format!("whether a cluster can follow it ({why})"))),
    }
    let why = "An online migration or an adoption copies these lines. An import asks you to set them first.";
    all.push(match server.access_rules(true).await? {
        Ok(lines) => {
            let remedy = "check that they admit your clients, or set engine.hba yourself";
            (Finding::note("lines of pg_hba.conf for engine.hba", lines.clone(), why, remedy), lines)
        }
        Err(refusal) => {
            let (what, places) = ("pg_hba.conf can't be migrated", vec![refusal]);
            let why = "No role is migrated until the cluster has rules for its logins.";
            (Finding::warning(what, places.clone(), why, "add --set engine.hba=… to `trine init`"), places)
        }
    });
    let refused: Vec<String> = examination.refused.into_iter().collect();
    let remedy = "log in as a superuser, or check them by hand";
    all.push((
        Finding::warning(
            "checks that the server has refused",
            refused.clone(),
            "Nothing is known about these.",
            remedy,
        ),
        refused,
    ));
    let mut findings: Vec<Finding> = all
        .into_iter()
        .filter_map(|(finding, places)| Some(Finding { places, more: 0, ..finding? }))
        .collect();
    findings.sort_by_key(|finding| finding.severity);
    Ok(findings)
}
