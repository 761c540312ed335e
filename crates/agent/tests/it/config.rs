//! Tests for `trine.toml` and `secrets.toml`: allowed values, and the errors for others.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use trine_config::{Config, ConfigError, Durability, EngineKind, NotifySecret, Secrets};

const GOOD: &str = r#"
cluster = "demo"
cluster_id = "3f1c"
node = "n2"
dir = "/var/lib/trine"

[[members]]
name = "n1"
zone = "a"
address = "10.0.0.1"

[[members]]
name = "n2"
zone = "b"
address = "10.0.0.2"
priority = 50

[[members]]
name = "n3"
zone = "c"
address = "10.0.0.3"

[engine]
kind = "postgres"
"#;

fn parse(text: &str) -> Result<Config, ConfigError> {
    Config::parse(Path::new("/etc/t.toml"), text)
}

/// Returns the error for a text. The error must name the file.
fn error(text: &str) -> String {
    let e = parse(text).expect_err(text).to_string();
    assert!(e.starts_with("/etc/t.toml:"), "no file: {e}");
    e
}

fn with(extra: &str) -> String {
    format!("{GOOD}{extra}\n")
}

#[test]
fn the_ports_of_a_file_of_the_first_release_stay_valid() {
    let ports = parse(&with("[ports]\nwriter = 6434\nreader = 6435\napi = 8008")).unwrap().ports;
    assert_eq!((ports.writer, ports.api, ports.instance, ports.health), (6434, 8008, 6436, 8009));
}

#[test]
fn defaults_are_those_of_the_documentation() {
    let c = parse(GOOD).unwrap();
    assert_eq!((c.me.name.as_str(), c.me.priority, c.me.voter), ("n2", 50, true));
    assert_eq!(c.listen_address(c.ports.writer), "10.0.0.2:6432".parse().unwrap());
    assert_eq!((c.ports.reader, c.ports.instance, c.ports.api), (6433, 6434, 6400));
    assert_eq!((c.ports.peer, c.ports.database, c.ports.health), (6401, 6500, 8008));
    assert_eq!(parse(&with("[ports]\nhealth = 0")).unwrap().ports.health, 0);
    assert_eq!(c.engine.kind, EngineKind::Postgres);
    assert!(!c.metrics.public && parse(&with("[metrics]\npublic = true")).unwrap().metrics.public);
    assert_eq!(
        (c.sync.acks, c.sync.durability, c.sync.grace),
        (1, Durability::Strict, Duration::from_secs(10))
    );
    assert_eq!(c.timing.lease, Duration::from_secs(1));
    assert_eq!(c.timing.heartbeat, Duration::from_millis(100));
    assert_eq!(c.timing.suspect, Duration::from_millis(600));
    assert_eq!((c.endpoint.max_connections, c.endpoint.reader_uses_primary), (1000, true));
    assert_eq!(c.endpoint.reader_max_lag, Some(Duration::from_secs(60)));
    assert_eq!(c.data_dir(), Path::new("/var/lib/trine/data"));
    assert_eq!((c.voters().count(), c.other_members().count()), (3, 2));
}

#[test]
fn the_api_may_have_names() {
    assert!(parse(GOOD).unwrap().api_names.is_empty());
    assert_eq!(parse(&with("[api]\nnames = [\"db.example.org\"]")).unwrap().api_names, ["db.example.org"]);
    let names =
        parse(&with("[api]\nnames = [\"a.test\"]\n[dns]\nzone = \"db.test\"")).unwrap().console_names();
    for name in ["n1", "n1.db.test", "console.db.test", "a.test"] {
        assert!(names.iter().any(|known| known == name), "{name} is missing in {names:?}");
    }
}

#[test]
fn timing_follows_the_lease() {
    let c = parse(&with("[timing]\nlease_ms = 300")).unwrap();
    assert_eq!(c.timing.heartbeat, Duration::from_millis(30));
    assert_eq!(c.timing.suspect, Duration::from_millis(180));
}

#[test]
fn parameters_are_text_whatever_they_look_like() {
    let c = parse(&with(
        "[engine.parameters]\nwork_mem = \"8MB\"\nmax_connections = 50\njit = false\nrandom_page_cost = 1.5\n\
         pg_stat_statements.max = 100\n\"auto_explain.log_analyze\" = true",
    ))
    .unwrap();
    let get = |k: &str| c.engine.parameters.get(k).map(String::as_str);
    assert_eq!(get("work_mem"), Some("8MB"));
    assert_eq!(get("max_connections"), Some("50"));
    assert_eq!(get("jit"), Some("off"));
    assert_eq!(get("random_page_cost"), Some("1.5"));
    assert_eq!(get("pg_stat_statements.max"), Some("100"));
    assert_eq!(get("auto_explain.log_analyze"), Some("on"));
}

