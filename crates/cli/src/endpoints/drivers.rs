//! The URL for each driver.
//!
//! The URLs limit the time to connect, but never the time of a query: only the application knows that.

use std::net::IpAddr;
use std::path::Path;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::json;

use super::login::{Address, Login, Protocol};
use crate::args::Driver;
use crate::create::io_failure;
use crate::failure::{CliResult, Failure};

/// How long a driver tries one address. A connection that waits for a failover usually needs less.
const CONNECT_SECONDS: u32 = 5;
const CONNECT_MS: u32 = CONNECT_SECONDS * 1000;
/// With these, libpq notices a lost machine after 25 s. The kernel's default is over two hours.
const KEEPALIVES: &str = "keepalives_idle=10&keepalives_interval=5&keepalives_count=3";

/// What the URL demands.
#[derive(Clone, Copy)]
pub(super) enum Tls<'a> {
    Off,
    Encrypted,
    /// With the path of the CA's certificate.
    Verified(&'a str),
}

pub(super) fn takes_one_address(driver: Driver, protocol: Protocol) -> bool {
    matches!((driver, protocol), (Driver::Node, _) | (Driver::Sqlalchemy, Protocol::Mysql))
}

/// What the application must set itself, because the driver does not read it from a URL.
pub(super) fn missing_timeout(driver: Driver, protocol: Protocol) -> Option<String> {
    match (driver, protocol) {
        (Driver::Asyncpg, _) => Some(format!("timeout={CONNECT_SECONDS}")),
        (Driver::Node, Protocol::Postgres) => Some(format!("connectionTimeoutMillis: {CONNECT_MS}")),
        _ => None,
    }
}

pub(super) fn url(driver: Driver, login: &Login, tls: Tls<'_>) -> CliResult<String> {
    match (login.protocol, driver) {
        (Protocol::Postgres, _) => Ok(postgres(driver, login, tls)),
        (Protocol::Mysql, Driver::Sqlalchemy) => Ok(pymysql(login, tls)),
        (Protocol::Mysql, Driver::Jdbc) => connector_j(login, tls),
        (Protocol::Mysql, Driver::Node) => mysql2(login, tls),
        (Protocol::Mysql, Driver::Libpq | Driver::Asyncpg) => {
            Err(Failure::wrong_use("this driver is for PostgreSQL, but the cluster runs MariaDB or MySQL")
                .hint("use --for jdbc, sqlalchemy or node"))
        }
    }
}

fn postgres(driver: Driver, login: &Login, tls: Tls<'_>) -> String {
    let tls = match tls {
        // node-postgres would take `prefer` and `require` for `verify-full`.
        Tls::Off if driver == Driver::Node => "sslmode=disable".to_owned(),
        Tls::Encrypted if driver == Driver::Node => "sslmode=no-verify".to_owned(),
        // Not `disable`: pgJDBC notices a frozen node only by its silence to the request for TLS.
        Tls::Off => "sslmode=prefer".to_owned(),
        Tls::Encrypted => "sslmode=require".to_owned(),
        Tls::Verified(ca) => format!("sslmode=verify-full&sslrootcert={}", encode(ca)),
    };
    let (user, password, database) = (encode(&login.user), encode(&login.password), encode(&login.database));
    let libpq = format!("connect_timeout={CONNECT_SECONDS}&{KEEPALIVES}&{tls}");
    match driver {
        Driver::Libpq => format!("postgresql://{}?{libpq}", location(login, &login.password)),
        // asyncpg would send a timeout to the server as a setting, and node-postgres would ignore it.
        Driver::Asyncpg | Driver::Node => format!("postgresql://{}?{tls}", location(login, &login.password)),
        // SQLAlchemy's other form, with a `host=HOST:PORT` for each node, can't hold IPv6 addresses.
        Driver::Sqlalchemy => format!(
            "postgresql://{user}:{password}@/{database}?host={}&port={}&{libpq}",
            list(login, |address| address.host.clone()),
            list(login, |address| address.port.to_string()),
        ),
        Driver::Jdbc => format!(
            "jdbc:postgresql://{}/{database}?user={user}&password={password}\
             &connectTimeout={CONNECT_SECONDS}&loginTimeout=30&tcpKeepAlive=true&{tls}",
            list(login, unabbreviated),
        ),
    }
}

