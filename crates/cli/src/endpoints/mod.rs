//! `trine endpoints` shows where clients connect.

mod drivers;
mod haproxy;
mod login;

use trine_api::{Client, ClientAccess, NodeState, Uris};

use crate::args::{Driver, EndpointsArgs};
use crate::failure::{CliResult, Failure};
use crate::{connect, print};
use drivers::Tls;
use haproxy::ProxyHeader;
use login::{Address, Login, Protocol, Way};

const USE_HAPROXY: &str =
    "`trine endpoints --for haproxy` prints a configuration with which any driver gets away within 2 s";

pub(crate) async fn endpoints(args: &EndpointsArgs) -> CliResult {
    if args.standby && args.driver != Some(Driver::Libpq) {
        return Err(Failure::wrong_use("--standby needs --for libpq").hint("use --reader with other drivers"));
    }
    let connection = connect::to_cluster(&args.target)?;
    let client = &connection.client;
    let ClientAccess { uris, health_port, .. } = client.client_access().await?;
    let uris = match &args.ssl_ca {
        None => connection.with_own_ca(uris),
        Some(ca) if uris.tls => uris.with_tls(Some(ca)),
        Some(_) => {
            return Err(Failure::wrong_use("the endpoints of this cluster offer no TLS")
                .hint("leave out --ssl-ca, or set endpoint.tls on each node"));
        }
    };
    if let Some(why) = &uris.refusal {
        print::note(format!(
            "the database refuses this password: {why}\nhint: the password was changed in the database, but \
             not in secrets.toml (app_password); see `trine doctor`"
        ));
    }
    match args.driver {
        Some(Driver::Haproxy) => print_haproxy(client, args, &uris, health_port).await?,
        Some(driver) => {
            let nodes = client.status().await?.nodes.into_iter();
            let down = nodes.filter(|node| node.state == NodeState::Unreachable).map(|node| node.address);
            print_for(driver, args, &uris, &down.collect::<Vec<_>>())?;
        }
        None if args.target.json => print::json(&ClientAccess::new(uris, health_port)),
        None => print_all(&uris),
    }
    Ok(())
}

pub(crate) fn print_all(plain: &Uris) {
    let libpq = plain.for_libpq();
    let uris = libpq.as_ref().unwrap_or(plain);
    for (name, all) in [
        ("writer", one_or_all(&uris.writer, &uris.writers)),
        ("reader", one_or_all(&uris.reader, &uris.readers)),
        ("instance", &uris.instances),
    ] {
        for (line, uri) in all.iter().enumerate() {
            print::line(format!("{:<8}  {uri}", if line == 0 { name } else { "" }));
        }
    }
    note_limits(uris);
    note_ca(uris);
}

/// Says what clients need to check the certificate.
fn note_ca(uris: &Uris) {
    let Some(ca) = &uris.ca_file else {
        if uris.tls {
            print::note("to have clients check the endpoints' certificate, name its CA's file with --ssl-ca");
        }
        return;
    };
    // These programs read no file's name from a URI.
    let option = match uris.writer.split(':').next() {
        Some("rediss") => format!("\nhint: redis-cli needs --cacert {ca}"),
        Some("https") => format!("\nhint: curl needs --cacert {ca}"),
        Some("mysql") => format!("\nhint: mariadb and mysql need --ssl-ca={ca}"),
        _ => String::new(),
    };
    print::note(format!(
        "clients check the certificate against {ca}: copy this file to their machines, or name another path \
         with --ssl-ca{option}"
    ));
}

/// Says which clients these URIs get away from a silent node.
pub(crate) fn note_limits(uris: &Uris) {
    if uris.for_libpq().is_some() {
        print::note(
            "these URIs are for psql and others that use libpq; quote them in a shell. For other drivers, \
             see `trine endpoints --for`",
        );
    } else if uris.writers.len().max(uris.instances.len()) > 1 {
        print::note(format!("with these URIs, clients hang if their node falls silent\nhint: {USE_HAPROXY}"));
    }
}

