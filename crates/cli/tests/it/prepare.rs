//! Tests for `trine node create-secrets` and `trine node prepare`.

use std::fs;
use std::path::Path;
use std::process::Command;

use trine_config::{Config, Secrets};

/// Returns the exit code and all output.
fn node(top: &Path, words: &str) -> (i32, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_trine"));
    let ran = command.arg("node").args(words.split(' ')).current_dir(top).output().unwrap();
    (ran.status.code().unwrap(), String::from_utf8([ran.stdout, ran.stderr].concat()).unwrap())
}

fn prepare(top: &Path, words: &str) -> (i32, String) {
    let nodes = "--node n1=a.test,zone=a --node n2=b.test,zone=b --node n3=c.test,zone=c";
    node(top, &format!("prepare --cluster shop --secrets given --dir own --seed given/seed {nodes} {words}"))
}

#[test]
fn a_cluster_is_founded_once_and_a_folder_keeps_its_secrets_but_takes_new_settings() {
    let folder = tempfile::tempdir().unwrap();
    let (top, own) = (folder.path(), |name: &str| folder.path().join("own").join(name));
    assert!(prepare(top, "n1").1.contains("given lacks cluster-id"));
    assert_eq!(node(top, "create-secrets --out given").0, 0);
    assert_eq!(prepare(top, "n1 --set timing.lease_ms=soon").0, 2);
    assert_eq!(prepare(top, "n1"), (0, "n1 founds the cluster\n".to_owned()));
    assert_eq!(prepare(top, "n1"), (0, "n1 founds the cluster\n".to_owned()), "its agent has not run yet");
    let password = Secrets::load(&own("secrets.toml")).unwrap().app_password;
    assert_eq!(fs::read_to_string(top.join("given/app-password")).unwrap(), password);

    fs::remove_dir_all(own("")).unwrap();
    assert!(node(top, "create-secrets --out given").1.contains("they stay"));
    assert!(prepare(top, "n1").1.contains("is empty") && !own("seed").exists());

    let keys = fs::read_to_string(own("store.key")).unwrap() + "a later key\n";
    for name in ["secrets.toml", "store.key"] {
        fs::write(own(name), &keys).unwrap();
    }
    assert_eq!(prepare(top, "n1 --set timing.lease_ms=2000").0, 0);
    assert_eq!(Config::load(&own("trine.toml")).unwrap().timing.lease.as_millis(), 2000);
    assert!(["secrets.toml", "store.key"].iter().all(|name| fs::read_to_string(own(name)).unwrap() == keys));
    let good = fs::read(own("trine.toml")).unwrap();
    for bad in ["timing.lease_ms=soon", "engine.parameters.work_mem=64Mi", "engine.parameters.nothing=1"] {
        assert!(
            matches!(prepare(top, &format!("n1 --set {bad}")), (0, said) if said.contains("earlier")),
            "{bad}"
        );
        assert!(fs::read(own("trine.toml")).unwrap() == good && own("refused-settings").exists());
    }
    assert_eq!(prepare(top, "n1").0, 0);
    assert!(!own("refused-settings").exists());
    for other in ["n2", "n1 --engine mariadb"] {
        assert!(matches!(prepare(top, other), (3, said) if said.contains("belongs to n1")));
    }
}