/// pgJDBC compares an IPv6 address with the certificate as text, and Java writes all eight groups.
fn unabbreviated(address: &Address) -> String {
    let Ok(IpAddr::V6(ip)) = address.host.parse() else { return address.to_string() };
    format!("[{}]:{}", ip.segments().map(|group| format!("{group:x}")).join(":"), address.port)
}

fn pymysql(login: &Login, tls: Tls<'_>) -> String {
    let tls = match tls {
        Tls::Off => String::new(),
        // Any option of TLS makes PyMySQL require it.
        Tls::Encrypted => "&ssl_check_hostname=false".to_owned(),
        Tls::Verified(ca) => format!("&ssl_ca={}", encode(ca)),
    };
    // PyMySQL encodes the password as Latin-1, but the server knows it in UTF-8.
    let password: String = login.password.bytes().map(char::from).collect();
    format!("mysql+pymysql://{}?connect_timeout={CONNECT_SECONDS}{tls}", location(login, &password))
}

/// MariaDB Connector/J decodes nothing in its URL, so no value can contain a `&`.
fn connector_j(login: &Login, tls: Tls<'_>) -> CliResult<String> {
    let tls = match tls {
        // Without TLS, MySQL wants the password encrypted with its public key.
        Tls::Off => "allowPublicKeyRetrieval=true".to_owned(),
        Tls::Encrypted => "useSsl=true&trustServerCertificate=true".to_owned(),
        Tls::Verified(ca) if ca.contains('&') => {
            return Err(Failure::wrong_use("MariaDB Connector/J can't read a path with & from a URL")
                .hint("give --ssl-ca another path"));
        }
        Tls::Verified(ca) => format!("useSsl=true&serverSslCert={ca}"),
    };
    let Login { user, password, database, .. } = login;
    let addresses = list(login, Address::to_string);
    let url = format!("jdbc:mariadb://{addresses}/{database}?connectTimeout={CONNECT_MS}&{tls}&user={user}");
    if password.contains('&') {
        return Err(Failure::failed("MariaDB Connector/J can't read a password with & from a URL")
            .hint(format!("give the driver the password separately, and this URL: {url}")));
    }
    Ok(format!("{url}&password={password}"))
}

fn mysql2(login: &Login, tls: Tls<'_>) -> CliResult<String> {
    let ssl = match tls {
        Tls::Off => json!(false),
        Tls::Encrypted => json!({ "rejectUnauthorized": false }),
        Tls::Verified(ca) => {
            // For an IP address, mysql2 would look for `localhost` in the certificate.
            let is_name = login.addresses.iter().all(|address| address.host.parse::<IpAddr>().is_err());
            json!({ "ca": certificate(ca)?, "verifyIdentity": is_name })
        }
    };
    let (location, ssl) = (location(login, &login.password), encode(&ssl.to_string()));
    Ok(format!("mysql://{location}?connectTimeout={CONNECT_MS}&ssl={ssl}"))
}

/// mysql2 takes the certificate itself, and no path.
fn certificate(path: &str) -> CliResult<String> {
    let pem = trine_config::typed::read_text(path).map_err(|e| io_failure("read", Path::new(path), &e))?;
    if !pem.contains("BEGIN CERTIFICATE") || pem.contains("PRIVATE KEY") {
        return Err(Failure::wrong_use(format!("{path} must contain a certificate, and no key"))
            .hint("give --ssl-ca a copy of a node's tls/ca.pem"));
    }
    Ok(pem)
}

/// `USER:PASSWORD@ADDRESSES/DATABASE`
fn location(login: &Login, password: &str) -> String {
    let addresses = list(login, Address::to_string);
    format!("{}:{}@{addresses}/{}", encode(&login.user), encode(password), encode(&login.database))
}

fn list(login: &Login, part: impl Fn(&Address) -> String) -> String {
    login.addresses.iter().map(part).collect::<Vec<_>>().join(",")
}

fn encode(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_driver_would_misread_is_refused() {
        let login = Login::from_uris(&["mysql://app:a%26b@db:6432/app".to_owned()]).unwrap();
        for (driver, tls, why) in [
            (Driver::Libpq, Tls::Off, "is for PostgreSQL"),
            (Driver::Jdbc, Tls::Off, "a password with &"),
            (Driver::Jdbc, Tls::Verified("a&b"), "a path with &"),
            (Driver::Node, Tls::Verified("Cargo.toml"), "must contain a certificate"),
        ] {
            let message = url(driver, &login, tls).unwrap_err().message;
            assert!(message.contains(why), "{message}");
        }
    }
}
