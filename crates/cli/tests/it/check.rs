//! Tests for `trine check`, and for the same checks in `trine init`.

use std::fs::{self, Permissions};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;

fn trine(args: &[&str]) -> (i32, String) {
    let done = Command::new(env!("CARGO_BIN_EXE_trine")).args(args).output().unwrap();
    (done.status.code().unwrap(), String::from_utf8([done.stdout, done.stderr].concat()).unwrap())
}

struct Folder(tempfile::TempDir);

impl Folder {
    fn new() -> Self {
        let folder = tempfile::tempdir_in("/tmp").unwrap();
        fs::set_permissions(folder.path(), Permissions::from_mode(0o755)).unwrap();
        Self(folder)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.path().join("n1").join(name)
    }

    fn init(&self, address: &str, more: &[&str]) -> (i32, String) {
        let (node, out) = (format!("--node=n1={address},a"), self.0.path().to_str().unwrap());
        trine(&[&["init", "--cluster=c", &node, "--out", out], more].concat())
    }

    /// Appends to `[engine]`, and expects each of the words in an error at that line of the new text.
    fn expect(&self, added: &str, errors: &[(Option<usize>, &str)]) {
        let path = self.file("trine.toml");
        let old = fs::read_to_string(&path).unwrap();
        fs::write(&path, format!("\u{feff}{old}{added}").replace('\n', "\r\n")).unwrap();
        let entries = || fs::read_dir(self.file("")).unwrap().count();
        let before = entries();
        let (code, said) = trine(&["check", "--json", "--config", path.to_str().unwrap()]);
        assert_eq!((code, entries()), (2, before), "{said}");
        let report: serde_json::Value = serde_json::from_str(said.lines().next().unwrap()).unwrap();
        for (line, words) in errors {
            let mut problems = report["problems"].as_array().unwrap().iter();
            let found = problems.find(|p| p["message"].as_str().unwrap().contains(words));
            let found = found.unwrap_or_else(|| panic!("{words} is missing in {said}"));
            assert_eq!(found["severity"], "error");
            assert_eq!(found["line"].as_u64(), line.map(|n| (old.lines().count() + n) as u64), "{found}");
        }
    }
}

#[test]
#[ignore = "needs PostgreSQL: make test runs it"]
fn one_run_lists_all_problems() {
    let folder = Folder::new();
    assert_eq!(folder.init("127.0.34.1", &[]).0, 0);
    let taken = TcpListener::bind("127.0.34.1:0").unwrap();
    fs::set_permissions(folder.file("secrets.toml"), Permissions::from_mode(0o644)).unwrap();
    fs::copy(folder.file("tls/database.key"), folder.file("tls/node.key")).unwrap();
    let added = format!(
        "hba = [\n'local a b md5',\n'local a b scram']\n[engine.parameters]\nshared_bufers = '1GB'\n\
         FSYNC = 'off'\ntimezone = 'Mars'\nshared_preload_libraries = 'plpgsql, absent'\n\
         [timing]\nleese_ms = 1\nlease_ms = 'soon'\n[ports]\napi = {}\n[store]\nurl = 'file://{}/store'\n",
        taken.local_addr().unwrap().port(),
        folder.0.path().display()
    );
    let errors = [
        (Some(3), "scram is not allowed"),
        (Some(5), "did you mean shared_buffers?"),
        (Some(6), "must be on"),
        (Some(7), "Mars"),
        (Some(8), "library absent"),
        (Some(10), "leese_ms"),
        (Some(11), "whole milliseconds"),
        (None, "its api port"),
        (None, "chmod 600"),
        (None, "does not belong to"),
        (None, "store.key"),
        (None, "create or mount it"),
    ];
    folder.expect(&added, &errors);
}

#[test]
#[ignore = "needs MariaDB: make test runs it"]
fn mariadb_judges_its_parameters() {
    let folder = Folder::new();
    assert_eq!(folder.init("127.0.34.2", &["--engine=MariaDB"]).0, 0);
    folder.expect(
        "[engine.parameters]\nmax-conections = 5\nsql_mode = 'odd'\nsync_binlog = 7\n",
        &[(Some(2), "did you mean max_connections?"), (Some(3), "'odd'"), (Some(4), "sync_binlog")],
    );
}

