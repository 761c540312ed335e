//! The cluster's names, through the DNS servers and resolvers that people use.

use std::fs::{self, Permissions};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use trine_tests::cluster::test_root;
use trine_tests::dns::{DNS_PORT, NameServer, ask, build_musl_lookup, command_with_resolver, poll_name};
use trine_tests::figures::measure;
use trine_tests::namespace::run;
use trine_tests::process::own_id;
use trine_tests::scenario::{time_ms, wait_event};
use trine_tests::sql::SecretsFile;
use trine_tests::{Cluster, Options, postgres, scenario, wait_until};

/// The name that leads to the primary. The DNS zone is `db.example.org`.
const WRITER: &str = "test.db.example.org";

/// How long resolvers may take to give the right answer. Some of them first ask a node that is gone.
const SOON: Duration = Duration::from_secs(30);

/// The time to live of the answers, and 0.1 s.
const MAX_DELAY_MS: f64 = 1100.0;

/// BIND gets the updates on the clients' own address, which the nodes reach.
const UPDATED: &str = "10.77.0.10";

/// The resolvers, on port 53 of the clients' network. BIND finds the nodes by a delegation, or forwards to
/// them.
const RESOLVERS: [(&str, &str); 5] = [
    ("BIND with updates", UPDATED),
    ("BIND with a delegation", "127.0.0.1"),
    ("BIND that forwards", "127.0.0.4"),
    ("unbound", "127.0.0.2"),
    ("dnsmasq", "127.0.0.3"),
];

const KEY: &str = "key \"trine\" {\n\talgorithm hmac-sha256;\n\tsecret \"c2VjcmV0IG9mIGEgdGVzdA==\";\n};\n";

const NAMED_CONF: &str = "
options {
    directory \".\";
    pid-file none;
    session-keyfile none;
    lock-file none;
    listen-on { 10.77.0.10; 127.0.0.1; 127.0.0.4; };
    listen-on-v6 { none; };
    dnssec-validation no;
};
controls { };
view \"updated\" {
    match-destinations { 10.77.0.10; };
    recursion no;
    zone \"db.example.org\" { type primary; file \"updated.zone\"; allow-update { key trine; }; };
};
view \"forwards\" {
    match-destinations { 127.0.0.4; };
    zone \"db.example.org\" { type forward; forward only; forwarders { 10.77.0.1; 10.77.0.2; 10.77.0.3; }; };
};
view \"delegates\" {
    zone \"example.org\" { type primary; file \"parent.zone\"; };
};
";

const UPDATED_ZONE: &str = "$TTL 1\n@ SOA ns admin 1 60 60 60 1\n@ NS ns\nns A 10.77.0.10\n";

const PARENT_ZONE: &str = "$TTL 60\n@ SOA ns admin 1 60 60 60 1\n@ NS ns\nns A 127.0.0.1\n\
    db NS n1.db\ndb NS n2.db\ndb NS n3.db\nn1.db A 10.77.0.1\nn2.db A 10.77.0.2\nn3.db A 10.77.0.3\n";

const UNBOUND_CONF: &str = "
server:
    interface: 127.0.0.2
    directory: \".\"
    chroot: \"\"
    username: \"\"
    pidfile: \"unbound.pid\"
    do-daemonize: no
    use-syslog: no
    module-config: \"iterator\"
remote-control:
    control-enable: no
stub-zone:
    name: \"db.example.org\"
    stub-addr: 10.77.0.1
    stub-addr: 10.77.0.2
    stub-addr: 10.77.0.3
";

/// The nodes themselves, for the resolvers of C libraries.
const RESOLV_CONF: &str =
    "nameserver 10.77.0.1\nnameserver 10.77.0.2\nnameserver 10.77.0.3\noptions timeout:1\n";

fn start_resolvers(cluster: &Cluster, dir: &Path) -> Result<[NameServer; 3]> {
    let network = cluster.client_namespace();
    for (file, text) in [
        ("named.conf", format!("{KEY}{NAMED_CONF}").as_str()),
        ("updated.zone", UPDATED_ZONE),
        ("parent.zone", PARENT_ZONE),
        ("unbound.conf", UNBOUND_CONF),
        ("resolv.conf", RESOLV_CONF),
    ] {
        fs::write(dir.join(file), text)?;
    }
    // BIND listens only on addresses that an interface has.
    run(network.command("ip".as_ref()).args(["addr", "add", "127.0.0.4/32", "dev", "lo"]))?;
    let servers = ["1", "2", "3"].map(|n| format!("--server=/db.example.org/10.77.0.{n}"));
    let mut dnsmasq = vec!["--keep-in-foreground", "--conf-file=/dev/null", "--pid-file=", "--user=root"];
    dnsmasq.extend(["--no-resolv", "--no-hosts", "--bind-interfaces", "--listen-address=127.0.0.3"]);
    // Without this option, dnsmasq keeps asking the node that has answered first, also if that node is lost.
    dnsmasq.push("--all-servers");
    dnsmasq.extend(servers.iter().map(String::as_str));
    Ok([
        NameServer::start(network, dir, "named", &["-g", "-c", "named.conf"])?,
        NameServer::start(network, dir, "unbound", &["-d", "-c", "unbound.conf"])?,
        NameServer::start(network, dir, "dnsmasq", &dnsmasq)?,
    ])
}

