//! `trine node create-secrets` and `trine node prepare`: the folder of a node that a platform starts.
//!
//! # Invariants
//! - The right to found the cluster is used up before the agent can start. So a cluster that has lost all
//!   its disks waits, and never begins again with an empty database.
//! - `trine.toml` comes last, and marks a complete folder. The agent may have rotated the secrets in such a
//!   folder, so they are copied only once.
//! - A complete folder never loses the settings with which it has run, until its database runs with newer
//!   ones.

use std::fs;
use std::path::Path;

use trine_agent::{PROVEN_CONFIG_FILE, REFUSAL_FILE, SOURCE_FILE};
use trine_config::{CONFIG_FILE, Config, SECRETS_FILE, SPECIFICATION_FILE, STORE_KEY_FILE, Secrets};
use trine_platform::if_found;
use trine_store::{Descriptor, Keyring};
use trine_transport::Authority;

use crate::args::{PrepareArgs, SecretsArgs};
use crate::create::{ClusterPlan, ClusterSpec, create_file, io_failure, rename_durably};
use crate::failure::{CliResult, Failure};
use crate::follow::{Source, StoredSource, check_engine};
use crate::{create, print, settings};

const ID_FILE: &str = "cluster-id";
const ORIGIN_FILE: &str = "source.json";
/// A platform may keep these up to date, for a node that comes after a rotation or a restore in place.
const OPTIONAL_FILES: [&str; 2] = ["secrets-history.json", "incarnation"];

fn read_if_any(path: &Path) -> CliResult<Option<String>> {
    if_found(trine_config::typed::read_text(path)).map_err(|e| io_failure("read", path, &e))
}

/// A crash leaves the old or the new text.
fn put(path: &Path, text: &str, mode: u32) -> CliResult {
    let fresh = path.with_extension("new");
    drop(fs::remove_file(&fresh));
    create_file(&fresh, text, mode)?;
    rename_durably(&fresh, path).map_err(|e| io_failure("write", path, &e))
}

/// Removes a file, so that no power cut brings it back.
fn remove(path: &Path) -> CliResult {
    let used = path.with_extension("used");
    rename_durably(path, &used)
        .and_then(|()| fs::remove_file(&used))
        .map_err(|e| io_failure("delete", path, &e))
}

fn read_password(path: &Path) -> CliResult<String> {
    let text = trine_config::typed::read_text(path).map_err(|e| io_failure("read", path, &e))?;
    let password = Some(text.trim_end_matches(['\r', '\n'])).filter(|password| Secrets::allows(password));
    password.map(str::to_owned).ok_or_else(|| {
        Failure::wrong_use(format!(
            "the password in {} needs at least 8 bytes, and no control characters",
            path.display()
        ))
    })
}

pub(crate) async fn create_secrets(args: &SecretsArgs) -> CliResult {
    let out = &args.out;
    if out.join(ID_FILE).exists() {
        print::line(format!("{} has the secrets of a cluster, and they stay", out.display()));
        return Ok(());
    }
    // Only an interrupted run leaves `seed` without the id.
    if let Some(entry) = create::list_entries(out)?.first().filter(|_| !out.join("seed").exists()) {
        return Err(create::already_contains(out, entry));
    }
    let (id, mut secrets, path) =
        (uuid::Uuid::new_v4().to_string(), create::new_secrets(), out.join(SECRETS_FILE));
    let password = args.password_file.as_deref().map(read_password).transpose()?;
    secrets.app_password = password.clone().unwrap_or(secrets.app_password);
    let source = Source::examine(&args.source, args.config.as_deref(), &args.set).await?;
    let keys = source.as_ref().map_or(Ok(None), |source| source.share_secrets(&mut secrets))?;
    if password.is_some_and(|given| given != secrets.app_password) {
        return Err(Failure::wrong_use(
            "a second site has the password of the first, and the given one differs",
        ));
    }
    let authority = Authority::create(&id).map_err(|e| Failure::with_cause("can't create the CA", &e))?;
    let (certificate, key) = authority.to_pem();
    create::create_folder(out, 0o700)?;
    put(&out.join("seed"), &id, 0o600)?;
    for name in [SECRETS_FILE, ORIGIN_FILE, SOURCE_FILE] {
        drop(fs::remove_file(out.join(name)));
    }
    if let Some(source) = &source {
        put(&out.join(ORIGIN_FILE), &serde_json::json!(source.origin(id.clone())).to_string(), 0o600)?;
        source.url().map_or(Ok(()), |url| put(&out.join(SOURCE_FILE), url, 0o600))?;
        print::line(&source.effect);
    }
    secrets.create(&path).map_err(|e| io_failure("write", &path, &e))?;
    for (name, text) in [
        ("ca.pem", certificate),
        ("ca.key", key),
        (STORE_KEY_FILE, keys.unwrap_or(Keyring::generate()?.to_file())),
        ("app-password", secrets.app_password),
        (ID_FILE, id),
    ] {
        put(&out.join(name), &text, 0o600)?;
    }
    print::line(format!(
        "Created the secrets in {}. Keep a copy of {STORE_KEY_FILE} elsewhere.",
        out.display()
    ));
    Ok(())
}

