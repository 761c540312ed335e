//! An existing data directory becomes the first copy of a volume.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use trine_tests::machine_lock::lock_machine;
use trine_tests::wait::wait_for;
use trine_tests::{Cluster, Options, namespace};

const ODD_FILES: &str = "mkdir -m 750 more more/empty; seq 200000 >more/long; chmod 604 more/long
    ln more/long more/same; truncate -s 1M more/holes; echo x >>more/holes; truncate -s 3M more/holes
    ln -s $PWD/more/long more/link; touch -d 2020-01-01 more/long; mkfifo pipe";
const LISTING: &str = "stat -Lc '%n %a %y' more more/*; stat -c %h more/same; cksum more/[hls]*";

fn shell(folder: &Path, script: &str) -> Result<String> {
    namespace::run(Command::new("sh").args(["-ec", script]).current_dir(folder))
}

#[test]
fn a_snapshot_of_redis_and_the_files_beside_it_reach_another_node() -> Result<()> {
    let _lock = lock_machine()?;
    let options = Options::network().volume("redis");
    let cluster = Cluster::create("v-adopt", &options)?;
    cluster.init(&options)?;
    let old = cluster.dir().join("old");
    fs::create_dir(&old)?;
    let adopt = || {
        let mut command = cluster.command();
        namespace::run(command.args(["adopt", "--config"]).arg(cluster.config("n1")).arg("--data").arg(&old))
    };
    let refused = |why: &str| -> Result<()> {
        let said = format!("{:#}", adopt().err().context("adopted")?);
        ensure!(said.contains(why), "not refused because of {why:?}: {said}");
        Ok(())
    };
    shell(&old, ODD_FILES)?;
    refused("which the preset redis reads")?;

    let mut server = cluster.client_namespace().command("redis-server".as_ref());
    server.args(["--port", "0", "--unixsocket", "socket"]).current_dir(&old).stdout(Stdio::null());
    let mut server = server.spawn()?;
    let write = || shell(&old, "redis-cli -s socket set answer 42").map(Some);
    wait_for("the old server", Duration::from_secs(60), write)?;
    refused("still runs")?;
    shell(&old, "redis-cli -s socket shutdown save; ln -s .. outside")?;
    server.wait()?;
    refused("the link outside")?;
    fs::remove_file(old.join("outside"))?;

    // An interrupted adoption has left this.
    fs::create_dir_all(cluster.node("n1").dir.join("volume.adopt/objects"))?;
    let everything = || shell(&old, "find . -printf '%p %s %C@\\n'");
    let (before, listing) = (everything()?, shell(&old, LISTING)?);
    let said = adopt()?;
    ensure!(said.contains("left out: pipe") && said.contains("dump.rdb has become"), "{said}");
    ensure!(everything()? == before, "the source has changed");
    refused("has a copy already")?;
    fs::remove_dir_all(&old)?;

    for node in ["n1", "n2", "n3"] {
        cluster.start_node(node)?;
    }
    let epoch = cluster.wait_healthy()?.epoch;
    cluster.kill_node("n1")?;
    let primary = cluster.wait_new_primary(epoch)?.primary.context("no primary")?;
    let mut client = cluster.client_namespace().command("redis-cli".as_ref());
    client.arg("--cacert").arg(cluster.dir().join("ca/ca.pem"));
    client.args(["-u", &cluster.writer_at(&[&primary])?, "get", "answer"]);
    let answer = wait_for("an answer", Duration::from_secs(60), || namespace::run(&mut client).map(Some))?;
    ensure!(answer.trim() == "42", "{answer}");
    let found = shell(&cluster.node(&primary).dir.join("data"), LISTING)?;
    ensure!(found == listing, "{found}\ninstead of\n{listing}");
    Ok(())
}
