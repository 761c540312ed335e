//! Runs the targets of `fuzz/` on the inputs that are kept for them: inputs that once caused an error, and
//! inputs that reach deep into each parser.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

macro_rules! targets {
    ($($of:ident: $($target:ident),+;)+) => {
        $($(
            #[test]
            fn $target() {
                each(stringify!($target), $of::fuzzing::$target);
            }
        )+)+

        #[test]
        fn all_targets_are_here() {
            let here: BTreeSet<String> = [$($(stringify!($target)),+),+].map(str::to_owned).into();
            for folder in ["corpus", "src/bin"] {
                let names =
                    files(folder).into_iter().map(|f| f.file_stem().unwrap().to_str().unwrap().to_owned());
                assert_eq!(names.collect::<BTreeSet<String>>(), here, "{folder}");
            }
        }
    };
}

targets! {
    trine_agent: controller, trine_toml;
    trine_api: api;
    trine_consensus: consensus;
    trine_dns: dns;
    trine_endpoint: mysql_move, mysql_session, mysql_startup, postgres_move, postgres_record,
        postgres_session, postgres_sql, postgres_startup, proxy_header;
    trine_engine_mysql: mariadb_binlog, mysql_gtid_sets, replication;
    trine_store: store_objects;
    trine_transport: peer_certificate, peer_preface;
    trine_volume: volume_checkpoint, volume_entries, volume_frames;
}

fn files(folder: &str) -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz").join(folder);
    fs::read_dir(folder).unwrap().map(|file| file.unwrap().path()).collect()
}

/// Runs a target on each input, on all its beginnings, and on the input with one byte changed. After a
/// failure, the last file name in the output is that of the input.
fn each(target: &str, run: fn(&[u8])) {
    let inputs = files(&format!("corpus/{target}"));
    assert!(!inputs.is_empty());
    for path in inputs {
        println!("{}", path.display());
        let mut bytes = fs::read(&path).unwrap();
        run(&bytes);
        for at in 0..bytes.len().min(512) {
            run(&bytes[..at]);
            bytes[at] ^= 0x81;
            run(&bytes);
            bytes[at] ^= 0x81;
        }
    }
}
