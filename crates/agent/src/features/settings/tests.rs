use std::path::Path;

use trine_api::SettingsRequest;
use trine_config::Config;
use trine_protocol::{ClusterState, NodeSpecification};

use super::draft::Draft;
use super::wanted::{Wanted, members_of, with_values};

fn file(engine: &str) -> String {
    let member = |i| format!("[[members]]\nname = 'n-{i}'\nzone = 'z{i}'\naddress = '10.0.0.{i}'\n");
    format!(
        "cluster = 'c'\ncluster_id = 'c'\nnode = 'n-1'\ndir = '/d'\nsync.grace_ms = 7\n\
         engine = {{ kind = '{engine}', parameters.WORK-MEM = '4MB', parameters.archive_command = 'x' }}\n{}",
        [3, 1, 2].map(member).concat()
    )
}

fn config(engine: &str) -> Config {
    Config::parse(Path::new("t"), &file(engine)).unwrap()
}

fn draft(request: &SettingsRequest) -> Result<Draft, String> {
    let config = config("postgres");
    let mut state = ClusterState { members: members_of(&config), ..ClusterState::default() };
    state.specification.values.insert("engine.parameters.app.secret".into(), "\"hunter2\"".into());
    Draft::new(Wanted::of(&config, &state, state.members.clone()), &state, request)
}

fn set(line: &str) -> Result<Draft, String> {
    let (key, value) = line.split_once('=').unwrap();
    draft(&SettingsRequest { set: [(key.into(), value.into())].into(), ..SettingsRequest::default() })
}

fn apply(text: &str) -> Result<Draft, String> {
    draft(&SettingsRequest { file: Some(text.into()), ..SettingsRequest::default() })
}

#[test]
fn typed_settings_are_understood_or_explained() {
    for (typed, said) in [
        ("Endpoint.hold-ms= 1.5s", "set endpoint.hold_ms = 1500"),
        ("metrics.public=Yes", "set metrics.public = true"),
        ("engine.parameters.Work_Mem=8mb", "set engine.parameters.work_mem = \"8MB\""),
        ("engine.parameters.timezone=Europe/Oslo", "set engine.parameters.timezone"),
        ("engine.parameters.search_path=\"$user\", a", "set engine.parameters.search_path"),
        ("engine.parameters.app.secret=other", "secret = \"…\""),
        ("alarms.heartbeat_url=https://a.test/token", "\"https://a.test/…\""),
        ("api.names=[a.test, b.test]", "[\"a.test\", \"b.test\"]"),
        ("engine.hba=local a,b c md5", "[\"local a,b c md5\"]"),
        ("members.n-2.zone=7", "set members.n-2.zone = \"7\""),
        ("members.n9.priority=1", "use one of n-1, n-2, n-3"),
        ("members.n-2.priority=1001", "use 0 to 1000"),
        ("members.n-2.address=a", "trine node"),
        ("max_connections=5", "engine.parameters.max_connections?"),
        ("timing.lease=2s", "did you mean timing.lease_ms?"),
        ("timing.lease_ms=", "trine unset"),
        ("sync.acks=3", "use 1 to 2"),
        ("store.retention_days=3", "needs [store]"),
        ("engine.parameters.work_mem=b\ninclude c", "line break"),
        ("notify.a.url=b", "edit trine.toml"),
        ("engine.kind=mysql", "is fixed"),
    ] {
        let found = set(typed).map_or_else(|why| why, |draft| draft.summary());
        assert!(found.contains(said), "{typed}: {found}");
    }
}

#[test]
fn only_the_touched_rules_change() {
    let rules = set("timing.lease_ms=3s").unwrap().edit().settings.unwrap();
    let grace_ms = ClusterState::default().settings.grace_ms;
    assert_eq!((rules.heartbeat_ms, rules.suspect_ms, rules.grace_ms), (300, 1800, grace_ms));
    let edit = set("metrics.public=on").unwrap().edit();
    assert_eq!((edit.settings, edit.members), (None, None));
}

#[test]
fn a_profile_decides_the_times_that_are_not_set() {
    let times = |draft: &Draft| draft.edit().settings.map(|s| (s.lease_ms, s.heartbeat_ms, s.suspect_ms));
    assert_eq!(times(&set("timing.profile=fast").unwrap()), Some((400, 40, 240)));
    assert_eq!(times(&set("timing.profile=default").unwrap()), None);
    let mixed = apply("[timing]\nprofile = 'wan'\nheartbeat_ms = 50").unwrap();
    assert_eq!(times(&mixed), Some((3000, 50, 1800)));
    assert_eq!(mixed.notes, ["timing.heartbeat_ms is set, and overrides the profile."]);
}

