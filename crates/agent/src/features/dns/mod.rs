//! The cluster's names in DNS: answers questions, and writes the names to another DNS server.
//!
//! Everything here runs on the threads of the API: strangers send these messages.

mod context;
mod updates;
mod view;

use std::sync::Arc;

use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use trine_config::{Config, DnsConfig, DnsUpdateConfig, EngineKind, read_secret_file};
use trine_dns::{DnsServer, DnsSockets, DnsUpdater, DnsZone, DnsZoneSettings, UpdateKey};
use trine_platform::{Clock, Network, RelayThreads, Resolver};

use crate::errors::AgentError;
use crate::ports::Port;
use updates::run_updates_on;
use view::NodeNames;

pub(crate) use context::Context;

/// What `[dns]` asks for: ports that are open, and a key that can be used.
pub(crate) struct Dns {
    zone: DnsZone,
    sockets: Option<Port<DnsSockets>>,
    updater: Option<DnsUpdater>,
    resolver: Resolver,
}

/// Reads the key that signs the updates.
pub(crate) fn read_key(update: &DnsUpdateConfig) -> Result<UpdateKey, AgentError> {
    let path = &update.key_file;
    UpdateKey::parse(&read_secret_file(path)?, &update.key_name)
        .map_err(|source| AgentError::DnsKey { path: path.clone(), source })
}

impl Dns {
    /// Opens the ports, to serve them on `threads`, and reads the key. `None`: the cluster has no names in
    /// DNS.
    pub(crate) async fn open(
        config: &Config,
        network: &Arc<dyn Network>,
        clock: &Arc<dyn Clock>,
        threads: &RelayThreads,
    ) -> Result<Option<Self>, AgentError> {
        let Some(dns) = &config.dns else { return Ok(None) };
        let zone = DnsZone::new(settings(config, dns))?;
        let updater = match &dns.update {
            None => None,
            Some(update) => {
                let key = read_key(update)?;
                Some(DnsUpdater::new(
                    zone.clone(),
                    update.server.clone(),
                    key,
                    network.clone(),
                    clock.clone(),
                ))
            }
        };
        let sockets = match dns.port {
            0 => None,
            port => {
                let address = config.listen_address(port);
                let opened = Port::open(|| DnsSockets::open(address, &**network), threads.reserve()).await;
                Some(opened.map_err(|source| AgentError::ListenDns { address, source })?)
            }
        };
        Ok(Some(Self { zone, sockets, updater, resolver: Resolver::new(network.clone()) }))
    }

    /// Starts the tasks. They run until `closing` is cancelled.
    pub(crate) fn start(
        self,
        node: &Arc<Context>,
        threads: &RelayThreads,
        closing: &CancellationToken,
        tasks: &mut JoinSet<&'static str>,
    ) {
        if let Some(port) = self.sockets {
            let names = NodeNames { node: node.clone(), resolver: self.resolver.clone() };
            let server = DnsServer::new(self.zone, Arc::new(names));
            port.serve("dns", tasks, |sockets| server.run(sockets, threads.clone(), closing.clone()));
        }
        if let Some(updater) = self.updater {
            let names = NodeNames { node: node.clone(), resolver: self.resolver };
            let updates =
                run_updates_on(threads.clone(), Arc::new(names), Arc::new(updater), closing.clone());
            tasks.spawn(async move {
                updates.await;
                "dns-updates"
            });
        }
    }
}

fn settings(config: &Config, dns: &DnsConfig) -> DnsZoneSettings {
    let service = match config.engine.kind {
        EngineKind::Postgres => Some("postgresql"),
        EngineKind::MariaDb | EngineKind::MySql => Some("mysql"),
        EngineKind::Volume => None,
    };
    DnsZoneSettings {
        zone: dns.zone.clone(),
        cluster: config.cluster.clone(),
        cluster_id: config.incarnation_id(),
        ttl: dns.ttl,
        service: service.map(|service| (service, config.ports.writer)),
    }
}
