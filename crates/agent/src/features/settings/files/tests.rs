//! Tests of what the comparison finds, and of what it leaves alone.

use trine_protocol::{ClusterState, Values};

use super::comparison::Comparison;
use super::values;
use crate::testing::{TestNode, name};

fn of(pairs: &[(&str, &str)]) -> Values {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

async fn texts(edit: fn(&mut ClusterState), compare: impl Fn(&mut Comparison<'_>)) -> Vec<String> {
    let t = TestNode::new("n1").await;
    t.consensus.edit(edit);
    let (config, state) = (t.node.config(), t.node.state());
    let mut comparison = Comparison { config: &config, state: &state, found: Vec::new() };
    compare(&mut comparison);
    comparison.found.into_iter().map(|f| format!("{:?}: {}: {}", f.from, f.problem.text, f.cure)).collect()
}

#[tokio::test(start_paused = true)]
async fn the_odd_node_tells_until_the_specification_owns_the_key() {
    const HBA: &str = "engine.hba";
    let rule = |password| of(&[(HBA, &format!("['local all all ldap ldapbindpasswd={password}']"))]);
    let with = |n2, n3| {
        move |c: &mut Comparison<'_>| {
            c.with_nodes(&rule("a"), &[(name("n2"), rule(n2)), (name("n3"), rule(n3))].into())
        }
    };
    let told = "Nodes: engine.hba is not the same on n1 as on n2, n3: run `trine set engine.hba=VALUE`, or \
                edit trine.toml and restart the agent";
    assert_eq!(texts(|_| {}, with("b", "b")).await, [told]);
    assert_eq!(texts(|_| {}, with("b", "c")).await.len(), 2);
    assert!(texts(|_| {}, with("a", "b")).await.is_empty());
    assert!(texts(|s| s.specification.values = of(&[(HBA, "[]")]), with("b", "b")).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn edits_without_effect_are_named() {
    let compare = |c: &mut Comparison<'_>| {
        let (before, mut now) = (values::of_file(c.config), values::of_file(c.config));
        now.extend(of(&[("timing.lease_ms", "7000"), ("ports.api", "1")]));
        c.with_own_file(&before, Ok(now));
    };
    let told = [
        "Cluster: timing.lease_ms is 1000 in the cluster, but 7000 in trine.toml: run `trine set \
         timing.lease_ms=7000`, or correct the file",
        "Start: ports.api is 1 in trine.toml now, but 6400 at the agent's start: restart the agent",
    ];
    assert_eq!(texts(|_| {}, compare).await, told);
}

#[tokio::test(start_paused = true)]
async fn a_profile_in_the_file_is_compared_by_its_lease() {
    let compare = |c: &mut Comparison<'_>| {
        let now = of(&[("timing.profile", "\"fast\""), ("timing.lease_ms", "400")]);
        c.with_own_file(&now, Ok(now.clone()));
    };
    let found = texts(|_| {}, compare).await;
    assert!(matches!(&found[..], [one] if one.contains("trine set timing.profile=fast")), "{found:?}");
    assert!(texts(|s| s.settings.lease_ms = 400, compare).await.is_empty());
    let set = |s: &mut ClusterState| s.specification.values = of(&[("timing.profile", "\"wan\"")]);
    assert!(texts(set, compare).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn member_lists_count_until_the_specification_owns_the_members() {
    let compare = |c: &mut Comparison<'_>| {
        let mut theirs = values::member_list(c.config);
        theirs.remove(&name("n3"));
        c.with_member_lists(&[(name("n2"), values::of_addresses(theirs))].into());
    };
    let found = texts(|_| {}, compare).await;
    assert!(matches!(&found[..], [one] if one.contains("on node n1, but not set on node n2")), "{found:?}");
    assert!(texts(|s| s.specification.members = Some(s.members.clone()), compare).await.is_empty());
}
