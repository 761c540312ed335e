//! Which changes of the sources count as the loss of a form.

use syn::visit::Visit;

use crate::lost;
use crate::sources::Sources;

const RELEASED: &str = r#"
    type Count = u32;
    #[derive(Deserialize)] struct Lease { holder: Role, epoch: Count, }
    #[derive(Serialize)] #[serde(rename_all = "snake_case")] enum Role { OldPrimary, Standby, }
    const FILE: &str = "lease.json";
    fn f() {
        println!("{}", json!({ "node": { "name": a } }));
        json!({ "name": b });
        router.route("/v1/lease", get(read).post(renew));
        match method { "lease/renew" => dir.join("state") }
    }"#;

#[test]
fn only_compatible_changes_keep_all_lines() {
    // The text, its replacement, and whether this is compatible in JSON and in postcard.
    let changes = [
        ("holder:", "owner:", [false, false]),
        ("holder:", r#"#[serde(alias = "holder")] owner:"#, [false, false]),
        ("holder:", r#"#[serde(rename = "holder")] owner:"#, [true, true]),
        ("struct Lease", r#"#[serde(rename = "Lease")] struct Grant"#, [true, true]),
        ("struct Lease", "#[serde(deny_unknown_fields)] struct Lease", [false, false]),
        ("Role,", "Box<other::Role>,", [true, true]),
        ("u32", "i32", [false, false]),
        ("Count,", "Count, more: u8", [false, false]),
        ("Count,", "Count, #[serde(default)] more: u8", [true, false]),
        ("Count,", "Count, #[serde(skip)] more: u8", [true, true]),
        ("holder: Role, epoch: Count", "epoch: Count, holder: Role", [true, false]),
        ("OldPrimary, Standby", "Standby, OldPrimary", [true, false]),
        ("OldPrimary", r#"#[serde(rename = "old_primary")] Former"#, [true, true]),
        ("Standby,", "Standby, Witness", [true, true]),
        ("snake_case", "kebab-case", [false, false]),
        (r#""name": a"#, r#""id": a"#, [false, false]),
        (r#""name": a"#, r#""name": a, "id": a"#, [true, true]),
        (".post(renew)", "", [false, false]),
        ("lease/renew", "lease/extend", [false, false]),
        ("lease.json", "grant.json", [false, false]),
        ("state", "status", [false, false]),
    ];
    for (old, new, expected) in changes {
        assert!(RELEASED.contains(old), "{old}");
        let is_compatible = [false, true].map(|has_postcard| {
            let [before, after] = [RELEASED, &RELEASED.replace(old, new)].map(|code| {
                let mut sources = Sources::default();
                sources.has_postcard = has_postcard;
                sources.visit_file(&syn::parse_file(code).unwrap());
                sources.into_lines()
            });
            lost(&before, &after).is_empty()
        });
        assert_eq!(is_compatible, expected, "{old} -> {new}");
    }
}
