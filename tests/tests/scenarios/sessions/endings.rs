//! Sessions that can't move end as pools expect.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use trine_tests::process::Process;
use trine_tests::{Cluster, wait_until};

use super::client::{LONG, Session, WRITER};
use super::drivers::{program, url};
use super::{COUNT, in_turn};

pub(super) fn an_agent_stops_between_transactions(cluster: &Cluster) -> Result<()> {
    let [_, standby, _] = in_turn(cluster)?;
    let (mut session, agent) = (Session::open(cluster, standby, WRITER)?, cluster.agent(standby)?);
    session.run("begin")?;
    session.run(COUNT)?;
    cluster.signal(agent, Signal::TERM)?;
    let address = &cluster.node(standby).address;
    wait_until("the port to close", LONG, || {
        let endpoint = format!("{address}:{WRITER}");
        cluster.client_namespace().enter(move || Ok(TcpStream::connect(endpoint).is_err()))
    })?;
    let mut check = cluster.client_namespace().command("curl".as_ref());
    check.args(["-so", "/dev/null", "-w", "%{http_code}", &format!("http://{address}:8008/writer")]);
    ensure!(check.output()?.stdout == b"503");
    session.run("commit")?;
    wait_until("the agent to end", LONG, || Ok(!Process::alive(agent)))?;
    cluster.start_node(standby)
}

pub(super) fn a_pool_that_pings_has_no_error(cluster: &Cluster) -> Result<()> {
    let ([primary, standby, _], epoch) = (in_turn(cluster)?, cluster.wait_healthy()?.epoch);
    let mut command = program(cluster, "pool.py", 300);
    command.arg(url(cluster, "sqlalchemy", &["--host", &cluster.node(standby).address])?);
    let mut pool = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let (mut ask, answers) = pool.stdin.take().zip(pool.stdout.take()).context("no pipes")?;
    let mut answers = BufReader::new(answers).lines();
    let mut use_pool = || -> Result<()> {
        writeln!(ask)?;
        answers.next().context("the pool has failed")?.map(drop).map_err(Into::into)
    };
    use_pool()?;
    cluster.kill_node(primary)?;
    cluster.wait_new_primary(epoch)?;
    use_pool()?;
    drop(ask);
    ensure!(pool.wait()?.success());
    cluster.start_node(primary)
}
