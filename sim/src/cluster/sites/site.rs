//! One of the two sites of a run.

use std::error::Error;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use trine_config::SPECIFICATION_FILE;
use trine_engine_core::CopyState;
use trine_platform::Disk as _;
use trine_protocol::{NodeSpecification, Record, Site, SiteSource, SiteStage};

use super::person::Person;
use crate::cluster::checks;
use crate::cluster::entry::Entry;
use crate::cluster::node::Folders;
use crate::cluster::plan::{Fault, Step};
use crate::cluster::simulation::Simulation;
use crate::cluster::site_plan::SiteEvent;
use crate::cluster::storage::SimBucket;
use crate::cluster::world::Machine;

/// Sites share no network, so each is a simulation of its own.
pub(super) struct SimSite<'a> {
    pub(super) cluster: Simulation<'a>,
    pub(super) folders: Folders,
    pub(super) person: Arc<Person>,
    commands: UnboundedSender<(SiteEvent, Duration)>,
}

impl<'a> SimSite<'a> {
    pub(super) fn new(mut cluster: Simulation<'a>, folders: Folders, bucket: SimBucket) -> Self {
        cluster.world.lock().next_id = (bucket.site as u64) << 32;
        cluster.world.lock().storage = Some(bucket);
        let (person, (commands, given)) =
            (Person::new(cluster.world.clone(), &folders.ca()), unbounded_channel());
        let host = IpAddr::V4(Ipv4Addr::new(10, 0, 1, 2));
        cluster.sim.client(host, person.clone().run(given));
        cluster.hosts.push(host);
        Self { cluster, folders, person, commands }
    }

    /// Does what `trine init --follow` does.
    pub(super) fn let_follow(&self, own: &str, series: &str) -> Result<(), Box<dyn Error>> {
        let (key, record) =
            Site::following(own.to_owned(), SiteSource::Store, Some(series.to_owned())).entry();
        let first =
            NodeSpecification { records: [(key, record.unwrap_or_default())].into(), ..Default::default() };
        for machine in &self.cluster.world.lock().machines {
            machine.disk.write(SPECIFICATION_FILE, &serde_json::to_vec(&first)?)?;
        }
        Ok(())
    }

    /// The newest record that a machine with power has.
    pub(super) fn record(&self) -> Option<Site> {
        let read = |m: &Machine| {
            serde_json::from_slice::<NodeSpecification>(&m.disk.read(SPECIFICATION_FILE).ok()??).ok()
        };
        let newest = self
            .cluster
            .world
            .lock()
            .machines
            .iter()
            .filter(|m| m.on)
            .filter_map(read)
            .max_by_key(|own| own.version)?;
        serde_json::from_str(newest.records.get(Site::KEY)?).ok()
    }

    /// Whether the site neither leads nor is about to.
    pub(super) fn yields(&self) -> bool {
        self.record().is_none_or(|site| matches!(site.stage, SiteStage::Following | SiteStage::Replaced))
    }

    pub(super) fn command(&self, command: SiteEvent, patience_ms: u64) {
        self.person.commands.fetch_add(1, Relaxed);
        let _ = self.commands.send((command, Duration::from_millis(patience_ms)));
    }

    pub(super) fn is_idle(&self) -> bool {
        self.person.commands.load(Relaxed) == 0
    }

    pub(super) fn begin(&mut self, fault: Fault, lasts: u64) {
        self.cluster.begin_fault(Step { at: 0, lasts, fault });
    }

    /// Whether a database has passed its open barrier, and can acknowledge commits now.
    pub(super) fn writes(&self) -> bool {
        let is_open = |m: &Machine| m.db.is_primary() && m.db.released > m.db.base && !m.frozen;
        self.cluster.world.lock().machines.iter().any(is_open)
    }

    pub(super) fn is_healthy(&self) -> bool {
        self.writes() && checks::is_healthy(&self.cluster.world.lock())
    }

    pub(super) fn primary_log(&self) -> Vec<Entry> {
        checks::primary(&self.cluster.world.lock()).map(|db| db.log.clone()).unwrap_or_default()
    }

    /// The durable log of each complete copy on a machine with power.
    pub(super) fn copies(&self) -> Vec<Vec<Entry>> {
        let world = self.cluster.world.lock();
        let sound = world.machines.iter().filter(|m| m.on && m.db.copy == CopyState::Complete);
        sound.map(|m| m.db.log.iter().take(m.db.flushed).copied().collect()).collect()
    }
}