/// The node's configuration and its text, if its database accepts them.
async fn plan(
    args: &PrepareArgs,
    id: &str,
    dir: &Path,
    origin: Option<&StoredSource>,
) -> CliResult<(Config, String)> {
    origin.map_or(Ok(()), |origin| check_engine(&origin.engine, &args.engine))?;
    let mut overrides = settings::overrides(None, origin.map_or(&[], |origin| &origin.settings))?;
    settings::merge(&mut overrides, settings::overrides(args.config.as_deref(), &args.set)?);
    let wanted = ClusterSpec {
        cluster: &args.cluster,
        engine: &args.engine,
        nodes: &args.nodes,
        overrides: &overrides,
        file: args.config.as_deref(),
        is_local: false,
    };
    let plan = ClusterPlan::with_id(&wanted, id.to_owned(), |_| dir.to_owned())?;
    let (config, text) =
        plan.node(&args.name).ok_or_else(|| Failure::wrong_use(format!("no --node names {}", args.name)))?;
    if read_if_any(&dir.join(CONFIG_FILE))?.as_deref() != Some(text) {
        // The values of `trine set` must fit too.
        config.clone().with_stored_specification()?;
        crate::check::check_on_node(config).await?;
    }
    Ok((config.clone(), text.to_owned()))
}

/// Keeps the way back for the agent.
fn replace_settings(dir: &Path, text: &str) -> CliResult {
    let (path, proven) = (dir.join(CONFIG_FILE), dir.join(PROVEN_CONFIG_FILE));
    let old = read_if_any(&path)?;
    if old.as_deref() != Some(text) {
        old.filter(|_| !proven.exists()).map_or(Ok(()), |old| put(&proven, &old, 0o600))?;
        put(&path, text, 0o600)?;
    }
    drop(fs::remove_file(dir.join(REFUSAL_FILE)));
    Ok(())
}

pub(crate) async fn prepare(args: &PrepareArgs) -> CliResult {
    let dir = std::path::absolute(&args.dir).map_err(|e| io_failure("use", &args.dir, &e))?;
    let id = required(args, ID_FILE)?.trim().to_owned();
    let origin =
        read_if_any(&args.secrets.join(ORIGIN_FILE))?.map(|text| serde_json::from_str::<StoredSource>(&text));
    let origin =
        origin.transpose().map_err(|e| Failure::with_cause(format!("can't read {ORIGIN_FILE}"), &e))?;

    let present = Config::load(&dir.join(CONFIG_FILE)).ok();
    present.iter().for_each(trine_agent::make_room);
    let (config, text) = match (plan(args, &id, &dir, origin.as_ref()).await, &present) {
        (Ok((config, text)), _) => (config, Ok(text)),
        (Err(refusal), Some(present)) => (present.clone(), Err(refusal)),
        (Err(refusal), None) => return Err(refusal),
    };
    let config = &config;
    let is_complete = is_complete(args, &id, config)?;
    let has_id = |path: &Path| CliResult::Ok(read_if_any(path)?.is_some_and(|text| text.trim() == id));
    if !is_complete {
        create::create_folder(&dir, 0o755)?;
        if config.seed_marker().exists() && !has_id(&config.seed_marker())? {
            remove(&config.seed_marker())?;
        }
        fill(args, config)?;
        origin.map_or(Ok(()), |origin| trine_agent::hand_down(&dir, &origin.specification(config)))?;
    }
    if let Some(seed) = args.seed.as_ref().filter(|seed| seed.exists()) {
        if !has_id(seed)? {
            return Err(Failure::wrong_use(format!(
                "{} is not of the cluster {id}: delete it",
                seed.display()
            )));
        }
        if create::list_entries(&config.state_dir())?.iter().all(|name| name == SPECIFICATION_FILE) {
            // A copy of the seed may have been used before.
            let original = args.secrets.join("seed");
            if original.exists() && original.canonicalize().ok() != seed.canonicalize().ok() {
                check_no_backups(config).await?;
            }
            put(&config.seed_marker(), &id, 0o644)?;
        }
        remove(seed)?;
    }
    // A rotation only adds keys, so no key is ever dropped.
    let own = read_if_any(&dir.join(STORE_KEY_FILE))?.unwrap_or_default();
    let is_newer = |keys: &String| *keys != own && own.lines().all(|line| keys.contains(line.trim()));
    if let Some(keys) = read_if_any(&args.secrets.join(STORE_KEY_FILE))?.filter(is_newer) {
        put(&dir.join(STORE_KEY_FILE), &keys, 0o600)?;
    }
    match text.and_then(|text| replace_settings(&dir, &text)) {
        Err(refusal) if present.is_some() => {
            print::note(format!("warning: {} keeps its earlier settings: {}", config.node, refusal.message));
            // A full disk may take only the file's name, which is enough.
            drop(fs::write(dir.join(REFUSAL_FILE), refusal.message));
        }
        replaced => replaced?,
    }
    let state = match (config.seed_marker().exists(), is_complete) {
        (true, _) => "founds the cluster",
        (false, true) => "goes on with its directory",
        (false, false) => "is empty, and joins when a majority of the other nodes runs",
    };
    print::line(format!("{} {state}", config.node));
    Ok(())
}

