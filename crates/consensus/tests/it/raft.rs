//! Tests with three voters, connected by real TLS on loopback.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::common::{Group, LONG, Node, command, has, leader_of, name, until, until_voters};
use trine_consensus::{CONSENSUS_FILES, Consensus, ConsensusError, Membership, RaftLogError, StartMode};
use trine_protocol::{Change, ClusterSettings, Command, FeatureLevel, Member, NodeName};
use trine_transport::CallRefused;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_forms_and_every_node_can_propose() {
    let group = Group::new(3).await;
    let nodes = group.start_all().await;
    let leader = leader_of(&nodes).await;
    for (i, node) in nodes.iter().enumerate() {
        node.propose(i).await;
        // The proposer sees its own change at once.
        assert!(has(&node.consensus.state().borrow(), i + 1));
        assert_eq!(node.consensus.is_leader(), i == leader);
    }
    for node in &nodes {
        node.until_has(3).await;
        assert!(has(&node.consensus.read(LONG).await.unwrap(), 3));
        node.until_membership(Membership::Voter).await;
    }
    let status = nodes[0].consensus.status();
    assert_eq!(status.voters.len(), 3);
    assert_eq!(status.logged, status.applied);
    // The command says that it is by n1. No other node can propose it.
    let body = serde_json::json!({ "command": command(3) }).to_string();
    let refused = nodes[leader].consensus.handle_call(&name("n2"), "consensus/propose", body.into()).await;
    assert!(matches!(refused, Err(CallRefused::NotAllowed(_))), "{refused:?}");
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_leader_is_replaced_and_nothing_is_forgotten() {
    let group = Group::new(3).await;
    let mut nodes = group.start_all().await;
    for i in 0..5 {
        nodes[i % 3].propose(i).await;
    }
    let leader = leader_of(&nodes).await;
    let lost = nodes.remove(leader);
    let lost_name = lost.name.clone();
    lost.stop().await;
    // This proposal begins while there is no leader. It is sent to the next leader.
    nodes[0].propose(5).await;
    nodes[1].propose(6).await;
    assert!(has(&nodes[1].consensus.read(LONG).await.unwrap(), 7));
    let next = leader_of(&nodes).await;
    assert_ne!(nodes[next].name, lost_name);
    // The lost node comes back as a follower under its old id, and catches up.
    let back = group.start(lost_name.as_str(), StartMode::Join).await;
    back.until_has(7).await;
    back.until_membership(Membership::Voter).await;
    nodes.push(back);
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_three_start_again_from_their_disks() {
    let group = Group::new(3).await;
    let nodes = group.start_all().await;
    for i in 0..20 {
        nodes[i % 3].propose(i).await;
    }
    let ids: Vec<u64> = nodes.iter().map(|n| n.consensus.status().id).collect();
    for node in nodes {
        node.stop().await;
    }
    let mut nodes = Vec::new();
    for n in ["n3", "n1", "n2"] {
        nodes.push(group.start(n, StartMode::Join).await);
    }
    nodes.sort_by(|a, b| a.name.cmp(&b.name));
    for node in &nodes {
        node.until_has(20).await;
    }
    nodes[2].propose(20).await;
    assert_eq!(nodes.iter().map(|n| n.consensus.status().id).collect::<Vec<_>>(), ids);
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_node_comes_back_as_another_voter() {
    let group = Group::new(3).await;
    let mut nodes = group.start_all().await;
    for i in 0..5 {
        nodes[0].propose(i).await;
    }
    for victim in ["n3", "n1"] {
        let at = nodes.iter().position(|n| n.name == name(victim)).unwrap();
        let lost = nodes.remove(at);
        let old = lost.consensus.status().id;
        lost.stop().await;
        group.wipe(victim);
        // The node joins the existing group even if it is told to found one.
        let back = group.start(victim, StartMode::CreateOrJoin).await;
        back.until_membership(Membership::Voter).await;
        back.until_has(5).await;
        assert_ne!(back.consensus.status().id, old);
        nodes.push(back);
        let all: Vec<NodeName> = ["n1", "n2", "n3"].map(name).into();
        for node in &nodes {
            until_voters(node, &all).await;
        }
    }
    nodes[0].propose(5).await;
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_was_away_catches_up_by_snapshot_and_disturbs_nobody() {
    let mut group = Group::new(3).await;
    group.snapshot_every = 20;
    let mut nodes = group.start_all().await;
    let leader = leader_of(&nodes).await;
    let away = (leader + 1) % 3;
    nodes[away].stop_server().await;
    let term = nodes[leader].consensus.status().term;
    for i in 0..120 {
        nodes[leader].propose(i).await;
    }
    // The node that is away hears no leader for longer than the election timeout. The others have a leader,
    // so the node starts no election.
    let mut its_leader = nodes[away].consensus.leader();
    tokio::time::timeout(LONG, its_leader.wait_for(Option::is_none)).await.unwrap().unwrap();
    nodes[leader].propose(120).await;
    nodes[away].start_server().await;
    nodes[away].until_has(121).await;
    nodes[away].until_membership(Membership::Voter).await;
    assert_eq!(nodes[leader].consensus.status().term, term);
    assert_eq!(nodes[away].consensus.status().term, term);
    // After a restart the node has the state from its own disk.
    let gone = nodes.remove(away);
    let name = gone.name.clone();
    gone.stop().await;
    let back = group.start(name.as_str(), StartMode::Join).await;
    back.until_has(121).await;
    nodes.push(back);
    for node in nodes {
        node.stop().await;
    }
}

/// The follower waits for its disk, and hears the leader all the time. So the voter that is cut off finds no
/// majority without a leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_disk_is_not_taken_for_a_silent_leader() {
    let mut group = Group::new(3).await;
    group.election_timeout = Duration::from_secs(3);
    let mut nodes = group.start_all().await;
    let leader = leader_of(&nodes).await;
    let (away, slow) = ((leader + 1) % 3, (leader + 2) % 3);
    let term = nodes[leader].consensus.status().term;
    nodes[away].stop_server().await;
    let sync_ms = group.sync_ms[&nodes[slow].name].clone();
    sync_ms.store(2500, Ordering::Relaxed);
    for i in 0..3 {
        nodes[leader].propose(i).await;
    }
    sync_ms.store(0, Ordering::Relaxed);
    nodes[away].start_server().await;
    nodes[away].until_has(3).await;
    for node in &nodes {
        assert_eq!(node.consensus.status().term, term);
    }
    for node in nodes {
        node.stop().await;
    }
}

/// The node ends its part with a word about the version, and so does the next start.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_feature_level_of_tomorrow_stops_this_version() {
    let group = Group::new(1).await;
    let node = group.start_all().await.remove(0);
    let newer = FeatureLevel(FeatureLevel::NEWEST.0 + 1);
    let raise = Command::new(node.name.clone(), 0, Change::RaiseLevel { level: newer });
    // The node stops before it can answer.
    let proposed = node.consensus.propose(raise, Duration::from_secs(1)).await;
    assert!(proposed.is_err(), "{proposed:?}");
    let mut membership = node.consensus.membership();
    let is_over =
        |m: &Membership| matches!(m, Membership::Failed(why) if why.contains("install the version"));
    tokio::time::timeout(LONG, membership.wait_for(is_over)).await.map(drop).unwrap();
    assert!(node.consensus.state().borrow().level.is_known());
    // If the channel were closed now, each task that waits for a change would spin.
    node.consensus.shutdown().await;
    let mut state = node.consensus.state();
    state.mark_unchanged();
    assert!(tokio::time::timeout(Duration::from_millis(200), state.changed()).await.is_err());
    node.stop().await;
    let e = group.try_start("n1", StartMode::Join).await.err().unwrap();
    assert!(matches!(e, ConsensusError::Store(RaftLogError::Newer { level, .. }) if level == newer), "{e}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_cut_off_notices_and_its_command_is_not_lost_silently() {
    let group = Group::new(3).await;
    let mut nodes = group.start_all().await;
    let leader = leader_of(&nodes).await;
    nodes[leader].propose(0).await;
    let addresses = [0, 1, 2].map(|i| nodes[i].peers.names());
    assert_eq!(addresses[0].len(), 3);
    nodes[leader].stop_server().await;
    nodes[leader].peers.set_addresses(std::collections::BTreeMap::new());
    let e = nodes[leader].consensus.propose(command(1), Duration::from_millis(300)).await.unwrap_err();
    assert!(matches!(e, ConsensusError::Unknown { .. }), "{e}");
    let mut its_leader = nodes[leader].consensus.leader();
    tokio::time::timeout(LONG, its_leader.wait_for(Option::is_none)).await.unwrap().unwrap();
    assert!(!nodes[leader].consensus.is_leader());
    nodes[(leader + 1) % 3].propose(2).await;
    assert!(nodes[leader].consensus.read(Duration::from_millis(300)).await.is_err());
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_voter_says_so_and_never_votes_again() {
    let group = Group::new(3).await;
    let mut nodes = group.start_all().await;
    let leader = leader_of(&nodes).await;
    let removed = (leader + 1) % 3;
    let gone = nodes[removed].name.clone();
    // The node is away while it is removed, so it has to find out by itself.
    nodes[removed].stop_server().await;
    let other = (leader + 2) % 3;
    nodes[other].consensus.remove_voter(&gone, LONG).await.unwrap();
    nodes[other].consensus.remove_voter(&gone, LONG).await.unwrap();
    let rest: Vec<NodeName> = nodes.iter().map(|n| n.name.clone()).filter(|n| *n != gone).collect();
    until_voters(&nodes[other], &rest).await;
    nodes[removed].start_server().await;
    nodes[removed].until_membership(Membership::Replaced).await;
    let e = nodes[removed].consensus.propose(command(0), LONG).await.unwrap_err();
    assert!(matches!(e, ConsensusError::Stopped(_)), "{e}");
    nodes[leader].propose(0).await;
    // A leader can remove its own vote. The last voter can't be removed.
    let last = nodes[other].name.clone();
    nodes[leader].consensus.remove_voter(&nodes[leader].name.clone(), LONG).await.unwrap();
    until_voters(&nodes[other], [&last]).await;
    let e = nodes[other].consensus.remove_voter(&last, LONG).await.unwrap_err();
    assert!(matches!(e, ConsensusError::Members(_)), "{e}");
    nodes[other].propose(1).await;
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_disk_does_not_come_back_beside_the_new_one() {
    let group = Group::new(3).await;
    let mut nodes = group.start_all().await;
    let lost = nodes.remove(2);
    lost.stop().await;
    let folder = group.dirs[&name("n3")].path();
    let old = CONSENSUS_FILES.map(|f| std::fs::read(folder.join(f)).unwrap());
    group.wipe("n3");
    let new = group.start("n3", StartMode::Join).await;
    new.until_membership(Membership::Voter).await;
    new.stop().await;
    for (file, content) in CONSENSUS_FILES.iter().zip(old) {
        std::fs::write(folder.join(file), content).unwrap();
    }
    let stale = group.start("n3", StartMode::Join).await;
    stale.until_membership(Membership::Replaced).await;
    nodes.push(stale);
    for node in nodes {
        node.stop().await;
    }
}

/// The command with which the first of `members` creates a cluster.
fn created(members: &[&str], at_ms: u64) -> Command {
    let member = Member { zone: "a".into(), address: "::1".into(), voter: true, priority: 100 };
    let change = Change::Create {
        cluster: "main".to_owned(),
        cluster_id: "c1".to_owned(),
        engine: "postgres".to_owned(),
        settings: ClusterSettings::default(),
        members: members.iter().map(|n| (name(n), member.clone())).collect(),
        seed: name(members[0]),
    };
    Command::new(name(members[0]), at_ms, change)
}

async fn until_failed(node: &Node, words: &str) {
    until(|| matches!(node.consensus.status().membership, Membership::Failed(why) if why.contains(words)))
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_members_get_a_vote() {
    let group = Group::new(3).await;
    let founder = group.start("n1", StartMode::ForceCreate).await;
    founder.consensus.propose(created(&["n1", "n2"], 1), LONG).await.unwrap();
    let member = group.start("n2", StartMode::Join).await;
    let stranger = group.start("n3", StartMode::Join).await;
    until_failed(&stranger, "n3 is not a member").await;
    until_voters(&founder, [&founder.name, &member.name]).await;
    for node in [founder, member, stranger] {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_that_has_gone_back_stops_even_after_a_restart_of_all() {
    let group = Group::new(3).await;
    let mut nodes = group.start_all().await;
    nodes.remove(2).stop().await;
    let files = CONSENSUS_FILES.map(|file| group.dirs[&name("n3")].path().join(file));
    let old = files.each_ref().map(|file| std::fs::read(file).unwrap());
    nodes.push(group.start("n3", StartMode::Join).await);
    for i in 0..10 {
        nodes[0].propose(i).await;
        for node in &nodes {
            node.until_has(i + 1).await;
        }
    }
    for node in nodes.drain(..) {
        node.stop().await;
    }
    files.iter().zip(old).for_each(|(file, old)| std::fs::write(file, old).unwrap());
    for n in ["n1", "n2", "n3"] {
        nodes.push(group.start(n, StartMode::Join).await);
    }
    until_failed(&nodes[2], "gone back in time").await;
    nodes[0].propose(10).await;
    for node in nodes {
        assert_eq!(node.consensus.has_gone_back(), node.name == name("n3"));
        node.stop().await;
    }
}

/// One node has founded another group of the same cluster, which does not know about the votes in the first
/// group.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_of_one_group_is_not_put_out_by_another() {
    let group = Group::new(3).await;
    let mut nodes = group.start_all().await;
    nodes[0].consensus.propose(created(&["n1"], 1), LONG).await.unwrap();
    for node in &nodes {
        node.consensus.state().wait_for(|s| s.group == 1).await.unwrap();
    }
    for node in nodes.drain(..) {
        node.stop().await;
    }
    group.wipe("n3");
    let other = group.start("n3", StartMode::ForceCreate).await;
    other.consensus.propose(created(&["n3"], 2), LONG).await.unwrap();
    let alone = group.start("n1", StartMode::Join).await;
    alone.until_membership(Membership::Voter).await;
    // A voter asks after two seconds without a leader.
    let mut membership = alone.consensus.membership();
    let replaced =
        tokio::time::timeout(Duration::from_secs(4), membership.wait_for(|m| *m == Membership::Replaced))
            .await;
    assert!(replaced.is_err(), "its vote is as good as ever");
    alone.stop().await;
    other.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_log_stops_the_start_and_stays() {
    let group = Group::new(3).await;
    let mut nodes = group.start_all().await;
    nodes.remove(2).stop().await;
    let path = group.dirs[&name("n3")].path().join(CONSENSUS_FILES[0]);
    std::fs::write(&path, b"not what it was").unwrap();
    let e = group.try_start("n3", StartMode::Join).await.err().unwrap();
    assert!(matches!(e, ConsensusError::Store(RaftLogError::Damaged { .. })), "{e}");
    assert!(e.to_string().contains("consensus.redb"), "{e}");
    assert_eq!(std::fs::read(&path).unwrap(), b"not what it was");
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_majority_nothing_is_promised() {
    let group = Group::new(3).await;
    let mut nodes = group.start_all().await;
    nodes[0].propose(0).await;
    let last = nodes.remove(0);
    for node in nodes {
        node.stop().await;
    }
    until(|| last.consensus.status().leader.is_none()).await;
    let e = last.consensus.propose(command(1), Duration::from_millis(200)).await.unwrap_err();
    assert!(matches!(e, ConsensusError::NoLeader { .. } | ConsensusError::Unknown { .. }), "{e}");
    last.stop().await;
    // A person gives the other nodes up. This node founds a new group with itself as the only member.
    group.wipe("n1");
    let alone = group.start("n1", StartMode::ForceCreate).await;
    alone.until_membership(Membership::Voter).await;
    alone.propose(0).await;
    alone.stop().await;
    // From then on the node continues with its log, whatever `StartMode` says.
    let alone = group.start("n1", StartMode::ForceCreate).await;
    alone.propose(1).await;
    assert!(has(&alone.consensus.state().borrow(), 2));
    alone.stop().await;
}