/// Waits until a DNS server in the clients' network gives only this address for the primary.
fn wait_answer(cluster: &Cluster, who: &str, server: &str, primary: IpAddr) -> Result<()> {
    let server = SocketAddr::new(server.parse()?, DNS_PORT);
    wait_until(&format!("{who} to answer {primary}"), SOON, || {
        let found = cluster.client_namespace().enter(move || ask(server, WRITER))?;
        ensure!(found == [primary], "the answer is {found:?}");
        Ok(true)
    })
}

/// Looks the primary up with the resolvers of C libraries and of a JVM.
fn check_libraries(cluster: &Cluster, dir: &Path, node: &str) -> Result<()> {
    let (network, address) = (cluster.client_namespace(), &cluster.node(node).address);
    let (resolv_conf, musl) = (dir.join("resolv.conf"), build_musl_lookup(dir)?);
    let command = |program: &Path| command_with_resolver(network, &resolv_conf, program);
    let glibc = run(command("getent".as_ref()).args(["ahostsv4", WRITER]))?;
    ensure!(glibc.lines().all(|line| line.starts_with(address)) && !glibc.is_empty(), "glibc: {glibc}");
    let any = run(command("getent".as_ref()).args(["ahosts", WRITER]))?;
    ensure!(any.contains(address), "glibc, which also asks for AAAA: {any}");
    let musl = run(command(&musl).arg(WRITER))?;
    ensure!(musl.trim() == address, "musl: {musl}");
    let server = format!("@{address}");
    let tcp = run(network.command("dig".as_ref()).args(["+tcp", "+short", &server, WRITER]))?;
    ensure!(tcp.trim() == address, "dig over TCP: {tcp}");
    // The certificate of whichever node answers contains the name.
    let (password, ca) = (SecretsFile::read(&cluster.node(node).dir)?.app_password, cluster.dir().join("ca"));
    let ca = ca.join("ca.pem");
    let checked = "user=app dbname=app connect_timeout=20 sslmode=verify-full";
    let conninfo = format!("host={WRITER} port=6432 {checked} sslrootcert={}", ca.display());
    let mut psql = command(&postgres::bin_dir()?.join("psql"));
    let selected = run(psql.args(["-XAtc", "select 1", &conninfo]).env("PGPASSWORD", password))?;
    ensure!(selected.trim() == "1", "psql: {selected}");
    // A tool of the JVM that resolves a name, connects, and prints the certificate of the node that answers.
    let api = format!("{WRITER}:6400");
    let certificate = run(command("keytool".as_ref()).args(["-printcert", "-sslserver", &api]))?;
    ensure!(certificate.contains(&format!("CN={node}")), "a JVM: {certificate}");
    Ok(())
}

#[test]
fn names_lead_to_the_primary_through_every_resolver() {
    // The agents read the key before the cluster has a folder.
    let secrets = test_root().join(format!("{}-dns-key", own_id()));
    let key_file = secrets.join("trine.key");
    fs::create_dir_all(&secrets).unwrap();
    fs::write(&key_file, KEY).unwrap();
    fs::set_permissions(&key_file, Permissions::from_mode(0o600)).unwrap();
    let update = format!("{{ server = {UPDATED:?}, key_name = \"trine\", key_file = {key_file:?} }}");
    let options = Options::network().set("dns.zone=db.example.org").set(&format!("dns.update={update}"));
    scenario("dns", &Options { starts_healthy: false, ..options }, |s| {
        let cluster = &s.cluster;
        let dir = cluster.dir().join("dns");
        fs::create_dir(&dir)?;
        cluster.wait_status("the missing DNS server to be noticed", SOON * 2, |s| {
            let troubles = s.more.get("troubles").map(ToString::to_string).unwrap_or_default();
            s.health == "degraded" && troubles.contains("dns-update-fails")
        })?;
        let _resolvers = start_resolvers(cluster, &dir)?;
        let status = cluster.wait_healthy()?;
        let old = status.primary.context("a healthy cluster has a primary")?;
        let check = |node: &str| -> Result<()> {
            let address: IpAddr = cluster.node(node).address.parse()?;
            RESOLVERS.iter().try_for_each(|(who, server)| wait_answer(cluster, who, server, address))?;
            check_libraries(cluster, &dir, node)
        };
        check(&old)?;

        let poller = poll_name(cluster, WRITER)?;
        cluster.kill_node(&old)?;
        let status = cluster.wait_new_primary(status.epoch)?;
        let new = status.primary.context("the new primary")?;
        check(&new)?;
        let answers = poller.finish()?;
        cluster.start_node(&old)?;

        let epoch = format!("\"epoch\":{}", status.epoch);
        let opened = time_ms(&wait_event(cluster, &["is open: a commit has passed", &epoch], SOON)?)?;
        let address: IpAddr = cluster.node(&new).address.parse()?;
        for (node, answers) in answers.iter().filter(|(node, _)| *node != old) {
            ensure!(answers.iter().all(|a| !a.addresses.is_empty()), "{node} had no address: {answers:?}");
            let last = answers.last().with_context(|| format!("{node} has not answered"))?;
            ensure!(last.addresses == [address], "{node}: {answers:?}");
            let delay = f64::from(i32::try_from(last.at_ms - opened)?);
            measure("from the opening of an epoch to its address in DNS, ms", delay, MAX_DELAY_MS);
        }
        Ok(())
    });
    fs::remove_dir_all(&secrets).unwrap();
}