#[test]
fn errors_name_the_line_the_key_the_value_and_what_is_allowed() {
    let lines = GOOD.lines().count();
    let e = error(&with("[timing]\nlease_ms = 50"));
    assert_eq!(
        e,
        format!("/etc/t.toml:{}: timing.lease_ms = 50: use 300 to 60000 (milliseconds)", lines + 2)
    );
    let e = error(&with("[ports]\nwriter = 70000"));
    assert_eq!(e, format!("/etc/t.toml:{}: ports.writer = 70000: use 1 to 65535", lines + 2));
}

#[test]
fn everything_else_is_refused_by_name() {
    let cases: &[(String, &[&str])] = &[
        (with("[timing]\nleese_ms = 5"), &["timing.leese_ms", "unknown field", "lease_ms"]),
        (format!("colour = 1\n{GOOD}"), &["/etc/t.toml:1:", "colour"]),
        (with("[sync]\nacks = \"two\""), &["sync.acks", "two"]),
        (with("[sync]\nacks = 3"), &["sync.acks", "3", "1 to 2"]),
        (with("[sync]\nacks = 0"), &["sync.acks", "1 to 2"]),
        (with("[sync]\nacks = -1"), &["sync.acks", "-1"]),
        (with("[sync]\ndurability = \"maybe\""), &["sync.durability", "strict", "available"]),
        (with("[ports]\nwriter = 0"), &["ports.writer", "0"]),
        (with("[ports]\nwriter = 6433"), &["ports.writer = 6433", "reader"]),
        (with("[ports]\nreader = 6432"), &["ports.reader = 6432", "writer"]),
        (with("[ports]\napi = 6434\ninstance = 6434"), &["ports.api = 6434", "instance"]),
        (with("[ports]\napi = 8008\nhealth = 8008"), &["ports.health = 8008", "api"]),
        (with("[ports]\nhealth = 65536"), &["ports.health", "0 to 65535"]),
        (with("[timing]\nheartbeat_ms = 400"), &["heartbeat_ms", "third"]),
        (with("[timing]\nsuspect_ms = 1000"), &["suspect_ms", "less than"]),
        (with("[timing]\nsuspect_ms = 100"), &["suspect_ms", "twice"]),
        (with("[timing]\nlease_ms = 60001"), &["60001"]),
        (with("[endpoint]\nmax_connections = 0"), &["max_connections"]),
        (with("[api]\nnames = [\"db.example:6400\"]"), &["api.names", "db.example:6400", "without a port"]),
        (GOOD.replace("node = \"n2\"", "node = \"n7\""), &["node", "n7", "n1, n2, n3"]),
        (GOOD.replace("node = \"n2\"", "node = \"N 2\""), &["N 2", "a-z"]),
        (GOOD.replace("/var/lib/trine", "data"), &["dir", "\"data\"", "absolute"]),
        (GOOD.replace("/var/lib/trine", &format!("/{}", "x".repeat(100))), &["dir", "bytes"]),
        (GOOD.replace("\"n3\"", "\"n1\""), &["members.name", "n1", "twice"]),
        (GOOD.replace("10.0.0.3", "db3,example"), &["members.address", "db3,example", "host name"]),
        (GOOD.replace("10.0.0.3", "10.0.0.1"), &["members.address", "10.0.0.1", "n1"]),
        (GOOD.replace("10.0.0.3", "10.0.0.3:5432"), &["10.0.0.3:5432", "without a port"]),
        (GOOD.replace("10.0.0.3", "0.0.0.0"), &["0.0.0.0"]),
        (GOOD.replace("10.0.0.3", "127.0.0.1"), &["127.0.0.1", "loopback"]),
        (GOOD.replace("zone = \"b\"", "zone = \"a\""), &["zone", "2 of the 3 voters"]),
        (GOOD.replace("zone = \"b\"", "zone = \"\""), &["members.zone"]),
        (GOOD.replace("priority = 50", "priority = 2000"), &["members.priority", "2000"]),
        (GOOD.replace("priority = 50", "voter = false"), &["members", "2 voters", "1, 3 or 5"]),
        (GOOD.replace("\"postgres\"", "\"oracle\""), &["engine.kind", "oracle", "mysql", "postgres"]),
        (GOOD.replace("\"postgres\"", "\"oracle\""), &["engine.kind", "oracle", "postgres"]),
        (with("user = \"root\""), &["engine.user", "root"]),
        (with("bin_dir = \"bin\""), &["engine.bin_dir", "absolute"]),
        (with("hba = [\"\"]"), &["engine.hba"]),
        (with("[engine.parameters]\nwork_mem = [1]"), &["engine.parameters.work_mem"]),
        (with("[engine.parameters]\nwork_mem = \"a\\nb\""), &["engine.parameters.work_mem", "line break"]),
        (with("[engine.parameters]\n\"a b\" = 1"), &["a b"]),
        (GOOD.replace("cluster = \"demo\"", "cluster = \"my cluster\""), &["cluster", "my cluster"]),
        (GOOD.replace("zone = \"a\"\n", ""), &["zone"]),
        ("= not toml".to_owned(), &["/etc/t.toml:1:"]),
        (String::new(), &["cluster"]),
    ];
    for (text, words) in cases {
        assert_ne!(text, GOOD, "a case that changes nothing: {words:?}");
        let e = error(text);
        for word in *words {
            assert!(e.contains(word), "{word:?} is missing in: {e}");
        }
        assert!(!e.contains('\n'), "more than one line: {e}");
    }
}