#[test]
#[ignore = "needs PostgreSQL: make test runs it"]
fn init_refuses_only_what_is_wrong_on_the_nodes_too() {
    for (address, setting, exit, words) in [
        ("192.0.2.1", "shared_bufers=1GB", 2, "did you mean"),
        ("192.0.2.1", "FSYNC=off", 2, "must be on"),
        ("192.0.2.1", "wal_compression=future", 0, "warning: "),
        ("127.0.0.1", "wal_compression=future", 2, "wal_compression"),
        ("127.0.0.1", "of_a_later_version=1", 0, "warning: "),
    ] {
        let folder = Folder::new();
        let (code, said) = folder.init(address, &[&format!("--set=engine.parameters.{setting}")]);
        assert!(code == exit && said.contains(words), "{setting}: {said}");
        assert_eq!(folder.file("").exists(), exit == 0);
    }
    let without_database = ["--set=engine.bin_dir=/absent", "--set=engine.parameters.jit=off"];
    assert_eq!(Folder::new().init("192.0.2.1", &without_database).0, 0);
}

#[test]
fn init_reads_values_as_people_type_them() {
    let folder = Folder::new();
    let typed = [
        "--engine=PostgreSQL",
        "--set=endpoint.hold_ms=45s",
        "--set=metrics.public=True",
        "--set=engine.parameters.work_mem=1gb",
        "--set=engine.parameters.wal_level=LOGICAL",
    ];
    let (code, said) = folder.init("127.0.0.1", &typed);
    assert_eq!(code, 0, "{said}");
    let text = fs::read_to_string(folder.file("trine.toml")).unwrap();
    for line in ["kind = \"postgres\"", "hold_ms = 45000", "public = true"] {
        assert!(text.contains(line), "{text}");
    }
}

#[test]
fn huge_input_gets_a_short_message() {
    let folder = Folder::new();
    let path = folder.0.path().join("huge.toml");
    for (text, words) in [
        ("#".repeat(2 << 20), "1 MiB"),
        (format!("{}a = 1", "a.".repeat(100_000)), "huge.toml:1"),
        (format!("{} = 1", "a".repeat(100_000)), "unknown field"),
    ] {
        fs::write(&path, text).unwrap();
        let file = format!("--config={}", path.display());
        for (code, said) in [trine(&["check", &file]), trine(&["agent", &file]), folder.init("::1", &[&file])]
        {
            assert!(code == 2 && said.len() < 1500 && said.contains(words), "{said:.2000}");
        }
    }
}

#[test]
fn a_cache_must_fit_into_the_memory() {
    let folder = Folder::new();
    assert_eq!(folder.init("127.0.34.9", &["--set=engine.parameters.shared_buffers=7000GB"]).0, 0);
    let (code, said) = trine(&["check", "--config", folder.file("trine.toml").to_str().unwrap()]);
    assert!(code == 1 && said.contains("shared_buffers is 7000GB"), "{said}");
}

#[test]
fn an_unknown_version_is_refused_unless_it_is_allowed() {
    for (engine, server, version, others) in [
        (
            "postgres",
            "postgres",
            "postgres (PostgreSQL) 99.1",
            "initdb pg_basebackup pg_rewind pg_controldata",
        ),
        ("mysql", "mysqld", "mysqld  Ver 99.1.0 for Linux", ""),
    ] {
        let (programs, folder) = (Folder::new(), Folder::new());
        for name in others.split_whitespace().chain([server]) {
            let path = programs.0.path().join(name);
            fs::write(&path, format!("#!/bin/sh\necho '{version}'\n")).unwrap();
            fs::set_permissions(path, Permissions::from_mode(0o755)).unwrap();
        }
        let bin_dir = format!("--set=engine.bin_dir={}", programs.0.path().display());
        let (code, said) = folder.init("192.0.2.1", &["--engine", engine, &bin_dir]);
        assert!(code == 2 && said.contains("but not 99.1") && !folder.file("").exists(), "{said}");
        let allowed = ["--engine", engine, &bin_dir, "--set=engine.allow_unknown_version=true"];
        assert_eq!(folder.init("127.0.0.1", &allowed).0, 0);
        let file = folder.file("trine.toml");
        fs::write(&file, fs::read_to_string(&file).unwrap().replace("version = true", "version = false"))
            .unwrap();
        folder.expect("", &[(None, "but not 99.1")]);
    }
}
