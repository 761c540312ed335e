//! `trine endpoints` shows where clients connect.

mod drivers;
mod login;

use trine_api::{NodeState, Uris};

use crate::args::{Driver, EndpointsArgs};
use crate::failure::{CliResult, Failure};
use crate::{connect, print};
use drivers::Tls;
use login::{Address, Login};

pub(crate) async fn endpoints(args: &EndpointsArgs) -> CliResult {
    if args.standby && args.driver != Some(Driver::Libpq) {
        return Err(Failure::wrong_use("--standby needs --for libpq").hint("use --reader with other drivers"));
    }
    let client = connect::to_cluster(&args.target)?.client;
    let uris = client.uris().await?;
    if let Some(why) = &uris.refusal {
        print::note(format!(
            "the database refuses this password: {why}\nhint: the password was changed in the database, but \
             not in secrets.toml (app_password); see `trine doctor`"
        ));
    }
    match args.driver {
        Some(driver) => {
            let nodes = client.status().await?.nodes.into_iter();
            let down = nodes.filter(|node| node.state == NodeState::Unreachable).map(|node| node.address);
            print_for(driver, args, &uris, &down.collect::<Vec<_>>())?;
        }
        None if args.target.json => print::json(&uris),
        None => print_all(&uris),
    }
    Ok(())
}

pub(crate) fn print_all(uris: &Uris) {
    for (name, all) in [
        ("writer", one_or_all(&uris.writer, &uris.writers)),
        ("reader", one_or_all(&uris.reader, &uris.readers)),
        ("instance", &uris.instances),
    ] {
        for (line, uri) in all.iter().enumerate() {
            print::line(format!("{:<8}  {uri}", if line == 0 { name } else { "" }));
        }
    }
    if uris.tls {
        print::note(
            "to check the endpoints' certificates, clients need the CA certificate: tls/ca.pem in each \
             node's folder",
        );
    }
}

/// If a URI can name only one node, there is one URI for each node.
fn one_or_all<'a>(one: &'a String, all: &'a [String]) -> &'a [String] {
    if all.is_empty() { std::slice::from_ref(one) } else { all }
}

/// Prints nothing but the URL to stdout, for `$(…)`. `down` has the addresses of unreachable nodes.
fn print_for(driver: Driver, args: &EndpointsArgs, uris: &Uris, down: &[String]) -> CliResult {
    let tls = match (uris.tls, &args.ssl_ca) {
        (false, None) => Tls::Off,
        (true, None) => Tls::Encrypted,
        (true, Some(ca)) => Tls::Verified(ca),
        (false, Some(_)) => {
            return Err(Failure::wrong_use("the endpoints of this cluster offer no TLS")
                .hint("leave out --ssl-ca, or set endpoint.tls on each node"));
        }
    };
    let mut login = chosen_login(args, uris)?;
    if drivers::takes_one_address(driver, login.protocol) && login.addresses.len() > 1 {
        login.addresses.sort_by_key(|address| down.contains(&address.host));
        login.addresses.truncate(1);
        print::note(
            "this driver takes only one address: to survive the loss of that node, give --host the \
             cluster's name in DNS, or a load balancer",
        );
    }
    let mut url = drivers::url(driver, &login, tls)?;
    if args.standby {
        // libpq tries the nodes in their order, so each session finds the same standby.
        url.push_str("&target_session_attrs=prefer-standby");
    }
    if let Some(option) = drivers::missing_timeout(driver, login.protocol) {
        print::note(format!("this driver reads no timeout from a URL: pass it `{option}`"));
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
        login.addresses = vec![address];
    }
    Ok(login)
}
