//! `trine init --follow`: looks at the source, and gives the new nodes what they need to follow it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use trine_agent::{SOURCE_FILE, fit_specification, hand_down};
use trine_config::STORE_KEY_FILE;
use trine_move::{MovePlan, Server};
use trine_protocol::{MoveOrders, NodeSpecification, Record, Site, SiteSource, Values};
use trine_store::{SiteAccess, Store, StoreUrl, StoredClaim};

use crate::args::InitArgs;
use crate::create::{ClusterPlan, create_file, create_folder, io_failure};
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
    effect: String,
    place: Place,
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
    pub(crate) async fn examine(args: &InitArgs) -> CliResult<Option<Self>> {
        let Some(url) = args.source.follow.as_deref().map(str::trim) else { return Ok(None) };
        let is_server = url
            .split_once("://")
            .is_some_and(|(scheme, _)| ["postgres", "postgresql", "mysql", "mariadb"].contains(&scheme));
        let this =
            if is_server { Self::of_server(args, url).await? } else { Self::of_store(args, url).await? };
        // The default can't be told from a choice.
        if args.engine != "postgres" && trine_config::engine_name(&args.engine) != this.engine {
            return Err(Failure::wrong_use(format!(
                "the source's engine is {}, not {}",
                this.engine, args.engine
            )));
        }
        Ok(Some(this))
    }

    async fn of_store(args: &InitArgs, text: &str) -> CliResult<Self> {
        let key_file = args.source.key_file.clone().ok_or_else(|| {
            Failure::wrong_use("a store needs --key-file")
                .hint("the URL of a server begins with postgresql:// or mysql://")
        })?;
        let url = text.parse::<StoreUrl>().map_err(|e| Failure::wrong_use(format!("--follow: {e}")))?;
        let all = backup::open_all(&url, &key_file, args.source.source_cluster.as_deref()).await?;
        let (store, newest) = shared_series(all).await?;
        let old = store.descriptor();
        if !newest.claim.is_in(&url.storage_names(&old.series)) {
            crate::print::note(
                "! this is a copy of the store, so the new site can be promoted only by force",
            );
        }
        let own = settings::overrides(args.config.as_deref(), &args.set)?;
        let describes_database = own.contains_key("database") || own.contains_key("preset");
        let mut set = if describes_database { Vec::new() } else { backup::with_preset(old, &[])? };
        let (kept, values) = backup::with_original((&store, u64::MAX), &args.set, None).await?;
        set.extend(kept.into_iter().filter(|setting| !args.set.contains(setting)));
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

    async fn of_server(args: &InitArgs, url: &str) -> CliResult<Self> {
        let own = settings::overrides(args.config.as_deref(), &args.set)?;
        let bin_dir = own.get("engine").and_then(|engine| engine.get("bin_dir")?.as_str()).map(Path::new);
        let url = Server::complete_url(url);
        let (server, mut orders) = (Server::at(&url, bin_dir).await?, MoveOrders::default());
        let chosen = own.get("engine").and_then(|engine| engine.get("parameters")?.as_table());
        orders.own_settings =
            chosen.into_iter().flatten().map(|(name, _)| name.to_lowercase().replace('-', "_")).collect();
        orders.excluded_databases.clone_from(&args.source.exclude_database);
        let MovePlan { engine, source, way, settings, obstacles, .. } =
            MovePlan::of(&server, &orders, args.source.logical).await?;
        let settings = settings
            .into_iter()
            .map(|(name, value)| format!("engine.parameters.{name}={}", toml::Value::from(value)))
            .collect();
        if !obstacles.is_empty() {
            let lines: String =
                obstacles.iter().map(|why| format!("\n  {}", crate::print::inline(why))).collect();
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

    /// Writes the files of the cluster. Returns what it will do.
    pub(crate) fn write(self, plan: &mut ClusterPlan, out: &Path) -> CliResult<String> {
        let id = plan.cluster_id.clone();
        let site = match &self.place {
            Place::Store { series, key_file, access } => {
                plan.secrets.superuser_password.clone_from(&access.superuser);
                plan.secrets.app_password.clone_from(&access.app);
                let key =
                    trine_config::typed::read_text(key_file).map_err(|e| io_failure("read", key_file, &e))?;
                create_folder(&out.join("ca"), 0o700)?;
                create_file(&out.join("ca").join(STORE_KEY_FILE), &key, 0o600)?;
                Site::following(id, SiteSource::Store, Some(series.clone()))
            }
            Place::Server(source, _, orders) => {
                let mut site = Site::following(id, *source, None);
                site.orders.clone_from(orders);
                site
            }
        };
        plan.write(out)?;
        let (key, record) = site.entry();
        let mut first = NodeSpecification {
            values: self.values,
            records: [(key, record.unwrap_or_default())].into(),
            ..Default::default()
        };
        for (key, why) in fit_specification(plan.seed_config()?.0, &mut first).1 {
            crate::print::note(format!("! drops        {key}: {why}"));
        }
        for folder in plan.configs().map(|config| out.join(config.node.as_str())) {
            hand_down(&folder, &first)?;
            if let Place::Server(_, url, _) = &self.place {
                create_file(&folder.join(SOURCE_FILE), &format!("{url}\n"), 0o600)?;
            }
        }
        Ok(self.effect)
    }
}

/// The newest series that may be followed, with its newest claim.
async fn shared_series(all: Vec<Store>) -> CliResult<(Store, StoredClaim)> {
    for _ in 0..CLAIM_POLLS.0 {
        let mut shared = Vec::new();
        for store in &all {
            let Some(newest) = store.newest_site_claim(None).await? else { continue };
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
