//! Tests for `[[notify]]`, `[alarms]` and the secrets of notifications.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use trine_config::{Config, ConfigError, NotifySecret, Secrets};
use trine_notify::{DeliveryMethod, NotificationSeverity};

const NODE: &str = "cluster = 'demo'\ncluster_id = '3f1c'\nnode = 'n1'\ndir = '/var/lib/trine'\n\
                    [[members]]\nname = 'n1'\nzone = 'a'\naddress = '127.0.0.1'\n\
                    [engine]\nkind = 'postgres'\n";

fn parse(rest: &str) -> Result<Config, ConfigError> {
    Config::parse(Path::new("/etc/t.toml"), &format!("{NODE}{rest}\n"))
}

fn secrets(notify: &[(&str, &[&str])]) -> Secrets {
    let secret = |values: &[&str]| match values {
        [one] => NotifySecret::One((*one).to_owned()),
        several => NotifySecret::Several(several.iter().map(|&value| value.to_owned()).collect()),
    };
    let notify: BTreeMap<_, _> =
        notify.iter().map(|(key, values)| ((*key).to_owned(), secret(values))).collect();
    let any = || "not used".to_owned();
    Secrets { api_token: any(), superuser_password: any(), app_password: any(), notify }
}

const SIGNING: &str = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";

#[test]
fn each_kind_of_target() {
    let config = parse(
        "[alarms]\nheartbeat_url = 'https://hc.example/UUID'\n\
         [[notify]]\nname = 'a'\nkind = 'webhook'\nurl = 'https://a.example/x'\nsecret = 'a'\n\
         kinds = ['failover']\n\
         [[notify]]\nname = 'b'\nkind = 'cloudevents'\nurl = 'http://10.0.0.9:80/x'\nsecret = 'b'\n\
         [[notify]]\nname = 'c'\nkind = 'alertmanager'\nurl = 'http://10.0.0.9:9093'\nevery = '30s'\n\
         [[notify]]\nname = 'd'\nkind = 'pagerduty'\nsecret = 'd'\nmin_severity = 'critical'\n\
         [[notify]]\nname = 'e'\nkind = 'slack'\nsecret = 'e'\nca_file = '/etc/ca.pem'\n\
         [[notify]]\nname = 'f'\nkind = 'exec'\ncommand = ['/bin/x', 'y']",
    )
    .unwrap();
    assert_eq!(config.heartbeat_url.as_ref().unwrap().to_string(), "https://hc.example");
    let secrets = secrets(&[
        ("a", &[SIGNING, SIGNING]),
        ("b", &["Bearer abc"]),
        ("d", &["0123456789abcdef"]),
        ("e", &["https://hooks.slack.example/T0/B0/X"]),
    ]);
    let targets = config.notification_targets(&secrets).unwrap();
    let names: Vec<&str> = targets.iter().map(|t| t.name.as_str()).collect();
    assert_eq!(names, ["a", "b", "c", "d", "e", "f"]);
    assert_eq!(targets[0].event_kinds, ["failover"]);
    assert_eq!(targets[0].min_severity, NotificationSeverity::Warning);
    assert_eq!(targets[3].min_severity, NotificationSeverity::Critical);
    assert_eq!(targets[4].ca_file.as_deref(), Some(Path::new("/etc/ca.pem")));
    assert!(matches!(&targets[0].method, DeliveryMethod::Webhook { secrets, .. } if secrets.len() == 2));
    assert!(matches!(&targets[1].method, DeliveryMethod::CloudEvents { authorization: Some(_), .. }));
    assert!(matches!(targets[2].method, DeliveryMethod::Alertmanager { every, authorization: None, .. }
        if every == Duration::from_secs(30)));
    assert!(matches!(&targets[5].method, DeliveryMethod::Exec { args, .. } if *args == ["y"]));
    let shown = format!("{targets:?}");
    for secret in ["MfKQ", "abc", "T0/B0"] {
        assert!(!shown.contains(secret), "{shown}");
    }
}

