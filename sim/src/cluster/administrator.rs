//! A simulated person who changes the cluster through the API. The person repeats a change until it is
//! accepted, and does not wait for its rollout before the next one.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use tokio::time::sleep;
use trine_api::{
    Client, MemberChange, MembersAnswer, MembersRequest, RebuildRequest, Request, Restraint,
    RestraintRequest, SecretKind, SettingsRequest, UpgradeAction, UpgradeRequest, UpgradeStage,
};

use super::database::Database;
use super::entry::EntryKind;
use super::node::{address, name};
use super::parameters::{AT_START, FATAL, RELOADED};
use super::plan::{Alteration, Chore};
use super::world::{Machine, Shared};

type Attempt<T = ()> = Result<T, Box<dyn Error>>;

const LEASE: &str = "timing.lease_ms";

pub(super) struct Administrator {
    client: Client,
    world: Shared,
    /// The last value that was accepted for each key.
    wanted: BTreeMap<String, String>,
    /// The revisions since the last look for rollbacks.
    revisions: Vec<u64>,
    password: Option<u64>,
    wants_major_upgrade: bool,
}

impl Administrator {
    pub(super) fn new(client: Client, world: Shared) -> Self {
        Self {
            client,
            world,
            wanted: BTreeMap::new(),
            revisions: Vec::new(),
            password: None,
            wants_major_upgrade: false,
        }
    }

    /// Never returns.
    pub(super) async fn run(mut self) {
        // Each request costs a handshake, so only every third turn looks at the result.
        for turn in 0..u64::MAX {
            sleep(Duration::from_millis(100)).await;
            let (next, is_waiting) = {
                let world = self.world.lock();
                (world.alterations.front().copied(), world.unfinished.is_some())
            };
            let outcome = match next {
                Some(chore) => self.do_chore(chore).await,
                None if is_waiting && turn % 3 == 0 => self.confirm().await,
                None => continue,
            };
            if outcome.is_err() && self.client.status().await.is_ok_and(|status| status.caution.is_some()) {
                self.world.lock().trace("the administrator resumes");
                let _ = self.client.request(&Request::Resume).await;
            }
            let mut world = self.world.lock();
            let news = match outcome {
                Ok(()) => {
                    next.and_then(|_| world.alterations.pop_front()).map(|a| format!("{a:?} is accepted"))
                }
                Err(error) => Some(format!("{next:?}: {error}")),
            };
            if news != world.unfinished {
                world.trace(format!("the administrator: {}", news.as_deref().unwrap_or("all is as wanted")));
                world.unfinished = news;
            }
        }
    }

    /// An upgrade that is refused is ordered again at the end, so that it holds up no other chore.
    pub(super) async fn do_chore(&mut self, chore: Chore) -> Attempt {
        let node = |i| name(i).ok_or("no such machine");
        let tried_once = match chore {
            Chore::Alter(alteration) => return self.make(alteration).await,
            Chore::Rotate(password) => {
                let request =
                    serde_json::json!({ "secret": SecretKind::AppPassword, "value": password.to_string() });
                self.password = Some(password);
                return Ok(self.client.rotate_secret(&serde_json::from_value(request)?).await.map(drop)?);
            }
            Chore::Upgrade => {
                self.world.lock().machines.iter_mut().for_each(|machine| machine.equipment.installed += 1);
                self.upgrade(false).await
            }
            Chore::MajorUpgrade => {
                self.wants_major_upgrade = true;
                self.upgrade(true).await
            }
            Chore::BreakVolume(i) => {
                let mut world = self.world.lock();
                world.machine(i).equipment.has_volume_failed = true;
                world.machine(i).db.kill();
                world.last_copies.forget();
                Ok(())
            }
            Chore::AvoidZone(i) => {
                let change = Restraint::AvoidZone { zone: node(i)?.to_string(), seconds: 5 };
                self.client
                    .restrain(&RestraintRequest { change, dry_run: false })
                    .await
                    .map(drop)
                    .map_err(Into::into)
            }
            Chore::Drill(i) => self
                .client
                .request(&Request::EndDatabase { node: node(i)? })
                .await
                .map(drop)
                .map_err(Into::into),
            Chore::ForceRebuild(i) => {
                self.client.rebuild(&RebuildRequest::new(node(i)?, true)).await.map(drop).map_err(Into::into)
            }
        };
        tried_once.unwrap_or_else(|why| self.world.lock().trace(format!("{chore:?} is refused: {why}")));
        Ok(())
    }

    async fn upgrade(&self, major: bool) -> Attempt {
        let request = |action| UpgradeRequest { action, major, ..UpgradeRequest::default() };
        let stage = async || {
            Ok::<_, Box<dyn Error>>(self.client.upgrade_status().await?.order.map(|order| order.stage))
        };
        if major && stage().await? != Some(UpgradeStage::Rehearsed) {
            self.client.upgrade(&request(UpgradeAction::Rehearse)).await?;
            while stage().await? == Some(UpgradeStage::Rehearsing) {
                sleep(Duration::from_millis(100)).await;
            }
        }
        // Its pause is announced.
        self.world.lock().last_copies.is_excused |= major;
        Ok(self.client.upgrade(&request(UpgradeAction::Start)).await.map(drop)?)
    }

