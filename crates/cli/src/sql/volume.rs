//! The shells of the presets for databases on a volume.

use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::time::Duration;

use trine_config::{Config, SECRETS_FILE, Secrets};

use super::shell::Shell;
use crate::failure::{CliResult, Failure};

/// How long the database may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The shell for the preset of this node's database, which must run on this node. `given` are the person's
/// arguments.
pub(super) fn shell(config: &Config, given: &[OsString]) -> CliResult<Shell> {
    let me = config.listen;
    let address = if me.is_loopback() { me } else { IpAddr::V4(Ipv4Addr::LOCALHOST) };
    let connect = |ip| {
        let at = SocketAddr::new(ip, config.ports.database);
        TcpStream::connect_timeout(&at, CONNECT_TIMEOUT).map(|_| ip)
    };
    // On a machine without IPv4, the database listens on ::1.
    let found = connect(address).or_else(|e| connect(Ipv6Addr::LOCALHOST.into()).map_err(|_| e));
    let address = *found.as_ref().unwrap_or(&address);
    let at = SocketAddr::new(address, config.ports.database);
    let folder = config.dir.join("run/db");
    let file = |name: &str| folder.join(name).into_os_string();
    let password = || Secrets::load(&config.dir.join(SECRETS_FILE)).map(|s| OsString::from(s.app_password));
    let preset = config.volume.as_ref().and_then(|v| v.preset.as_deref());
    let (program, args, env) = match preset {
        Some("postgres") => {
            let port = config.ports.database.to_string().into();
            let env = vec![
                ("PGHOST", folder.clone().into()),
                ("PGPORT", port),
                ("PGUSER", "postgres".into()),
                ("PGDATABASE", "app".into()),
            ];
            ("psql", Vec::new(), env)
        }
        Some("mariadb") => {
            let mut socket = OsString::from("--socket=");
            socket.push(file("mariadbd.sock"));
            // The shell logs in with the name of its system user. In a container, this user has another name.
            let mut args = vec!["--no-defaults".into(), socket];
            args.extend(config.database_user().is_none().then(|| OsString::from("--user=mysql")));
            ("mariadb", args, Vec::new())
        }
        Some("redis") => {
            ("redis-cli", vec!["-s".into(), file("redis.sock")], vec![("REDISCLI_AUTH", password()?)])
        }
        Some("valkey") => {
            ("valkey-cli", vec!["-s".into(), file("valkey.sock")], vec![("REDISCLI_AUTH", password()?)])
        }
        Some("mongodb") => {
            // Every user of the machine can read arguments, and mongosh has no variable for a password.
            let login = format!(
                "void (db = connect(`mongodb://app:${{process.env.APP_PASSWORD}}@{at}/app?authSource=admin`))"
            );
            let mut args: Vec<OsString> = vec!["--nodb".into(), "--eval".into(), login.into()];
            // After `--eval`, mongosh ends unless it is asked for a prompt.
            let is_script = |arg: &OsString| {
                let arg = arg.to_string_lossy();
                !arg.starts_with('-') || arg.starts_with("--eval") || arg.starts_with("--file")
            };
            if !given.iter().any(is_script) {
                args.push("--shell".into());
            }
            ("mongosh", args, vec![("APP_PASSWORD", password()?)])
        }
        Some("firebird") => {
            let database = format!("[{address}]/{}:app", at.port());
            let env = vec![("ISC_USER", "app".into()), ("ISC_PASSWORD", password()?)];
            ("isql-fb", vec![database.into()], env)
        }
        _ => {
            return Err(Failure::wrong_use("trine knows no shell for this database")
                .hint(format!("use its own client on the primary's machine: it listens on {at}")));
        }
    };
    if let Err(e) = found {
        return Err(Failure::with_cause(format!("no database answers on {}", config.node), &e)
            .hint("the database of a volume runs only on the primary: `trine status` names it"));
    }
    let program = config.volume.as_ref().and_then(|v| v.database.find_program(program)).ok_or_else(|| {
        Failure::failed(format!("can't find {program}"))
            .hint("install it, or add its directory to database.path")
    })?;
    Ok(Shell { program, args, env, folder, question: None })
}