#[test]
fn wrong_targets_are_refused_by_name() {
    let cases: &[(&str, &[&str])] = &[
        ("kind = 'mail'", &["notify.kind = \"mail\"", "webhook"]),
        ("kind = 'webhook'\nsecret = 's'", &["notify.kind", "needs notify.url"]),
        ("kind = 'webhook'\nurl = 'https://a.example'", &["notify.kind", "needs notify.secret"]),
        (
            "kind = 'cloudevents'\nurl = 'http://a.example/TOKEN'",
            &["notify.url = \"http://a.example/…\"", "https"],
        ),
        ("kind = 'slack'\nsecret = 's'\nurl = 'https://a.example/TOKEN'", &["notify.url", "is a secret"]),
        ("kind = 'exec'", &["needs notify.command"]),
        ("kind = 'exec'\ncommand = ['x']", &["notify.command", "absolute path"]),
        ("kind = 'exec'\ncommand = ['/x']\nsecret = 's'", &["notify.secret"]),
        ("kind = 'pagerduty'\nsecret = 's'\nkinds = ['failover']", &["notify.kinds", "only alarms"]),
        ("kind = 'pagerduty'\nsecret = 's'\nevery = '1m'", &["notify.every", "alertmanager"]),
        (
            "kind = 'slack'\nsecret = 's'\nkinds = ['party']",
            &["notify.kinds", "party", "configuration-change"],
        ),
        ("kind = 'slack'\nsecret = 's'\nmin_severity = 'bad'", &["notify.min_severity", "critical"]),
        ("kind = 'slack'\nsecret = 's'\nca_file = 'ca.pem'", &["notify.ca_file", "absolute path"]),
        (
            "kind = 'alertmanager'\nurl = 'http://10.0.0.9'\nevery = '1h'",
            &["notify.every = \"1h\"", "10s to 10m"],
        ),
        ("kind = 'exec'\ncommand = ['/x']\n[[notify]]\nname = 'a'\nkind = 'mail'", &["notify.name", "twice"]),
        ("kind = 'exec'\ncommand = ['/x']\n[alarms]\nheartbeat_url = 'x'", &["alarms.heartbeat_url"]),
        ("kind = 'exec'\ncolour = 1", &["notify.colour", "unknown field"]),
    ];
    for (rest, words) in cases {
        let e = parse(&format!("[[notify]]\nname = 'a'\n{rest}")).expect_err(rest).to_string();
        assert!(e.starts_with("/etc/t.toml:") && !e.contains('\n') && !e.contains("TOKEN"), "{e}");
        for word in *words {
            assert!(e.contains(word), "{word:?} is missing in: {e}");
        }
    }
}

#[test]
fn wrong_secrets_are_refused_and_not_shown() {
    let webhook = "kind = 'webhook'\nurl = 'https://a.example'";
    let events = "kind = 'cloudevents'\nurl = 'https://a.example'";
    let cases: &[(&str, &[&str], &str)] = &[
        (webhook, &["hunter2"], "whsec_"),
        (webhook, &[SIGNING, SIGNING, SIGNING], "a list of two"),
        (events, &["hunter2"], "Bearer"),
        ("kind = 'slack'", &["hunter2"], "incoming webhook"),
        ("kind = 'pagerduty'", &["hunter2", "hunter2"], "one text"),
    ];
    for (target, values, word) in cases {
        let config = parse(&format!("[[notify]]\nname = 'oncall'\nsecret = 'pager'\n{target}")).unwrap();
        let missing = config.notification_targets(&secrets(&[])).unwrap_err().to_string();
        assert!(missing.contains("secrets.toml: notify.pager: is missing"), "{missing}");
        let e = config.notification_targets(&secrets(&[("pager", *values)])).unwrap_err().to_string();
        assert!(e.contains(word) && e.contains("notify.pager") && e.contains("oncall"), "{e}");
        assert!(!e.contains("hunter2"), "{e}");
    }
}
