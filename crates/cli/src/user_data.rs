//! `trine user-data`: checks the settings of a launch, and prints them as a file for cloud-init.

use std::fmt::Write as _;
use std::path::Path;

use clap::Parser;
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};
use toml::Table;
use trine_store::StoreUrl;

use crate::args::{Cli, LaunchRole, NodeSpec, OWN_DIR, UserDataArgs};
use crate::create::{ClusterPlan, ClusterSpec};
use crate::failure::{CliResult, Failure};
use crate::{print, settings};

/// Terraform fills in the same template.
const TEMPLATE: &str = include_str!("../../../contrib/launch/user-data.yaml");
const INSTALL: &str = include_str!("../../../contrib/launch/install.sh");

/// The limit of EC2, which is the lowest among the large providers.
const MAX_BYTES: usize = 16 * 1024;

pub(crate) fn user_data(args: &UserDataArgs) -> CliResult {
    let overrides = settings::overrides(args.config.as_deref(), &args.set)?;
    let mut launch = json!(args);
    // This comes first, because other errors may quote a value.
    refuse_secrets("", &json!(overrides))?;
    refuse_secrets("", &launch)?;
    require(
        !args.secret_env.iter().any(|(_, name)| looks_random(name)),
        "--secret-env takes the name of a secret, such as s3-key, and not its value",
    )?;
    check_stores(args)?;
    check_role(args)?;
    check_settings(args, overrides)?;
    if let Value::Object(keys) = &mut launch {
        let config = settings::overrides(args.config.as_deref(), &[])?;
        keys.insert("config".into(), config.to_string().into());
        keys.retain(|_, value| ![Value::Null, json!(""), json!([]), json!({})].contains(value));
    }
    let indented = |text: &str| text.trim_end().replace('\n', "\n      ");
    let launch = indented(&as_ascii(&format!("{launch:#}")));
    let text = TEMPLATE.replace("${install}", &indented(INSTALL)).replacen("${launch}", &launch, 1);
    if text.len() > MAX_BYTES {
        let message = format!("the user data has {} bytes, and may have {MAX_BYTES}", text.len());
        return Err(Failure::wrong_use(message).hint("let --prepare download long scripts and files"));
    }
    print::out(&text);
    Ok(())
}

/// YAML forbids some characters that JSON allows, and takes others for the end of a line.
fn as_ascii(json: &str) -> String {
    let mut text = String::new();
    for unit in json.encode_utf16() {
        let _ = match u8::try_from(unit) {
            Ok(byte) if byte <= b'~' => text.write_char(char::from(byte)),
            _ => write!(text, "\\u{unit:04x}"),
        };
    }
    text
}

fn refuse_secrets(path: &str, value: &Value) -> CliResult {
    match value {
        Value::Object(keys) => {
            keys.iter().try_for_each(|(key, v)| refuse_secrets(&format!("{path}.{key}"), v))
        }
        Value::Array(values) => values.iter().try_for_each(|value| refuse_secrets(path, value)),
        Value::String(text) if is_secret(path, text) => {
            let key = path.trim_start_matches('.');
            Err(Failure::wrong_use(format!("{key} has a secret, and every process can read user data")).hint(
                "store it with the provider, and give its name to --secret-env; [database] has placeholders",
            ))
        }
        _ => Ok(()),
    }
}

/// Recognizes a URL with a password or a signature, and a variable with the name of a secret.
fn is_secret(path: &str, text: &str) -> bool {
    let (path, text) = (path.to_ascii_lowercase(), text.to_ascii_lowercase());
    let is_script = path == ".prepare" || path.starts_with(".commands.");
    let is_literal = |value: &str| !(value.starts_with("{password") || (is_script && value.contains('$')));
    let in_url = text.split("://").skip(1).filter_map(|rest| rest.split_whitespace().next()).any(|url| {
        let login = url.split('/').next().and_then(|server| server.rsplit_once('@'));
        let password = login.and_then(|(login, _)| login.split_once(':'));
        let options = url.split(['?', '&']).skip(1).filter_map(|option| option.split_once('='));
        let secret_options = options.filter(|(name, _)| *name == "sig" || is_name_of_secret(name));
        secret_options.chain(password).any(|(_, value)| is_literal(value))
    });
    let is_switch = ["", "0", "1", "yes", "no", "true", "false"].contains(&text.as_str());
    in_url || (path.contains(".env.") && is_name_of_secret(&path) && is_literal(&text) && !is_switch)
}

fn looks_random(text: &str) -> bool {
    let kinds = [u8::is_ascii_lowercase, u8::is_ascii_uppercase, u8::is_ascii_digit];
    text.len() >= 24 && kinds.into_iter().all(|kind| text.as_bytes().iter().any(kind))
}

fn is_name_of_secret(name: &str) -> bool {
    let endings = ["password", "_pass", "_pwd", "secret", "token", "signature", "access_key", "account_key"];
    endings.into_iter().any(|ending| name.ends_with(ending))
}

fn require(holds: bool, otherwise: &str) -> CliResult {
    if holds { Ok(()) } else { Err(Failure::wrong_use(otherwise.to_owned())) }
}

