//! The answers to health checks.

use http::StatusCode;

use super::conditions::Conditions;
use super::description::CHECKS;
use super::view::{HealthView, PlatformView, ServingRole};

/// The answer to a check: the status code, and one word for people.
type Answer = (StatusCode, &'static str);

/// Answers the health check `path` with this query for a node in this state. `None`: no check has this path.
///
/// As in Patroni, `/is_primary` and `/read_only` mean the same as `/primary` and `/read-only`.
pub(super) fn check_node(
    path: &str,
    query: &str,
    view: &HealthView,
    platform: &dyn Fn() -> PlatformView,
) -> Option<Answer> {
    let name = path.strip_prefix('/')?.replace('_', "-");
    let name = name.strip_prefix("is-").unwrap_or(&name);
    CHECKS.iter().find(|(names, ..)| names.contains(&name))?;
    let standby = |or_primary, sync| check_standby(query, view, or_primary, sync);
    Some(match name {
        "" | "primary" | "master" | "leader" | "read-write" => {
            answer(view.role == ServingRole::Primary, "primary", view.role.as_str())
        }
        // Each node of a following site reads the store itself, so none leads the others.
        "standby-leader" => unavailable(view.role.as_str()),
        "replica" => standby(false, None),
        "read-only" => standby(true, None),
        "sync" | "synchronous" | "quorum" => standby(false, Some(true)),
        "read-only-sync" | "read-only-synchronous" | "read-only-quorum" => standby(true, Some(true)),
        "async" | "asynchronous" => standby(false, Some(false)),
        "readiness" => check_readiness(query, view, &platform()),
        "stoppable" => platform().stop.map_or(unavailable("unknown"), |(may, word)| answer(may, word, word)),
        "configured" => answer(!platform().has_refused_settings, "accepted", "refused"),
        "health" => answer(view.database_runs, "running", "stopped"),
        "liveness" => answer(view.is_alive, "alive", "stuck"),
        "healthz" => answer(true, "ok", ""),
        "writer" => answer(view.writer_leads, "open", "waiting"),
        "reader" => answer(view.reader_leads, "open", "waiting"),
        _ => return None,
    })
}

/// Checks that readers can use this standby, and that it meets the conditions. `or_primary`: the primary is
/// good, too. `sync`: whether the sync rule must name the standby, or must not.
fn check_standby(query: &str, view: &HealthView, or_primary: bool, sync: Option<bool>) -> Answer {
    let Some(conditions) = Conditions::parse(query) else { return INVALID };
    if !conditions.match_tags(&view.zone) {
        return unavailable("elsewhere");
    }
    match &view.role {
        ServingRole::Primary if or_primary => (StatusCode::OK, "primary"),
        ServingRole::Standby(standby) if !standby.is_readable || !conditions.match_stream(standby) => {
            unavailable("detached")
        }
        ServingRole::Standby(standby) if sync.is_some_and(|sync| sync != standby.is_sync) => {
            unavailable(if standby.is_sync { "synchronous" } else { "asynchronous" })
        }
        ServingRole::Standby(standby) => answer(conditions.match_lag(standby), "standby", "lagging"),
        role => unavailable(role.as_str()),
    }
}

/// Checks that the node is the primary, or a standby that could soon be one. Readers need not be able to use
/// this standby: on a volume, it runs no database.
fn check_readiness(query: &str, view: &HealthView, platform: &PlatformView) -> Answer {
    let Some(conditions) = Conditions::parse(query) else { return INVALID };
    match &view.role {
        ServingRole::Primary => (StatusCode::OK, "primary"),
        _ if platform.is_unreached => unavailable("unreached"),
        _ if platform.follows_source => (StatusCode::OK, "following"),
        ServingRole::Standby(standby) if !conditions.match_stream(standby) => unavailable("detached"),
        ServingRole::Standby(standby) => answer(conditions.match_lag(standby), "standby", "lagging"),
        ServingRole::None => unavailable("none"),
    }
}

/// The answer to a query with a value that is not allowed. It is not 503, so that the mistake is noticed.
const INVALID: Answer = (StatusCode::BAD_REQUEST, "invalid");

fn answer(is_good: bool, good: &'static str, bad: &'static str) -> Answer {
    if is_good { (StatusCode::OK, good) } else { unavailable(bad) }
}

fn unavailable(word: &'static str) -> Answer {
    (StatusCode::SERVICE_UNAVAILABLE, word)
}

#[cfg(test)]
mod tests {
    use super::super::view::StandbyHealth;
    use super::*;

    fn node(role: ServingRole) -> HealthView {
        HealthView {
            zone: "b".to_owned(),
            is_alive: true,
            database_runs: true,
            role,
            writer_leads: true,
            reader_leads: true,
        }
    }

    fn standby(change: impl FnOnce(&mut StandbyHealth)) -> HealthView {
        let mut standby = StandbyHealth {
            is_readable: true,
            is_streaming: true,
            is_sync: true,
            receive_lag: Some(0),
            apply_lag: Some(2000),
        };
        change(&mut standby);
        node(ServingRole::Standby(standby))
    }

    fn code(check: &str, view: &HealthView) -> u16 {
        let (path, query) = check.split_once('?').unwrap_or((check, ""));
        check_node(path, query, view, &PlatformView::default).map_or(404, |(status, _)| status.as_u16())
    }

    /// Each row: the checks that have the same answers, then whether the answer is 200 for: the primary, a
    /// synchronous standby, an asynchronous standby, a standby of a volume, a standby that does not stream, a
    /// node whose database is stopped.
    #[test]
    fn each_path_has_its_answer_for_each_state() {
        let states = [
            node(ServingRole::Primary),
            standby(|_| {}),
            standby(|s| s.is_sync = false),
            standby(|s| s.is_readable = false),
            standby(|s| s.is_streaming = false),
            HealthView { database_runs: false, ..node(ServingRole::None) },
        ];
        let table: [(&str, [u8; 6]); 12] = [
            ("/ /primary /read-write /master /leader /is_primary /is_leader /read_write", [1, 0, 0, 0, 0, 0]),
            ("/standby-leader /standby_leader", [0, 0, 0, 0, 0, 0]),
            (
                "/replica /is_replica /replica?lag=16MB /replica?replication_state=streaming",
                [0, 1, 1, 0, 0, 0],
            ),
            ("/read-only /read-only?tag_zone=b /read-only?x=y&lag=2000", [1, 1, 1, 0, 0, 0]),
            ("/sync /synchronous /quorum /sync?lag=2kB", [0, 1, 0, 0, 0, 0]),
            ("/read-only-sync /read-only-synchronous /read-only-quorum", [1, 1, 0, 0, 0, 0]),
            ("/async /asynchronous /async?lag=1GB&mode=apply", [0, 0, 1, 0, 0, 0]),
            ("/replica?lag=1999 /replica?tag_zone=a /replica?tag_x=b /async?lag=1", [0; 6]),
            ("/readiness /readiness?lag=2000 /readiness?lag=0&mode=write", [1, 1, 1, 1, 0, 0]),
            ("/readiness?lag=1kB /readiness?lag=1kB&mode=apply", [1, 0, 0, 0, 0, 0]),
            ("/health", [1, 1, 1, 1, 1, 0]),
            ("/healthz /liveness /writer /reader", [1; 6]),
        ];
        for (checks, expected) in table {
            for check in checks.split(' ') {
                let found = states.each_ref().map(|state| u8::from(code(check, state) == 200));
                assert_eq!(found, expected, "{check}");
                assert!(states.iter().all(|state| matches!(code(check, state), 200 | 503)), "{check}");
            }
        }
    }

    #[test]
    fn a_standby_is_ready_only_if_its_peers_reach_it() {
        let unreached = || PlatformView { is_unreached: true, ..PlatformView::default() };
        assert_eq!(
            check_node("/readiness", "", &standby(|_| {}), &unreached),
            Some(unavailable("unreached"))
        );
    }

    #[test]
    fn endpoints_and_heartbeats_do_not_depend_on_the_role() {
        let cut_off = HealthView { is_alive: true, ..HealthView::default() };
        let codes = |view: &HealthView| {
            ["/writer", "/reader", "/liveness", "/healthz"].map(|check| code(check, view))
        };
        assert_eq!(codes(&cut_off), [503, 503, 200, 200]);
        assert_eq!(
            codes(&HealthView { is_alive: false, ..node(ServingRole::Primary) }),
            [200, 200, 503, 200]
        );
    }

    #[test]
    fn mistakes_are_not_taken_for_a_node_that_is_down() {
        let view = standby(|s| (s.receive_lag, s.apply_lag) = (None, None));
        for unknown in ["", "replica", "/replicas", "//", "/v1/status", "/healthcheck", "*"] {
            assert_eq!(code(unknown, &view), 404, "{unknown}");
        }
        for invalid in ["/replica?lag=much", "/readiness?lag=", "/readiness?mode=read"] {
            assert_eq!(code(invalid, &view), 400, "{invalid}");
        }
        assert_eq!(code("/replica", &view), 200);
        assert_eq!(code("/replica?lag=1TB", &view), 503, "the lag is unknown");
        assert_eq!(code("/replica?replication_state=in%20archive%20recovery", &view), 503);
        assert_eq!(code("/primary?lag=much&tag_x=y", &node(ServingRole::Primary)), 200);
    }
}
