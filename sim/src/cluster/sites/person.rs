//! The person who gives the commands at one site.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{sleep, timeout};
use trine_api::{BackupRequest, Client, Request, SiteAction, SiteRequest};
use trine_config::{STORE_KEY_FILE, load_store_keys};
use trine_platform::Blocking;
use trine_protocol::{Position, SiteClaim};
use trine_store::{Catalog, RestoreTarget, Store};

use crate::cluster::administrator::Administrator;
use crate::cluster::machine::network::SimNetwork;
use crate::cluster::node::{TOKEN, address};
use crate::cluster::site_plan::SiteEvent;
use crate::cluster::storage::SimBucket;
use crate::cluster::world::Shared;

#[derive(Debug)]
pub(super) struct Person {
    world: Shared,
    ca: PathBuf,
    /// The number of commands that were given and have not ended.
    pub(super) commands: AtomicUsize,
    /// Whether the site has accepted the last command that has ended.
    pub(super) has_succeeded: AtomicBool,
    /// After a replacement: how far the restore reaches.
    pub(super) restored: OnceLock<Position>,
}

impl Person {
    pub(super) fn new(world: Shared, ca: &Path) -> Arc<Self> {
        Arc::new(Self {
            world,
            ca: ca.to_owned(),
            commands: 0.into(),
            has_succeeded: false.into(),
            restored: OnceLock::new(),
        })
    }

    /// Repeats each command until it is accepted, for at most its time.
    pub(super) async fn run(
        self: Arc<Self>,
        mut commands: UnboundedReceiver<(SiteEvent, Duration)>,
    ) -> turmoil::Result {
        while let Some((command, patience)) = commands.recv().await {
            let this = self.clone();
            tokio::task::spawn_local(async move {
                this.has_succeeded.store(timeout(patience, this.repeat(command)).await.is_ok(), Relaxed);
                this.commands.fetch_sub(1, Relaxed);
            });
        }
        Ok(())
    }

    async fn repeat(&self, command: SiteEvent) {
        loop {
            let answer = self.ask(command).await.map_err(|error| error.to_string());
            self.world.lock().trace(format!("the person asks for {command:?}: {answer:?}"));
            if answer.is_ok() {
                return;
            }
            sleep(Duration::from_millis(300)).await;
        }
    }

    /// Leaves the claim of a restore. Succeeds once the cluster has said where its log ends.
    async fn replace(&self) -> Result<String, Box<dyn Error>> {
        // The restore has its own way to the store.
        let bucket = SimBucket { site: 1, ..self.world.lock().storage.clone().ok_or("no store")? };
        let keys = load_store_keys(&self.ca.parent().ok_or("no folder")?.with_file_name(STORE_KEY_FILE))?;
        let inline = Blocking::Inline(Arc::new(|| Box::pin(sleep(Duration::from_millis(1)))));
        let store = Store::open(Arc::new(bucket), "a", keys).await?.with_blocking(inline);
        store.claim_cluster(|newest| SiteClaim::of_restore(newest, "restore", "new")).await?;
        let end = store.answer_to_restore().await?.and_then(|answer| answer.end).ok_or("no end yet")?;
        let catalog = Catalog::read_for(&store, &RestoreTarget::Latest, |_| true).await?;
        let _ = self.restored.set(catalog.plan(&RestoreTarget::Latest).await?.point.position);
        Ok(format!("the log ends at {end}"))
    }

    async fn ask(&self, command: SiteEvent) -> Result<String, Box<dyn Error>> {
        if command == SiteEvent::Replace {
            return self.replace().await;
        }
        let node = {
            let mut world = self.world.lock();
            let first = usize::try_from(world.between(0, 2))?;
            (first..first + 3).map(|i| i % 3).find(|i| world.machine(*i).agent_up).ok_or("no agent runs")?
        };
        let url = format!("https://{}:{}", address(node), trine_config::Ports::default().api);
        let client = Client::new(&[url], Some(TOKEN.to_owned()), Some(&self.ca))?
            .with_network(Arc::new(SimNetwork::default()));
        let mut request = SiteRequest::from(match command {
            SiteEvent::Chore(chore) => {
                return Administrator::new(client, self.world.clone())
                    .do_chore(chore)
                    .await
                    .map(|()| String::new());
            }
            SiteEvent::Revive => {
                let failover = Request::AcceptDataLoss {
                    node: None,
                    confirm: true,
                    read_positions: true,
                    from_store: false,
                };
                return Ok(client.request(&failover).await?.message);
            }
            SiteEvent::Backup => {
                return Ok(client.start_backup(&BackupRequest::default()).await.map(|_| String::new())?);
            }
            SiteEvent::Allow => SiteAction::Allow,
            SiteEvent::Demote => SiteAction::Demote,
            SiteEvent::Follow => SiteAction::Follow,
            _ => SiteAction::Promote,
        });
        request.accept_data_loss = matches!(command, SiteEvent::Force | SiteEvent::ForceWithoutStore);
        request.ignore_store = command == SiteEvent::ForceWithoutStore;
        Ok(client.change_site(&request).await?.effect)
    }
}