/// An empty database must not write to the series of the one that it would replace.
async fn check_no_backups(config: &Config) -> CliResult {
    let Some(store) = &config.store else { return Ok(()) };
    if Descriptor::list(&*store.url.bucket()?)
        .await?
        .iter()
        .any(|old| config.incarnation_of(&old.series).is_some())
    {
        return Err(Failure::not_safe(format!(
            "{} has backups of this cluster, so it does not begin empty",
            store.url
        ))
        .hint("restore it, or make new secrets"));
    }
    Ok(())
}

fn required(args: &PrepareArgs, name: &str) -> CliResult<String> {
    read_if_any(&args.secrets.join(name))?.filter(|text| !text.trim().is_empty()).ok_or_else(|| {
        Failure::wrong_use(format!("{} lacks {name}", args.secrets.display()))
            .hint("put it back, or make the secrets of a new cluster with `trine node create-secrets`")
    })
}

/// Refuses the folder of another node.
fn is_complete(args: &PrepareArgs, id: &str, config: &Config) -> CliResult<bool> {
    let path = config.dir.join(CONFIG_FILE);
    let Some(text) = read_if_any(&path)? else { return Ok(false) };
    // The settings may be of another version.
    let old: toml::Table =
        text.parse().map_err(|e| Failure::with_cause(format!("can't read {}", path.display()), &e))?;
    let word =
        |value: Option<&toml::Value>| value.and_then(toml::Value::as_str).unwrap_or_default().to_owned();
    let kind = word(old.get("engine").and_then(|engine| engine.get("kind")));
    let found = format!("{} of {} ({kind})", word(old.get("node")), word(old.get("cluster_id")));
    let wanted = format!("{} of {id} ({})", args.name, config.engine.kind.as_str());
    if found != wanted {
        let message = format!("{} belongs to {found}, not to {wanted}", config.dir.display());
        return Err(Failure::not_safe(message).hint("check the volume and the secrets; nothing was changed"));
    }
    Ok(true)
}

fn fill(args: &PrepareArgs, config: &Config) -> CliResult {
    let (authority, tls) = (create::load_ca(&args.secrets)?, config.dir.join("tls"));
    put(&config.dir.join(SECRETS_FILE), &required(args, SECRETS_FILE)?, 0o600)?;
    for name in OPTIONAL_FILES.into_iter().chain([SOURCE_FILE]) {
        read_if_any(&args.secrets.join(name))?
            .map_or(Ok(()), |text| put(&config.dir.join(name), &text, 0o600))?;
    }
    drop(fs::remove_dir_all(&tls));
    let addresses = [config.certified_addresses(), args.addresses.clone()].concat();
    create::create_certificates(&authority, &config.node, &addresses, &tls)
}