/// Prints nothing but the configuration to stdout.
async fn print_haproxy(client: &Client, args: &EndpointsArgs, uris: &Uris, health: Option<u16>) -> CliResult {
    if args.reader || args.ssl_ca.is_some() {
        return Err(Failure::wrong_use("--for haproxy takes neither --reader nor --ssl-ca")
            .hint("use them for the driver's URL: the configuration has the reader, and passes TLS on"));
    }
    let listeners = haproxy::listeners(args.host.as_deref())?;
    let header = match client.specification().await {
        Ok(specification) => ProxyHeader::of(&specification),
        Err(error) => {
            print::note(format!("can't read endpoint.proxy_protocol: {error}"));
            ProxyHeader::FromSome
        }
    };
    let configuration = haproxy::configuration(&client.status().await?, health, header, &listeners)?;
    if header == ProxyHeader::FromSome {
        print::note(
            "if endpoint.proxy_from covers HAProxy's machine, add `send-proxy-v2` to the lines with `track`",
        );
    }
    let [writer, reader] = listeners.map(|address| address.to_string());
    print::note(match Login::from_uris(std::slice::from_ref(&uris.writer)) {
        Some(_) => format!(
            "for the application's URL: trine endpoints --for DRIVER --host {writer} (readers: {reader})"
        ),
        None => format!(
            "in the URI of `trine endpoints`, put {writer} as the address (readers: {reader}). With TLS, \
             have the client check only the issuer, because no certificate has this address"
        ),
    });
    if args.target.json {
        print::json(
            &serde_json::json!({ "configuration": configuration, "writer": writer, "reader": reader }),
        );
    } else {
        print::out(&configuration);
    }
    Ok(())
}

/// If a URI can name only one node, there is one URI for each node.
fn one_or_all<'a>(one: &'a String, all: &'a [String]) -> &'a [String] {
    if all.is_empty() { std::slice::from_ref(one) } else { all }
}

/// Prints nothing but the URL to stdout, for `$(…)`. `down` has the addresses of unreachable nodes.
fn print_for(driver: Driver, args: &EndpointsArgs, uris: &Uris, down: &[String]) -> CliResult {
    let mut login = chosen_login(args, uris)?;
    if drivers::takes_one_address(driver, login.protocol) && login.addresses.len() > 1 {
        login.addresses.sort_by_key(|address| down.contains(&address.host));
        login.addresses.truncate(1);
        print::note(
            "this driver takes only one address: to survive the loss of that node, give --host the \
             cluster's name in DNS, or a load balancer",
        );
    }
    // No node's certificate has the name of a load balancer, unless the operator has added it. The cluster's
    // CA signs only for its nodes, so the issuer is proof enough there.
    let has_name = |at: &Address| match &*uris.certified {
        [] => login.way != Way::LocalProxy,
        certified => certified.iter().any(|name| name.eq_ignore_ascii_case(&at.host)),
    };
    let tls = match &uris.ca_file {
        Some(ca) if login.addresses.iter().all(has_name) => Tls::Verified(ca),
        Some(ca) => Tls::VerifiedIssuer(ca),
        None if uris.tls => Tls::Encrypted,
        None => Tls::Off,
    };
    let mut url = drivers::url(driver, &login, tls)?;
    // mysql2's URL has the certificate itself.
    if args.ssl_ca.is_none() && (driver, login.protocol) != (Driver::Node, Protocol::Mysql) {
        note_ca(uris);
    }
    if args.standby {
        // libpq tries the nodes in their order, so each session finds the same standby.
        url.push_str("&target_session_attrs=prefer-standby");
    }
    if let Some(option) = drivers::missing_timeout(driver, &login) {
        print::note(format!("this driver reads no timeout from a URL: pass it `{option}`"));
    }
    if login.way == Way::Nodes && !drivers::notices_silence(driver, login.protocol) {
        print::note(format!(
            "no URL keeps this driver's sessions from hanging if their node falls silent\nhint: {USE_HAPROXY}"
        ));
    }
    if args.target.json {
        print::json(&serde_json::json!({ "url": url }));
    } else {
        print::line(url);
    }
    Ok(())
}

fn chosen_login(args: &EndpointsArgs, uris: &Uris) -> CliResult<Login> {
    let chosen = if args.standby {
        &uris.instances
    } else if args.reader {
        one_or_all(&uris.reader, &uris.readers)
    } else {
        one_or_all(&uris.writer, &uris.writers)
    };
    let mut login = Login::from_uris(chosen).ok_or_else(|| {
        Failure::wrong_use(
            "--for needs an endpoint of PostgreSQL, MariaDB or MySQL, and the cluster names none",
        )
        .hint("`trine endpoints` without --for shows the cluster's URIs")
    })?;
    if let Some(host) = &args.host {
        let address =
            Address::parse(host, login.addresses.first().map(|node| node.port)).ok_or_else(|| {
                Failure::wrong_use(format!("--host {host:?} is no address"))
                    .hint("use a name or an IP address, such as prod.db.example.org or 10.0.9.1:5432")
            })?;
        login.way = if address.is_loopback() { Way::LocalProxy } else { Way::Nodes };
        login.addresses = vec![address];
    }
    Ok(login)
}
