//! `trine init --follow`: looks at the source, and gives the new nodes what they need to follow it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use trine_agent::{SOURCE_FILE, fit_specification, hand_down};
use trine_config::{Config, READER_CONSISTENCY, STORE_KEY_FILE, Secrets};
use trine_move::{MovePlan, Server};
use trine_protocol::{MoveOrders, NodeSpecification, Record, Site, SiteSource, Values};
use trine_store::{SiteAccess, Store, StoreUrl, StoredClaim};

use crate::args::SourceArgs;
use crate::create::{ClusterPlan, create_file, create_folder, io_failure};
use crate::daemon::kept_rules;
use crate::failure::{CliResult, Failure};
use crate::{backup, settings};

/// The primary writes its first claim just after `trine follow --allow`.
const CLAIM_POLLS: (u32, Duration) = (15, Duration::from_millis(200));

/// What a new cluster follows.
pub(crate) struct Source {
    pub(crate) engine: String,
    /// Each `KEY=VALUE`. The person's own settings override them.
    pub(crate) settings: Vec<String>,
    /// The first values of the specification.
    values: Values,
    /// What the cluster will do, for people.
    pub(crate) effect: String,
    place: Place,
}

/// What the nodes need to know of their source. `trine node create-secrets` stores it.
#[derive(serde::Serialize, serde::Deserialize)]
pub(crate) struct StoredSource {
    pub(crate) engine: String,
    pub(crate) settings: Vec<String>,
    first: NodeSpecification,
}

impl StoredSource {
    /// The first specification, without the values that do not suit this node.
    pub(crate) fn specification(mut self, config: &Config) -> NodeSpecification {
        for (key, why) in fit_specification(config, &mut self.first).1 {
            crate::print::note(format!("! drops        {key}: {why}"));
        }
        self.first
    }
}

pub(crate) fn check_engine(of_source: &str, wanted: &str) -> CliResult {
    if trine_config::engine_name(wanted) == of_source {
        return Ok(());
    }
    Err(Failure::wrong_use(format!("the source's engine is {of_source}, not {wanted}")))
}

enum Place {
    Store {
        series: String,
        key_file: PathBuf,
        access: SiteAccess,
    },
    /// The URL has the password.
    Server(SiteSource, String, MoveOrders),
}

impl Source {
    /// Changes nothing. `None`: the cluster follows nothing.
    pub(crate) async fn examine(
        args: &SourceArgs,
        config: Option<&Path>,
        set: &[String],
    ) -> CliResult<Option<Self>> {
        let Some(url) = args.follow.as_deref().map(str::trim) else { return Ok(None) };
        let is_server = url
            .split_once("://")
            .is_some_and(|(scheme, _)| ["postgres", "postgresql", "mysql", "mariadb"].contains(&scheme));
        let own = settings::overrides(config, set)?;
        if is_server {
            Self::of_server(args, &own, url).await.map(Some)
        } else {
            Self::of_store(args, &own, set, url).await.map(Some)
        }
    }

    async fn of_store(
        args: &SourceArgs,
        own: &toml::Table,
        own_set: &[String],
        text: &str,
    ) -> CliResult<Self> {
        let key_file = args.key_file.clone().ok_or_else(|| {
            Failure::wrong_use("a store needs --key-file")
                .hint("the URL of a server begins with postgresql:// or mysql://")
        })?;
        let url = text.parse::<StoreUrl>().map_err(|e| Failure::wrong_use(format!("--follow: {e}")))?;
        let all = backup::open_all(&url, &key_file, args.source_cluster.as_deref()).await?;
        let (store, newest) = shared_series(all).await?;
        let old = store.descriptor();
        if !newest.claim.is_in(&url.storage_names(&old.series)) {
            crate::print::note(
                "! this is a copy of the store, so the new site can be promoted only by force",
            );
        }
        let describes_database = own.contains_key("database") || own.contains_key("preset");
        let mut set = if describes_database { Vec::new() } else { backup::with_preset(old, &[])? };
        let (mut kept, mut values) = backup::with_original((&store, u64::MAX), own_set, None).await?;
        // Strong reads need a primary. They are the default after a promotion.
        kept.retain(|setting| !(setting.starts_with(READER_CONSISTENCY) && setting.contains("strong")));
        values.0.retain(|key, value| key != READER_CONSISTENCY || !value.contains("strong"));
        set.extend(kept.into_iter().filter(|setting| !own_set.contains(setting)));
        set.push(format!("store.url={}", toml::Value::from(text)));
        if old.counts_transactions() {
            set.push(format!("engine.server_id_offset={}", rand::random::<u32>() >> 1));
        }
        Ok(Self {
            engine: old.engine.clone(),
            settings: set,
            values: values.0,
            effect: format!("It follows {} through the store, and has its passwords.", newest.claim.cluster),
            place: Place::Store { series: old.series.clone(), key_file, access: newest.access },
        })
    }