    /// Succeeds when no operation is left, and the machines show the result of each.
    async fn confirm_operations(&self) -> Attempt {
        if let Some(operation) = self.client.status().await?.operations.first() {
            return Err(operation.to_string().into());
        }
        let any = |so: &dyn Fn(&Machine) -> bool| self.world.lock().members().any(so);
        let last_password = |db: &Database| {
            db.log
                .iter()
                .rev()
                .find_map(|e| if let EntryKind::Password(new) = e.kind { Some(new) } else { None })
        };
        if any(&|m| m.equipment.has_volume_failed || last_password(&m.db) != self.password) {
            return Err("a volume is not replaced, or a copy has another password".into());
        }
        // A major upgrade needs the same trine on all nodes.
        let needs_restarts = any(&|m| m.equipment.running != m.equipment.installed);
        if needs_restarts || (self.wants_major_upgrade && !any(&|m| m.db.is_upgraded())) {
            self.upgrade(!needs_restarts).await?;
            return Err("the upgrade is ordered again".into());
        }
        Ok(())
    }

    async fn make(&mut self, alteration: Alteration) -> Attempt {
        let parameter = |name: &str| format!("engine.parameters.{name}");
        let (key, value) = match alteration {
            Alteration::Reload(value) => (parameter(RELOADED), value),
            Alteration::Restart(value) => (parameter(AT_START), value),
            Alteration::Fatal => return self.set([(parameter(AT_START), FATAL.to_owned())].into()).await,
            Alteration::Lease(ms) => (LEASE.to_owned(), ms),
            Alteration::Acks(acks) => ("sync.acks".to_owned(), acks),
            Alteration::Add(i) => return self.add(i).await,
            Alteration::Remove(i) => return self.remove(i).await,
        };
        self.wanted.insert(key.clone(), value.to_string());
        self.set([(key, value.to_string())].into()).await
    }

    async fn set(&mut self, set: BTreeMap<String, String>) -> Attempt {
        let plan =
            self.client.change_settings(&SettingsRequest { set, ..SettingsRequest::default() }).await?;
        self.revisions.push(plan.revision);
        Ok(())
    }

    async fn members(&self, change: MemberChange) -> Attempt<MembersAnswer> {
        Ok(self.client.change_members(&MembersRequest { change, dry_run: false }).await?)
    }

    async fn add(&self, i: usize) -> Attempt {
        let node = name(i).ok_or("no such machine")?;
        let (zone, address) = (node.to_string(), address(i).to_string());
        self.members(MemberChange::Add { node: node.clone(), zone, address, priority: None, voter: None })
            .await?;
        sleep(Duration::from_millis(300)).await;
        let invitation = self.members(MemberChange::Invite { node }).await?.specification;
        let mut world = self.world.lock();
        let machine = world.machine(i);
        (machine.is_member, machine.invitation) = (true, invitation);
        Ok(())
    }

    /// The machine goes on running.
    async fn remove(&self, i: usize) -> Attempt {
        let node = name(i).ok_or("no such machine")?;
        let answer = self.members(MemberChange::Remove { nodes: vec![node.clone()] }).await;
        // An earlier attempt may have been accepted without an answer.
        if answer
            .as_ref()
            .is_err_and(|error| !error.to_string().contains(&format!("there is no node {node}")))
        {
            return answer.map(drop);
        }
        self.world.lock().machine(i).is_member = false;
        Ok(())
    }

    /// Succeeds when the cluster says that it is done, and the databases are as wanted.
    async fn confirm(&mut self) -> Attempt {
        if let Some(step) = self.client.rollout(0).await?.step {
            return Err(step.into());
        }
        self.confirm_operations().await?;
        // A rollback also undoes the good values that have not settled.
        let history = self.client.specification().await?.history;
        let first = self.revisions.first().copied().unwrap_or(u64::MAX);
        if history.iter().any(|entry| entry.revision > first && entry.actor.is_none())
            && !self.wanted.is_empty()
        {
            self.set(self.wanted.clone()).await?;
            self.revisions.drain(..self.revisions.len() - 1);
            return Err("the values are set again after a rollback".into());
        }
        let status = self.client.status().await?;
        let lease = status.settings.map(|settings| settings.lease_ms.to_string());
        if self.wanted.get(LEASE).is_some_and(|wanted| Some(wanted) != lease.as_ref()) {
            return Err(format!("the lease is {lease:?}").into());
        }
        let world = self.world.lock();
        let count = world.members().count();
        if (status.nodes.len(), status.sync.standbys.len() + 1) != (count, count) {
            return Err(
                format!("{} nodes with {:?}, instead of {count}", status.nodes.len(), status.sync).into()
            );
        }
        for (machine, name) in world.members().flat_map(|machine| [(machine, RELOADED), (machine, AT_START)])
        {
            let found = machine.db.parameters.value(name);
            if found != self.wanted.get(&format!("engine.parameters.{name}")) {
                return Err(format!("{name} is {found:?} on {}", machine.name).into());
            }
        }
        Ok(())
    }
}