#[test]
fn an_ipv6_address_may_be_in_brackets() {
    let config = parse(&GOOD.replace("10.0.0.3", "[fd00::3]")).unwrap();
    assert_eq!(config.members[2].address.to_string(), "fd00::3");
    for wrong in ["[10.0.0.3]", "[fd00::3]:6432", "[fd00::3", "[]"] {
        let e = error(&GOOD.replace("10.0.0.3", wrong));
        assert!(e.contains(wrong) && e.contains("without a port"), "{e}");
    }
}

#[test]
fn a_member_may_have_a_host_name() {
    let named = GOOD.replace("10.0.0.2", "DB2.example");
    let listen = |address: &str| format!("listen = \"{address}\"\n{named}");
    let config = parse(&named).unwrap();
    assert_eq!(config.me.socket_address(5).to_string(), "db2.example:5");
    assert!(config.console_names().contains(&"db2.example".to_owned()));
    assert_eq!(config.listen_address(5), "[::]:5".parse().unwrap());
    let config = parse(&listen("10.0.0.9")).unwrap();
    assert_eq!(config.listen_address(5), "10.0.0.9:5".parse().unwrap());
    for (address, word) in [("db2.example", "IP address of this machine"), ("127.0.0.1", "loopback")] {
        let e = error(&listen(address));
        assert!(e.contains("listen = ") && e.contains(word), "{e}");
    }
}

#[test]
fn proxies_are_everywhere_or_where_they_are_said_to_be() {
    let proxies = |extra: &str| -> Vec<String> {
        let config = parse(&with(&format!("[endpoint]\n{extra}"))).unwrap();
        config.endpoint.proxies.iter().map(ToString::to_string).collect()
    };
    assert!(proxies("").is_empty() && proxies("proxy_protocol = false").is_empty());
    assert_eq!(proxies("proxy_protocol = true"), ["0.0.0.0/0", "::/0"]);
    let some = "proxy_protocol = true\nproxy_from = [\"10.0.0.0/8\", \"10.1.2.3\", \"fd00::/8\"]";
    assert_eq!(proxies(some), ["10.0.0.0/8", "10.1.2.3/32", "fd00::/8"]);
    for (wrong, says) in [
        ("proxy_from = [\"10.0.0.0/8\"]", "endpoint.proxy_protocol = true"),
        ("proxy_protocol = true\nproxy_from = []", "at least one"),
        ("proxy_protocol = true\nproxy_from = [\"10.0.0.0/33\"]", "10.0.0.0/33"),
        ("proxy_protocol = true\nproxy_from = [\"lb.example.com\"]", "use an address"),
    ] {
        let e = error(&with(&format!("[endpoint]\n{wrong}")));
        assert!(e.contains("endpoint.proxy_from") && e.contains(says), "{e}");
    }
}

