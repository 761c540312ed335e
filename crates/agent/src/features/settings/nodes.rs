//! What each node says about settings. Files, programs and memory may differ from node to node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{TcpListener, UdpSocket};
use std::time::Duration;

use futures::future::join_all;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::timeout;
use trine_config::{Config, MACHINE_PERCENT, PARAMETERS, Setting};
use trine_engine_core::{DatabaseSettings, EngineError, ServerParameters};
use trine_platform::Blocking;
use trine_protocol::{NodeName, PendingRestart, RolloutReport, Values};
use trine_transport::Peers;

use super::wanted::with_values;

pub(super) const PERCENT: Setting<u64> = Setting::number(MACHINE_PERCENT);

/// The calls, and how long they may take.
pub(super) const JUDGE: (&str, Duration) = ("settings/judge", Duration::from_secs(12));
pub(super) const REPORT: (&str, Duration) = ("settings/report", Duration::from_secs(4));

/// What new values would mean for a node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SettingsVerdict {
    pub(super) rejected: Option<String>,
    /// Why the database could not be asked.
    pub(super) untried: Option<String>,
    /// The keys for which the node restarts.
    pub(super) restarts_for: BTreeSet<String>,
    /// Those of them for which a standby restarts only after the switchover.
    pub(super) primary_first: BTreeSet<String>,
    /// The values that the database has now for the parameters that change.
    pub(super) present: Values,
    /// The parameters that the database itself overrides, also after the change.
    pub(super) hidden: Vec<String>,
    /// The installed version of the database, if the restart would convert the data to it.
    pub(super) new_series: Option<String>,
}

/// The values that a node has.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeSettings {
    pub(super) values: Values,
    pub(super) specified: Values,
    /// What has changed in the file since the agent has read it.
    pub(super) edited: BTreeMap<String, Option<String>>,
    /// What was set in the database itself.
    pub(super) altered: Values,
    /// The defaults that are derived from the node's machine.
    pub(super) fitted: Values,
    pub(super) restart: Option<PendingRestart>,
}

/// The answers of those members that give one in time. `own` is this node's.
pub(super) async fn ask_all<T: DeserializeOwned + Send>(
    peers: &Peers,
    me: &NodeName,
    others: &[NodeName],
    (method, limit): (&str, Duration),
    body: &(impl Serialize + Sync),
    own: impl Future<Output = T>,
) -> BTreeMap<NodeName, T> {
    let calls: Vec<_> = others.iter().map(|name| peers.call(name, method, body, limit)).collect();
    let (own, theirs) = tokio::join!(timeout(limit, own), join_all(calls));
    let answers = others.iter().zip(theirs.into_iter().map(Result::ok)).chain([(me, own.ok())]);
    answers.filter_map(|(name, answer)| Some((name.clone(), answer?))).collect()
}

/// Tries all values of a specification, and changes nothing.
pub(super) async fn try_values(
    config: &Config,
    engine: Option<&dyn ServerParameters>,
    values: Values,
) -> SettingsVerdict {
    let mut verdict = SettingsVerdict::default();
    let new = match with_values(config, values).and_then(|new| check_dns_port(config, &new).map(|()| new)) {
        Ok(new) => new,
        Err(why) => return SettingsVerdict { rejected: Some(why), ..verdict },
    };
    let needs_certificate = |rule: &String| rule.contains("clientcert=") && !config.engine.hba.contains(rule);
    if matches!(new.client_tls_files(), [.., None]) && new.engine.hba.iter().any(needs_certificate) {
        let why = "engine.hba: clientcert would refuse each client: first set endpoint.client_ca_file in \
            trine.toml";
        return SettingsVerdict { rejected: Some(why.to_owned()), ..verdict };
    }
    verdict.restarts_for.extend(config.keys_needing_agent_restart(&new));
    if config.fitted_parameters() != new.fitted_parameters() {
        let (old, new) = (config.values(), new.values());
        let changed =
            [MACHINE_PERCENT, "engine.statistics"].into_iter().filter(|key| old.get(*key) != new.get(*key));
        verdict.restarts_for.extend(changed.map(str::to_owned));
    }
    let Some(engine) = engine else { return verdict };
    let (parameters, hba) = (new.engine.parameters, new.engine.hba);
    let altered = tokio::time::timeout(Duration::from_secs(1), engine.altered_settings()).await;
    for (name, value) in altered.ok().and_then(Result::ok).unwrap_or_default() {
        let wanted = parameters.get(&name);
        if wanted.is_some_and(|wanted| *wanted != value) && wanted == config.engine.parameters.get(&name) {
            verdict.hidden.push(name);
        }
    }
    if (&parameters, &hba) != (&config.engine.parameters, &config.engine.hba) {
        match engine.judge_settings(&DatabaseSettings { parameters, hba, disposable: Vec::new() }).await {
            Ok(forecast) => {
                let key = |name: &String| format!("{PARAMETERS}{name}");
                verdict.restarts_for.extend(forecast.restarts.iter().map(key));
                verdict.primary_first = forecast.primary_first.iter().map(key).collect();
                verdict.present =
                    forecast.present.iter().map(|(name, v)| (key(name), format!("{v:?}"))).collect();
            }
            Err(error @ EngineError::Config { .. }) => verdict.rejected = Some(error.chain()),
            Err(error) => verdict.untried = Some(error.chain()),
        }
    }
    verdict
}

/// An agent that can't open a port does not start, and would not hear of the rollback.
fn check_dns_port(old: &Config, new: &Config) -> Result<(), String> {
    let Some(dns) = new.dns.as_ref().filter(|_| old.dns.is_none()) else { return Ok(()) };
    let at = new.listen_address(dns.port);
    let opened = UdpSocket::bind(at).and_then(|_| TcpListener::bind(at));
    opened.map(drop).map_err(|e| format!("dns.zone needs {at}: {e}; set another dns.port in trine.toml"))
}

pub(crate) async fn own_settings(
    config: &Config,
    blocking: Blocking,
    engine: Option<&dyn ServerParameters>,
    rollout: &watch::Sender<RolloutReport>,
) -> NodeSettings {
    let (path, then) = (config.file.clone(), config.file_values());
    let now = blocking.run(move || Config::load(&path).ok()).await;
    let now = now.as_ref().unwrap_or(config).file_values();
    let altered = match engine {
        Some(engine) => timeout(REPORT.1 / 2, engine.altered_settings()).await.ok().and_then(Result::ok),
        None => None,
    };
    let edited = now.keys().chain(then.keys()).filter(|key| now.get(*key) != then.get(*key));
    let as_key = |(name, value): (String, String)| (format!("{PARAMETERS}{name}"), format!("{value:?}"));
    NodeSettings {
        values: config.values(),
        specified: config.specified().clone(),
        edited: edited.map(|key| (key.clone(), now.get(key).cloned())).collect(),
        altered: altered.into_iter().flatten().map(as_key).collect(),
        fitted: config.fitted().into_iter().map(|fitted| (fitted.key, fitted.value)).collect(),
        restart: rollout.borrow().restart.clone(),
    }
}
