//! Tests what a real MariaDB makes of the packets of a hostile client.

use super::{Cli, MariaDbEnv, command};
use crate::common::{show, within};
use crate::mysql::raw_client::Client;

/// Returns the value of `Rpl_semi_sync_master_<name>`.
async fn semi_sync_status(cli: &mut Cli, name: &str) -> String {
    cli.run(&format!("show status like 'Rpl_semi_sync_master_{name}';")).await;
    cli.line().await.split_once('\t').unwrap().1.to_owned()
}

/// The database takes the position in the request of a semi-synchronous replica as an acknowledgement.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MariaDB: make test runs it"]
async fn a_request_for_the_log_acknowledges_no_commit() {
    let options =
        &["--log-bin=log", "--rpl-semi-sync-master-enabled", "--rpl-semi-sync-master-timeout=3600000"];
    let env = MariaDbEnv::with(None, options).await;
    let (mut writer, mut cli) = (Cli::start(env.port), Cli::start(env.port));
    cli.run("set sql_log_bin = 0; create database d; create table d.t (i int); select 'made';").await;
    assert_eq!(cli.line().await, "made");
    writer.run("insert into d.t values (4711);").await;
    within(async { while semi_sync_status(&mut cli, "wait_sessions").await != "1" {} }).await;
    cli.run("show master status;").await;
    let end: u32 = cli.line().await.split('\t').nth(1).unwrap().parse().unwrap();

    let mut replica = Client::login(env.port, false, 0).await;
    replica.query("set @rpl_semi_sync_slave = 1, @master_binlog_checksum = @@binlog_checksum").await;
    replica.send(&[&[&[0x12], &end.to_le_bytes()[..], &[0, 0, 9, 0, 0, 0], b"log.000001"].concat()]).await;
    let (sequence, event) = replica.packet().await;
    assert_eq!(semi_sync_status(&mut cli, "wait_sessions").await, "1", "the commit still waits");
    assert_eq!(semi_sync_status(&mut cli, "clients").await, "0");
    // The first event names the file. It has the time zero, and no semi-synchronous header.
    assert_eq!((sequence, &event[..6]), (1, &[0, 0, 0, 0, 0, 4][..]), "{}", show(&event));

    let mut reader = command("mariadb-binlog");
    reader.args(["-R", "--skip-ssl", "-uroot", "-h127.0.0.1", &format!("-P{}", env.port), "log.000001"]);
    reader.stdout(std::process::Stdio::piped());
    let read = within(tokio::process::Command::from(reader).kill_on_drop(true).output()).await.unwrap();
    assert!(read.status.success() && show(&read.stdout).contains("values (4711)"), "{read:?}");
}

/// With an expired password, the database prepares some statements, and answers long data with an error.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MariaDB: make test runs it"]
async fn an_error_for_long_data_is_not_the_answer_to_the_next_command() {
    let env = MariaDbEnv::start(None).await;
    let mut root = Client::login(env.port, false, 0).await;
    root.query("create user old@localhost password expire").await;
    let mut c = Client::respond(env.port, 0, 0, 45, b"old").await;
    c.authenticate().await;
    // Closing a statement has no answer, even now.
    c.send(&[&[0x19, 0xee, 0xee, 0, 0], b"\x16set @a = 1"]).await;
    let (_, prepared) = c.packet().await;
    assert_eq!(prepared[0], 0, "{}", show(&prepared));
    c.send(&[&[&[0x18], &prepared[1..5], &[0, 0], b"7"].concat(), b"\x03set @b = 1"]).await;
    // The client gets the error of the database or that of the endpoint, and nothing after it.
    let (_, error) = c.packet().await;
    assert_eq!(error[0], 0xff, "{}", show(&error));
    assert_eq!(show(&c.rest().await), "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MariaDB: make test runs it"]
async fn no_character_set_hides_an_account_of_the_cluster() {
    const ARMSCII8: u8 = 32;
    let env = MariaDbEnv::start(None).await;
    Client::login(env.port, false, 0).await.query("create user trine@localhost").await;
    let (_, answer) = Client::respond(env.port, 0, 0, ARMSCII8, b"\xfftrine\xff").await.packet().await;
    assert!(show(&answer).contains("own accounts"), "{}", show(&answer));
}