fn check_stores(args: &UserDataArgs) -> CliResult {
    for (flag, url) in [("--store", &args.store), ("--backup-store", &args.backup_store)] {
        if let Some(Err(error)) = url.as_deref().map(str::parse::<StoreUrl>) {
            return Err(Failure::wrong_use(format!("{flag}: {error}")));
        }
    }
    let (store, mount) = (args.store.as_deref().unwrap_or_default(), Path::new(&args.mount_path));
    require(
        mount.is_absolute() && !Path::new(OWN_DIR).starts_with(mount) && !mount.starts_with(OWN_DIR),
        "--mount-path must be an absolute path apart from /var/lib/trine",
    )?;
    let (store, backup) = (place_of(store), args.backup_store.as_deref().map(place_of));
    for place in backup.iter().chain([&store]).filter(|place| place.starts_with('/')) {
        let message = format!("{place} would be lost with the machine: use a directory below --mount-path");
        require(Path::new(place).starts_with(mount) && !place.contains("/.."), &message)?;
    }
    let overlaps =
        |other: String| Path::new(&other).starts_with(&store) || Path::new(&store).starts_with(other);
    require(!backup.is_some_and(overlaps), "--backup-store and --store must not contain each other")?;
    require(args.backup_every_s != Some(0), "--backup-every-s must be at least 1")
}

/// The folder of a store, or else its URL.
fn place_of(url: &str) -> String {
    match url.strip_prefix("file:") {
        Some(path) => percent_decode_str(path).decode_utf8_lossy().into_owned(),
        None => url.to_owned(),
    }
}

fn check_role(args: &UserDataArgs) -> CliResult {
    let needed: &[&str] = match args.role {
        LaunchRole::Solo | LaunchRole::Replica => &["secret-get"],
        LaunchRole::Node => &["secret-get", "secret-put", "instance-id", "instance-gone"],
    };
    let is_replica = args.role == LaunchRole::Replica;
    require(args.node.is_some() == (args.role == LaunchRole::Node), "--node is for the role node")?;
    require(is_replica || args.api.is_empty(), "--api is for the role replica")?;
    require(!is_replica || args.backup_store.is_none(), "a replica makes no copies: remove --backup-store")?;
    let has_folder = args.programs.is_some();
    require(args.programs.iter().all(|dir| dir.starts_with('/')), "--programs must be an absolute path")?;
    let is_api = |url: &String| !url.contains(' ') && (url.starts_with("http") || !url.contains("://"));
    require(args.api.iter().all(is_api), "--api needs a URL such as https://HOST:PORT")?;
    // An empty text switches a program off.
    let is_on = |name: &str| args.commands.iter().rfind(|(n, _)| n == name).map(|(_, text)| !text.is_empty());
    for name in needed {
        let message =
            format!("the launch needs the program {name}: add --programs, or --command {name}=TEXT");
        require(is_on(name).unwrap_or(has_folder), &message)?;
    }
    let is_for_curl = |url: &str| ["https://", "http://", "file://"].into_iter().any(|s| url.starts_with(s));
    require(
        args.package_url.as_deref().is_none_or(is_for_curl) || is_on("fetch") == Some(true),
        "--package-url needs https, http or file, or else --command fetch=TEXT",
    )?;
    require(
        !args.agent_args.iter().any(|arg| arg == "--accept-data-loss"),
        "--accept-data-loss in user data would accept every later loss, too",
    )?;
    let mode = if is_replica { "--replica" } else { "--solo" };
    let given =
        ["trine", "agent", mode, "--store=/s", "--key-file=k", "--cluster=c", "--config=c", "--dir=d"];
    let parsed = Cli::try_parse_from(given.into_iter().chain(args.agent_args.iter().map(String::as_str)));
    parsed.map(drop).map_err(|error| {
        let text = error.to_string();
        let cause = text.lines().next().unwrap_or_default().trim_start_matches("error: ");
        Failure::wrong_use(format!("--agent-arg: {cause}"))
    })
}

/// Finds here what the agent would refuse on a machine that nobody watches.
fn check_settings(args: &UserDataArgs, mut overrides: Table) -> CliResult {
    let has_url = overrides.get("store").is_some_and(|store| store.get("url").is_some());
    require(!has_url, "name the store with --store, and not with store.url")?;
    let kind = overrides.get("engine").and_then(|engine| engine.get("kind")?.as_str());
    require(
        kind.is_none_or(|kind| kind == args.engine),
        "engine.kind differs: name the database with --engine",
    )?;
    if let Some(url) = &args.store {
        let store = Table::from_iter([("url".to_owned(), url.as_str().into())]);
        settings::merge(&mut overrides, Table::from_iter([("store".to_owned(), toml::Value::Table(store))]));
    }
    let alone = ["solo=127.0.0.1,zone=solo".to_owned()];
    let members = if args.members.is_empty() { alone.as_slice() } else { args.members.as_slice() };
    let nodes: Result<Vec<NodeSpec>, String> = members.iter().map(|member| member.parse()).collect();
    let nodes = nodes.map_err(|why| Failure::wrong_use(format!("--member: {why}")))?;
    let is_member = |name: &str| nodes.iter().any(|node| node.name.as_str() == name);
    require(args.node.as_deref().is_none_or(is_member), "--node must be the name of a --member")?;
    let (cluster, engine, file) = (&*args.cluster, &*args.engine, args.config.as_deref());
    let wanted = ClusterSpec { cluster, engine, nodes: &nodes, overrides: &overrides, file, is_local: false };
    let plan = ClusterPlan::new(&wanted, |_| OWN_DIR.into())?;
    plan.check_description()?;
    let Some(volume) = plan.configs().find_map(|config| config.volume.as_ref()) else { return Ok(()) };
    let database = &volume.database;
    if database.has_image() {
        let text = "set database.data_path to the directory in which the image keeps its data: only that is \
                    replicated";
        return require(database.names_volume(), text);
    }
    if volume.preset.is_none() && args.packages.is_empty() && args.prepare.is_none() {
        print::note(
            "warning: nothing installs database.command: add --install, unless the machine's image has it",
        );
    }
    require(database.user().is_some(), "a database does not run as root: set database.user")
}
