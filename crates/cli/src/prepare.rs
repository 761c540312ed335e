//! `trine node create-secrets` and `trine node prepare`: the folder of a node that a platform starts.
//!
//! # Invariants
//! - The right to found the cluster is used up before the agent can start. So a cluster that has lost all
//!   its disks waits, and never begins again with an empty database.
//! - `trine.toml` comes last, and marks a complete folder. The agent may have rotated the secrets in such a
//!   folder, so they are copied only once.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use trine_config::{CONFIG_FILE, Config, SECRETS_FILE, STORE_KEY_FILE};
use trine_store::Keyring;
use trine_transport::Authority;

use crate::args::PrepareArgs;
use crate::create::{self, ClusterPlan, ClusterSpec, create_file, io_failure, rename_durably};
use crate::failure::{CliResult, Failure};
use crate::{print, settings};

const ID_FILE: &str = "cluster-id";
/// A platform may keep these up to date, for a node that comes after a rotation or a restore in place.
const OPTIONAL_FILES: [&str; 2] = ["secrets-history.json", "incarnation"];

fn read_if_any(path: &Path) -> CliResult<Option<String>> {
    match trine_config::typed::read_text(path) {
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
        read => read.map(Some).map_err(|e| io_failure("read", path, &e)),
    }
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

pub(crate) fn create_secrets(out: &Path) -> CliResult {
    if out.join(ID_FILE).exists() {
        print::line(format!("{} has the secrets of a cluster, and they stay", out.display()));
        return Ok(());
    }
    // Only an interrupted run leaves `seed` without the id.
    if let Some(entry) = create::list_entries(out)?.first().filter(|_| !out.join("seed").exists()) {
        return Err(create::already_contains(out, entry));
    }
    let (id, secrets, path) =
        (uuid::Uuid::new_v4().to_string(), create::new_secrets(), out.join(SECRETS_FILE));
    let authority = Authority::create(&id).map_err(|e| Failure::with_cause("can't create the CA", &e))?;
    let (certificate, key) = authority.to_pem();
    create::create_folder(out, 0o700)?;
    put(&out.join("seed"), &id, 0o600)?;
    drop(fs::remove_file(&path));
    secrets.create(&path).map_err(|e| io_failure("write", &path, &e))?;
    for (name, text) in [
        ("ca.pem", certificate),
        ("ca.key", key),
        (STORE_KEY_FILE, Keyring::generate()?.to_file()),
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

pub(crate) async fn prepare(args: &PrepareArgs) -> CliResult {
    let dir = std::path::absolute(&args.dir).map_err(|e| io_failure("use", &args.dir, &e))?;
    let id = required(args, ID_FILE)?.trim().to_owned();
    let overrides = settings::overrides(args.config.as_deref(), &args.set)?;
    let wanted = ClusterSpec {
        cluster: &args.cluster,
        engine: &args.engine,
        nodes: &args.nodes,
        overrides: &overrides,
        file: args.config.as_deref(),
        is_local: false,
    };
    let plan = ClusterPlan::with_id(&wanted, id.clone(), |_| dir.clone())?;
    let (config, text) =
        plan.node(&args.name).ok_or_else(|| Failure::wrong_use(format!("no --node names {}", args.name)))?;
    crate::check::check_planned(config).await?;
    let is_complete = is_complete(config)?;
    let has_id = |path: &Path| CliResult::Ok(read_if_any(path)?.is_some_and(|text| text.trim() == id));
    if !is_complete {
        create::create_folder(&dir, 0o755)?;
        if config.seed_marker().exists() && !has_id(&config.seed_marker())? {
            remove(&config.seed_marker())?;
        }
        fill(args, config)?;
    }
    if let Some(seed) = args.seed.as_ref().filter(|seed| seed.exists()) {
        if !has_id(seed)? {
            return Err(Failure::wrong_use(format!(
                "{} is not of the cluster {id}: delete it",
                seed.display()
            )));
        }
        if !config.state_dir().exists() {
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
    put(&dir.join(CONFIG_FILE), text, 0o644)?;
    let state = match (config.seed_marker().exists(), is_complete) {
        (true, _) => "founds the cluster",
        (false, true) => "goes on with its folder",
        (false, false) => "is empty, and joins when a majority of the other nodes runs",
    };
    print::line(format!("{} {state}", config.node));
    Ok(())
}

fn required(args: &PrepareArgs, name: &str) -> CliResult<String> {
    read_if_any(&args.secrets.join(name))?.filter(|text| !text.trim().is_empty()).ok_or_else(|| {
        Failure::wrong_use(format!("{} lacks {name}", args.secrets.display()))
            .hint("put it back, or make the secrets of a new cluster with `trine node create-secrets`")
    })
}

/// Refuses the folder of another node.
fn is_complete(config: &Config) -> CliResult<bool> {
    let path = config.dir.join(CONFIG_FILE);
    let Some(text) = read_if_any(&path)? else { return Ok(false) };
    // The settings may be of another version.
    let old: toml::Table =
        text.parse().map_err(|e| Failure::with_cause(format!("can't read {}", path.display()), &e))?;
    let word =
        |value: Option<&toml::Value>| value.and_then(toml::Value::as_str).unwrap_or_default().to_owned();
    let kind = word(old.get("engine").and_then(|engine| engine.get("kind")));
    let found = format!("{} of {} ({kind})", word(old.get("node")), word(old.get("cluster_id")));
    let wanted = format!("{} of {} ({})", config.node, config.cluster_id, config.engine.kind.as_str());
    if found != wanted {
        let message = format!("{} belongs to {found}, not to {wanted}", config.dir.display());
        return Err(Failure::not_safe(message).hint("check the volume and the secrets; nothing was changed"));
    }
    Ok(true)
}

fn fill(args: &PrepareArgs, config: &Config) -> CliResult {
    let (authority, tls) = (create::load_ca(&args.secrets)?, config.dir.join("tls"));
    put(&config.dir.join(SECRETS_FILE), &required(args, SECRETS_FILE)?, 0o600)?;
    for name in OPTIONAL_FILES {
        read_if_any(&args.secrets.join(name))?
            .map_or(Ok(()), |text| put(&config.dir.join(name), &text, 0o600))?;
    }
    drop(fs::remove_dir_all(&tls));
    let addresses = [config.certified_addresses(), args.addresses.clone()].concat();
    create::create_certificates(&authority, &config.node, &addresses, &tls)
}
