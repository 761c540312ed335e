//! The URL for each driver.
//!
//! The URLs limit the time to connect, but never the time of a query: only the application knows that.

use std::net::IpAddr;
use std::path::Path;

use serde_json::json;
use trine_api::Uris;
use trine_api::percent_encode as encode;

use super::login::{Address, Login, Protocol, Way};
use crate::args::Driver;
use crate::create::io_failure;
use crate::failure::{CliResult, Failure};

/// How long a driver waits for TCP alone, if the login has its own limit. One lost packet costs a second.
const TCP_SECONDS: u32 = 2;

fn login_seconds(login: &Login) -> u32 {
    Uris::login_seconds(login.way == Way::Nodes)
}

/// What the URL demands.
#[derive(Clone, Copy)]
pub(super) enum Tls<'a> {
    Off,
    Encrypted,
    /// With the path of the CA's certificate.
    Verified(&'a str),
    /// The same for an address that the certificate lacks.
    VerifiedIssuer(&'a str),
}

pub(super) fn takes_one_address(driver: Driver, protocol: Protocol) -> bool {
    matches!((driver, protocol), (Driver::Node, _) | (Driver::Sqlalchemy, Protocol::Mysql))
}

/// What the application must set itself, because the driver does not read it from a URL.
pub(super) fn missing_timeout(driver: Driver, login: &Login) -> Option<String> {
    let seconds = login_seconds(login);
    match (driver, login.protocol) {
        (Driver::Asyncpg, _) => Some(format!("timeout={seconds}")),
        (Driver::Node, Protocol::Postgres) => Some(format!("connectionTimeoutMillis: {seconds}000")),
        _ => None,
    }
}

/// Only libpq reads `TCP_USER_TIMEOUT` from a URL. The timeouts of the others would limit queries, too.
pub(super) fn notices_silence(driver: Driver, protocol: Protocol) -> bool {
    protocol == Protocol::Postgres && matches!(driver, Driver::Libpq | Driver::Sqlalchemy)
}

pub(super) fn url(driver: Driver, login: &Login, tls: Tls<'_>) -> CliResult<String> {
    match (login.protocol, driver) {
        (Protocol::Postgres, _) => Ok(postgres(driver, login, tls)),
        (Protocol::Mysql, Driver::Sqlalchemy) => Ok(pymysql(login, tls)),
        (Protocol::Mysql, Driver::Jdbc) => connector_j(login, tls),
        (Protocol::Mysql, Driver::Node) => mysql2(login, tls),
        (Protocol::Mysql, Driver::Libpq | Driver::Asyncpg | Driver::Haproxy) => {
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
        // node-postgres needs the flag to know `verify-ca`.
        Tls::VerifiedIssuer(ca) => {
            let flag = if driver == Driver::Node { "uselibpqcompat=true&" } else { "" };
            format!("{flag}sslmode=verify-ca&sslrootcert={}", encode(ca))
        }
        Tls::Verified(ca) => format!("sslmode=verify-full&sslrootcert={}", encode(ca)),
    };
    let (user, password, database) = (encode(&login.user), encode(&login.password), encode(&login.database));
    let libpq = match (login_seconds(login), login.way) {
        // The proxy's window stays closed during a blocked send, which `tcp_user_timeout` would end.
        (seconds, Way::LocalProxy) => format!("connect_timeout={seconds}&{tls}"),
        (seconds, _) => format!("connect_timeout={seconds}&{}&{tls}", Uris::LIBPQ_SILENCE),
    };
    match driver {
        Driver::Libpq | Driver::Haproxy => {
            format!("postgresql://{}?{libpq}", location(login, &login.password))
        }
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
             &connectTimeout={TCP_SECONDS}&loginTimeout=30&tcpKeepAlive=true&{tls}",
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
        Tls::VerifiedIssuer(ca) => {
            format!("&ssl_ca={}&ssl_check_hostname=false", encode(ca))
        }
        Tls::Verified(ca) => format!("&ssl_ca={}", encode(ca)),
    };
    // PyMySQL encodes the password as Latin-1, but the server knows it in UTF-8.
    let password: String = login.password.bytes().map(char::from).collect();
    format!("mysql+pymysql://{}?connect_timeout={}{tls}", location(login, &password), login_seconds(login))
}

/// MariaDB Connector/J decodes nothing in its URL, so no value can contain a `&`.
fn connector_j(login: &Login, tls: Tls<'_>) -> CliResult<String> {
    let tls = match tls {
        // Without TLS, MySQL wants the password encrypted with its public key.
        Tls::Off => "allowPublicKeyRetrieval=true".to_owned(),
        Tls::Encrypted => "useSsl=true&trustServerCertificate=true".to_owned(),
        Tls::Verified(ca) | Tls::VerifiedIssuer(ca) if ca.contains('&') => {
            return Err(Failure::wrong_use("MariaDB Connector/J can't read a path with & from a URL")
                .hint("give --ssl-ca another path"));
        }
        Tls::VerifiedIssuer(ca) => {
            format!("useSsl=true&serverSslCert={ca}&disableSslHostnameVerification=true")
        }
        Tls::Verified(ca) => format!("useSsl=true&serverSslCert={ca}"),
    };
    let Login { user, password, database, .. } = login;
    let (addresses, seconds) = (list(login, Address::to_string), login_seconds(login));
    let url = format!("jdbc:mariadb://{addresses}/{database}?connectTimeout={seconds}000&{tls}&user={user}");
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
        Tls::VerifiedIssuer(ca) => json!({ "ca": certificate(ca)?, "verifyIdentity": false }),
        Tls::Verified(ca) => {
            // For an IP address, mysql2 would look for `localhost` in the certificate.
            let is_name = login.addresses.iter().all(|address| address.host.parse::<IpAddr>().is_err());
            json!({ "ca": certificate(ca)?, "verifyIdentity": is_name })
        }
    };
    let (location, ssl) = (location(login, &login.password), encode(&ssl.to_string()));
    Ok(format!("mysql://{location}?connectTimeout={}000&ssl={ssl}", login_seconds(login)))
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