    async fn of_server(args: &SourceArgs, own: &toml::Table, url: &str) -> CliResult<Self> {
        let bin_dir = own.get("engine").and_then(|engine| engine.get("bin_dir")?.as_str()).map(Path::new);
        let url = Server::complete_url(url);
        let (server, mut orders) = (Server::at(&url, bin_dir).await?, MoveOrders::default());
        let chosen = own.get("engine").and_then(|engine| engine.get("parameters")?.as_table());
        orders.own_settings =
            chosen.into_iter().flatten().map(|(name, _)| name.to_lowercase().replace('-', "_")).collect();
        orders.excluded_databases.clone_from(&args.exclude_database);
        let allows_unknown =
            own.get("engine").and_then(|engine| engine.get("allow_unknown_version")?.as_bool());
        let MovePlan { engine, source, way, settings, mut obstacles, .. } =
            MovePlan::of(&server, &orders, args.logical, allows_unknown == Some(true)).await?;
        let mut settings: Vec<String> = settings
            .into_iter()
            .map(|(name, value)| format!("engine.parameters.{name}={}", toml::Value::from(value)))
            .collect();
        if own.get("engine").is_none_or(|engine| engine.get("hba").is_none()) {
            match server.access_rules(true).await? {
                Ok(lines) => settings.extend(kept_rules(lines).map(|lines| format!("engine.hba={lines}"))),
                Err(why) => obstacles.push(why),
            }
        }
        if !obstacles.is_empty() {
            let lines: String =
                obstacles.iter().flat_map(|why| why.lines()).flat_map(|line| ["\n  ", line]).collect();
            return Err(Failure::not_safe(format!("the server can't be followed by {way}:{lines}"))
                .hint("nothing was changed"));
        }
        let effect = format!("It follows the server by {way}. `trine examine` lists what will differ.");
        Ok(Self {
            engine: engine.to_owned(),
            settings,
            values: Values::new(),
            effect,
            place: Place::Server(source, url, orders),
        })
    }

    /// Gives a second site the passwords of the first, and returns the keys of their store.
    pub(crate) fn share_secrets(&self, secrets: &mut Secrets) -> CliResult<Option<String>> {
        let Place::Store { key_file, access, .. } = &self.place else { return Ok(None) };
        secrets.superuser_password.clone_from(&access.superuser);
        secrets.app_password.clone_from(&access.app);
        trine_config::typed::read_text(key_file).map(Some).map_err(|e| io_failure("read", key_file, &e))
    }

    /// That of a server, with its password.
    pub(crate) fn url(&self) -> Option<&str> {
        if let Place::Server(_, url, _) = &self.place { Some(url) } else { None }
    }

    /// With what the nodes of the cluster `id` begin.
    pub(crate) fn origin(&self, id: String) -> StoredSource {
        let site = match &self.place {
            Place::Store { series, .. } => Site::following(id, SiteSource::Store, Some(series.clone())),
            Place::Server(source, _, orders) => {
                let mut site = Site::following(id, *source, None);
                site.orders.clone_from(orders);
                site
            }
        };
        let (key, record) = site.entry();
        let first = NodeSpecification {
            values: self.values.clone(),
            records: [(key, record.unwrap_or_default())].into(),
            ..Default::default()
        };
        StoredSource { engine: self.engine.clone(), settings: self.settings.clone(), first }
    }

    /// Writes the files of the cluster. Returns what it will do.
    pub(crate) fn write(self, plan: &mut ClusterPlan, out: &Path) -> CliResult<String> {
        if plan.seed_config()?.0.chosen_strong_reads() == Some(true) {
            return Err(Failure::wrong_use(
                "a cluster that follows can't know what its source has acknowledged",
            )
            .hint("set endpoint.reader_consistency after `trine promote`"));
        }
        if let Some(key) = self.share_secrets(&mut plan.secrets)? {
            create_folder(&out.join("ca"), 0o700)?;
            create_file(&out.join("ca").join(STORE_KEY_FILE), &key, 0o600)?;
        }
        plan.write(out)?;
        let first = self.origin(plan.cluster_id.clone()).specification(plan.seed_config()?.0);
        for folder in plan.configs().map(|config| out.join(config.node.as_str())) {
            hand_down(&folder, &first)?;
            self.url()
                .map_or(Ok(()), |url| create_file(&folder.join(SOURCE_FILE), &format!("{url}\n"), 0o600))?;
        }
        Ok(self.effect)
    }
}

/// The newest series that may be followed, with its newest claim.
async fn shared_series(all: Vec<Store>) -> CliResult<(Store, StoredClaim)> {
    for _ in 0..CLAIM_POLLS.0 {
        let mut shared = Vec::new();
        for store in &all {
            let Some(newest) = store.newest_site_claim(None).await?.filter(StoredClaim::has_sites) else {
                continue;
            };
            // A site that has departed writes no more log here.
            let mut later = store
                .all_series()
                .await?
                .into_iter()
                .filter(|other| other.created_ms > store.descriptor().created_ms);
            if !later.any(|other| newest.claim.is_of(&other.series)) {
                shared.push((store.clone(), newest));
            }
        }
        let id_of = |store: &Store| store.descriptor().series.split('.').next().map(str::to_owned);
        match shared.pop() {
            Some(last) if shared.iter().all(|(other, _)| id_of(other) == id_of(&last.0)) => return Ok(last),
            Some(_) => {
                return Err(Failure::wrong_use("several clusters in this store may be followed")
                    .hint("choose one with --source"));
            }
            None => tokio::time::sleep(CLAIM_POLLS.1).await,
        }
    }
    Err(Failure::not_safe("the cluster in this store allows no second site")
        .hint("run `trine follow --allow` there first"))
}