#[test]
fn a_file_says_everything() {
    let whole = apply(&file("postgres").replace("'x'", "'y'").replace("'/d'", "'/e'")).unwrap();
    assert_eq!(
        whole.summary(),
        "unset engine.parameters.app.secret, set engine.parameters.work_mem = \"4MB\", set sync.grace_ms = 7"
    );
    assert!(whole.notes[0].ends_with(": engine.parameters.archive_command."), "{:?}", whole.notes);
    assert!(apply("engine.parameters.'app.secret' = '…'").unwrap().values.is_empty());
    for wrong in [" ", "engine.parameters.pwd = '…'", "engine.bin_dir = '/b'", "node = 'a'\nsink.acks = 1"]
    {
        assert!(apply(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn no_node_takes_a_program_or_a_path_from_the_specification() {
    let load =
        |engine, key: &str, value: &str| with_values(&config(engine), [(key.into(), value.into())].into());
    let names = "Archive-Command dynamic_library_path include_dir log_filename plperl.on_init plugin_dir \
        loose-init-file loose_loose_init_f a.init_f general_log_f plugin_d wsrep_notify skip_grant log_error";
    let values = [("shared_preload_libraries", "'a, /b'"), ("jit_provider", "'../a'"), ("a.b", "'/c'")];
    for (name, value) in names.split(' ').map(|name| (name, "'a'")).chain(values) {
        let engine = if value == "'a'" { "mariadb" } else { "postgres" };
        let why = load(engine, &format!("engine.parameters.{name}"), value).expect_err(name);
        assert!(why.contains("edit trine.toml"), "{why}");
    }
    for (key, value) in [
        ("engine.hba", "['local all @a md5']"),
        ("engine.hba", "['local all all ldap ldapserver=a']"),
        ("engine.hba", "['local a, b all \"pam\"#']"),
        ("engine.user", "'a'"),
        ("database.args", "[]"),
    ] {
        assert!(load("postgres", key, value).expect_err(key).contains("edit trine.toml"));
    }
    for name in ["general_log", "innodb_log_file_size", "log_error_verbosity", "plugin_load_add", "userstat"]
    {
        load("mysql", &format!("engine.parameters.{name}"), "1").unwrap();
    }
}

#[test]
fn the_overlay_takes_any_members_and_can_be_undone() {
    let plain = config("postgres");
    let mut members = members_of(&plain);
    members.remove(&plain.node);
    let values = [("sync.acks", "2"), ("endpoint.tls", "'off'"), ("store.keep_daily", "1")];
    let values = values.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let laid = NodeSpecification { values, members: Some(members), ..NodeSpecification::default() };
    let laid = plain.with_specification(&laid).unwrap();
    assert_eq!(laid.members.iter().map(|m| m.name.as_str()).collect::<Vec<_>>(), ["n-3", "n-2"]);
    assert_eq!(plain.keys_needing_agent_restart(&laid), ["endpoint.tls"]);
    assert_eq!(laid.with_specification(&NodeSpecification::default()).unwrap(), plain);
}

#[test]
fn a_revert_takes_priorities_back_unless_they_have_changed_in_another_way() {
    use trine_protocol::{Record as _, Revision};
    let config = config("postgres");
    let mut state = ClusterState { members: members_of(&config), ..ClusterState::default() };
    let ask = |state: &ClusterState, request: SettingsRequest| {
        Draft::new(Wanted::of(&config, state, state.members.clone()), state, &request).unwrap()
    };
    for (number, name, priority) in [(1, "n-2", "7"), (2, "n-2", "8"), (3, "n-3", "9")] {
        let set = [(format!("members.{name}.priority"), priority.to_owned())].into();
        let draft = ask(&state, SettingsRequest { set, ..SettingsRequest::default() });
        let (summary, before) = (draft.summary(), draft.members_before());
        let entry = Revision { number, at_ms: 0, actor: None, summary, before, rollback_to: None };
        let (key, record) = super::MemberHistory::reachable(&state).with(entry, draft.after.values()).entry();
        state.specification.records.insert(key, record.unwrap());
        (state.specification.revision, state.members) = (number, draft.after.members);
    }
    state.members.values_mut().next_back().unwrap().priority = 0;
    let back =
        |to| ask(&state, SettingsRequest { revert_to: Some(to), ..SettingsRequest::default() }).summary();
    assert_eq!(back(1), "back to revision 1: set members.n-2.priority = 7");
    assert_eq!(back(0), "back to revision 0: set members.n-2.priority = 100");
    assert_eq!(super::view::history(&state).len(), 3);
}