#[test]
fn names_in_dns_are_checked() {
    assert_eq!(parse(GOOD).unwrap().dns, None);
    let dns = parse(&with("[dns]\nzone = \"db.example.org.\"")).unwrap().dns.unwrap();
    assert_eq!((dns.zone.as_str(), dns.port, dns.ttl, dns.update), ("db.example.org", 53, 1, None));
    let update = "[dns]\nzone = \"db.test\"\nport = 0\n\
                  update = { server = \"10.0.0.9\", key_name = \"trine\", key_file = \"/etc/trine.key\" }";
    let update = |from: &str, to: &str| with(&update.replace(from, to));
    for (text, expected) in [
        ("10.0.0.9", "10.0.0.9:53"),
        ("fd00::2", "[fd00::2]:53"),
        ("[fd00::2]:54", "[fd00::2]:54"),
        ("ns.test", "ns.test:53"),
        ("ns.test:54", "ns.test:54"),
    ] {
        let server = parse(&update("10.0.0.9", text)).unwrap().dns.unwrap().update.unwrap().server;
        assert_eq!(server.to_string(), expected);
    }
    let zone = "[dns]\nzone = \"db.test\"\n";
    for (text, words) in [
        (with("[dns]\nzone = \"db..test\""), ["dns.zone", "db.example.org"]),
        (with("[dns]\nzone = \"\""), ["dns.zone", "db.example.org"]),
        (with(&format!("{zone}port = 8008")), ["dns.port = 8008", "health"]),
        (with(&format!("{zone}port = 0")), ["dns.port = 0", "dns.update"]),
        (with(&format!("{zone}ttl = 6")), ["dns.ttl = 6", "1 to 5"]),
        (with(zone).replace("\"demo\"", "\"my_db\""), ["cluster", "my_db"]),
        (with(zone).replace("\"demo\"", "\"n1\""), ["the name n1", "a node"]),
        (with(zone).replace("\"demo\"", "\"Console\""), ["the name console", "the primary"]),
        (with(zone).replace("\"n3\"", "\"demo-ro\""), ["the name demo-ro", "the readers"]),
        (with(zone).replace("10.0.0.3", "db3.db.test"), ["dns.zone", "the host name db3.db.test"]),
        (update("10.0.0.9", "ns.test:dns"), ["dns.update.server", "IP address"]),
        (update("\"trine\"", "\"my key\""), ["dns.update.key_name", "my key"]),
        (update("/etc/", ""), ["dns.update.key_file", "absolute"]),
        (update("key_name", "key"), ["key", "key_name"]),
        (update("zone = \"db.test\"\n", ""), ["dns.update.server", "needs dns.zone"]),
    ] {
        let e = error(&text);
        assert!(words.iter().all(|word| e.contains(word)), "{words:?} are missing in: {e}");
    }
}

#[test]
fn a_cluster_of_one_needs_no_acknowledgement() {
    let end = GOOD.find("[[members]]").unwrap();
    let one = format!(
        "{}[[members]]\nname = \"n2\"\nzone = \"a\"\naddress = \"127.0.0.1\"\n\
         [engine]\nkind = \"postgres\"\n",
        GOOD.get(..end).unwrap()
    );
    assert_eq!(parse(&one).unwrap().sync.acks, 0);
    assert!(error(&format!("{one}[sync]\nacks = 1\n")).contains("use 0"));
}

#[test]
fn secrets_are_for_their_owner_alone() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("secrets.toml");
    let secret = || "0123456789abcdef".to_owned();
    let notify = [("pager".to_owned(), NotifySecret::One(secret()))].into();
    let secrets =
        Secrets { api_token: secret(), superuser_password: secret(), app_password: secret(), notify };
    secrets.create(&path).unwrap();
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(Secrets::load(&path).unwrap(), secrets);
    assert!(secrets.create(&path).is_err(), "an existing file was overwritten");
    assert!(!format!("{secrets:?}").contains("0123"), "a secret in a debug text");

    fs::set_permissions(&path, Permissions::from_mode(0o640)).unwrap();
    let e = Secrets::load(&path).unwrap_err().to_string();
    assert!(e.contains("0640") && e.contains("chmod 600"), "{e}");

    fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
    fs::write(
        &path,
        "api_token = \"short\"\nsuperuser_password = \"0123456789\"\napp_password = \"0123456789\"\n",
    )
    .unwrap();
    let e = Secrets::load(&path).unwrap_err().to_string();
    assert!(e.contains("api_token") && !e.contains("short"), "{e}");
    let e = Secrets::load(&dir.path().join("nothing")).unwrap_err().to_string();
    assert!(e.contains("nothing"), "{e}");
}
