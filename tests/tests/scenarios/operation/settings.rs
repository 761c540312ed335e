//! `trine set`, `unset`, `settings` and `apply`, as a person uses them.

use std::time::Duration;

use anyhow::{Result, ensure};
use trine_tests::{Cluster, Options, scenario, wait_until};

const LONG: Duration = Duration::from_secs(60);

/// Runs a command, which must end with this code and say these words. Spaces count as one.
fn says(cluster: &Cluster, line: &str, code: i32, words: &str) -> Result<String> {
    let output = cluster.trine(&line.split(' ').collect::<Vec<_>>())?;
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    println!("$ trine {line}\n{said}");
    let has_words = said.split_whitespace().collect::<Vec<_>>().join(" ").contains(words);
    ensure!(output.status.code() == Some(code) && has_words, "{line}: no code {code} with {words:?}: {said}");
    Ok(said)
}

#[test]
fn settings_are_planned_changed_shown_and_reverted() {
    scenario("settings", &Options::local().set("engine.parameters.work_mem=5MB"), |s| {
        let (cluster, writer) = (&s.cluster, s.writer()?);
        let soon =
            |line: &str, words: &str| wait_until(line, LONG, || Ok(says(cluster, line, 0, words).is_ok()));
        let epoch = cluster.wait_healthy()?.epoch;
        soon("set engine.parameters.wal_buffers=2MB --dry-run", "3. A standby takes over")?;
        says(cluster, "set timing.lease_ms=5s", 3, "--yes")?;
        says(cluster, "set engine.parameters.archive_command=true --yes", 2, "edit trine.toml")?;
        says(cluster, "settings --history", 0, "No value has been set")?;

        let original = std::fs::read_to_string(cluster.config("n3"))?;
        std::fs::write(cluster.config("n3"), original.replace("\"5MB\"", "\"6MB\""))?;
        soon("settings", "drift on n3: \"6MB\" in trine.toml")?;
        std::fs::write(cluster.config("n3"), original)?;

        let values = "set engine.parameters.work_mem=7mb engine.parameters.app.secret=hunter2 --yes";
        says(cluster, values, 0, "\"5MB\" -> \"7MB\"")?;
        says(cluster, values, 0, "Nothing changes")?;
        says(cluster, "set members.n2.priority=50 --if-revision 0", 1, "in the meantime")?;
        says(cluster, "set members.n2.priority=50", 0, "Nothing restarts")?;
        says(cluster, "settings --history", 0, "set members.n2.priority = 50")?;
        for line in ["settings", "settings --history", "settings --export", "events"] {
            ensure!(!says(cluster, line, 0, "app.secret")?.contains("hunter2"), "{line} shows the secret");
        }

        let file = cluster.dir().join("wanted.toml");
        let apply = format!("apply {} --yes", file.display());
        std::fs::write(&file, says(cluster, "settings --export", 0, "members.n2.priority = 50")?)?;
        says(cluster, &apply, 0, "Nothing changes")?;
        std::fs::write(&file, "\u{feff}[sync]\r\nacks = 2\r\n")?;
        says(cluster, &apply, 0, "the loss of one node stops the writes")?;
        says(cluster, "settings work_mem", 0, "\"5MB\" file")?;
        says(cluster, "set timing.lease_ms=5s --yes", 3, "none can restart")?;
        let reverted = says(cluster, "settings --revert 0", 0, "sync.acks: 2 -> 1")?;
        ensure!(reverted.contains("members.n2.priority: 50 -> 100"), "{reverted}");

        says(cluster, "set timing.lease_ms=5s --yes", 0, "is in force")?;
        ensure!(cluster.wait_healthy()?.epoch > epoch, "the new lease has no epoch");
        says(cluster, "status --json", 0, "\"lease_ms\":5000")?;
        writer.wait_acked(20)
    });
}
