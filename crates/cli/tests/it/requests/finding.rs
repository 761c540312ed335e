//! Tests for how a command finds its cluster.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use super::*;

/// A machine with the node n2, whose agent is down. The simulated API is that of n1.
struct Machine {
    api: Api,
    lib: tempfile::TempDir,
}

impl Machine {
    fn new() -> Self {
        let (api, lib) = (Api::of(FakeCluster::default()), tempfile::tempdir().unwrap());
        let dir = lib.path().join("trine");
        fs::create_dir_all(dir.join("tls")).unwrap();
        let member = |n| format!("[[members]]\nname = 'n{n}'\naddress = '127.0.0.{n}'\nzone = 'z{n}'\n");
        let config = format!(
            "cluster = 'demo'\ncluster_id = '3f1c'\nnode = 'n2'\ndir = '/var/lib/trine'\n\
             engine.kind = 'postgres'\nports.api = {}\n{}",
            api.at.port(),
            [1, 2, 3].map(member).concat()
        );
        fs::write(dir.join("trine.toml"), config).unwrap();
        let secrets =
            ["api_token", "superuser_password", "app_password"].map(|k| format!("{k} = '{TOKEN}'\n"));
        fs::write(dir.join("secrets.toml"), secrets.concat()).unwrap();
        fs::set_permissions(dir.join("secrets.toml"), fs::Permissions::from_mode(0o600)).unwrap();
        Self { api, lib }
    }

    /// Runs a line of the shell with the machine's own /var/lib, and checks its exit code and its output.
    fn expect(&self, line: &str, code: i32, text: &str) {
        let script = format!("mount --bind . /var/lib || exit 99; trine() {{ \"$0\" \"$@\"; }}; {line} 2>&1");
        let mut shell = Command::new("unshare");
        shell.args((!rustix::process::geteuid().is_root()).then_some("--map-root-user"));
        shell.args(["--mount", "bash", "-c", &script, env!("CARGO_BIN_EXE_trine")]);
        let output = shell.current_dir(self.lib.path()).output().unwrap();
        let has_text = String::from_utf8_lossy(&output.stdout).contains(text);
        assert!(output.status.code() == Some(code) && has_text, "{line}: {output:?}");
    }
}

mod with_mounts {
    use super::*;

    #[test]
    #[ignore = "needs the right to mount"]
    fn a_node_needs_no_flags_even_while_its_agent_is_down() {
        let machine = Machine::new();
        machine.expect("trine resume", 0, "resumed");
        machine.expect("trine resume --api 127.0.0.1", 0, "resumed");
        machine.expect("trine status --api https://localhost", 1, "127.0.0.2");
        for command in ["backup list", "store gc", "restore --dry-run", "restore --in-place --to latest"] {
            machine.expect(&format!("trine {command}"), 2, "this cluster has no store");
        }
        machine.expect("trine adopt --data old", 2, "n2 is not the seed node");
        machine.expect("chmod 0 trine/secrets.toml; setpriv --bounding-set -all \"$0\" status", 2, "sudo");
    }

    #[test]
    #[ignore = "needs the right to mount"]
    fn flags_come_before_variables_and_those_before_the_node() {
        let (machine, other) = (Machine::new(), Api::of(FakeCluster::default()));
        let api = format!("TRINE_API={}", other.at);
        machine.expect(&format!("{api} TRINE_TOKEN='\u{feff}{TOKEN}\r' trine resume"), 0, "resumed");
        for flag in ["--dir trine", "--config trine/trine.toml"] {
            machine.expect(&format!("{api} TRINE_TOKEN=wrong trine resume {flag}"), 0, "resumed");
        }
        // The other cluster would accept the node's token, but does not get it.
        machine.expect(&format!("{api} trine resume"), 1, "TRINE_TOKEN");
        assert_eq!((machine.api.requests().len(), other.requests().len()), (2, 1));
        for command in
            ["backup delete a --yes", "store gc --now", "import -", "restore --in-place --yes demo"]
        {
            machine.expect(&format!("{api} trine {command}"), 2, "TRINE_API has other addresses");
        }
        machine.expect("cp -a trine copy; trine restore --in-place --dir copy", 2, "is for the directory");
    }

    #[test]
    #[ignore = "needs the right to mount"]
    fn files_may_come_from_windows_but_have_a_limit() {
        let machine = Machine::new();
        machine.expect(&format!("trine resume --token-file <(echo '\u{feff}{TOKEN}\r')"), 0, "resumed");
        machine.expect("trine resume --token-file /dev/zero", 1, "1 MiB");
        machine.expect(
            &format!("TRINE_CA=/dev/zero trine status --api https://{}", machine.api.at),
            1,
            "1 MiB",
        );
    }
}
