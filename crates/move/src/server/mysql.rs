//! Logs in to MariaDB or MySQL. The URL's parameters are the options of their clients.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use mysql_async::{ClientIdentity, Conn, Error, OptsBuilder, SslOpts};

use super::{CONNECT_TIMEOUT, decoded, home_file, in_time, is_loopback, wrong_url};
use crate::error::{MoveInError, MoveResult};

/// The options that an option file has for all clients. A later one replaces an earlier one.
fn client_options(file: &Path) -> Vec<(String, String)> {
    let is_read = |title: &str| ["client", "client-mariadb"].contains(&&*title.to_lowercase());
    let groups = trine_platform::ini_sections(file).into_iter().filter(|(title, _)| is_read(title));
    groups.flat_map(|(_, options)| options).map(|(key, value)| (key, option_value(&value))).collect()
}

/// A value without its comment, its quotes and its escapes.
fn option_value(text: &str) -> String {
    let quote = text.chars().next().filter(|first| matches!(first, '"' | '\''));
    let (mut value, mut rest) = (String::new(), text.chars().skip(usize::from(quote.is_some())));
    while let Some(next) = rest.next().filter(|next| *next != quote.unwrap_or('#')) {
        match (next == '\\').then(|| rest.next()).flatten() {
            None => value.push(next),
            Some('s') => value.push(' '),
            Some('t') => value.push('\t'),
            Some(escaped @ ('\\' | '"' | '\'')) => value.push(escaped),
            Some(other) => value.extend([next, other]),
        }
    }
    if quote.is_some() { value } else { value.trim_end().to_owned() }
}

pub(super) async fn connect(url: &str, password: Option<&str>) -> MoveResult<Conn> {
    let url = url::Url::parse(url).map_err(|_| wrong_url())?;
    let stored = if password.is_none() { client_options(&home_file(".my.cnf")) } else { Vec::new() };
    let given = stored.into_iter().filter(|(key, _)| key != "socket").chain(url.query_pairs().into_owned());
    let all: BTreeMap<String, String> =
        given.map(|(key, value)| (key.replace(['-', '_'], ""), value)).collect();
    let get = |key: &str| all.get(key).cloned();
    let user = Some(decoded(url.username())).filter(|user| !user.is_empty()).or(get("user"));
    let host = url.host_str().ok_or_else(wrong_url)?.trim_matches(['[', ']']);
    let options = OptsBuilder::default()
        .ip_or_hostname(host)
        .tcp_port(url.port().unwrap_or(3306))
        .socket(get("socket"))
        .prefer_socket(false)
        .user(user.or(std::env::var("USER").ok()))
        .pass(password.map(str::to_owned).or(get("password")).or(std::env::var("MYSQL_PWD").ok()))
        .tcp_keepalive(Some(CONNECT_TIMEOUT))
        .max_allowed_packet(Some(1 << 30));
    let is_on = |key: &str| get(key).map(|value| !["0", "off", "false"].contains(&&*value.to_lowercase()));
    let options = options.enable_cleartext_plugin(is_on("enablecleartextplugin") == Some(true));
    let implied = match (is_on("ssl"), is_on("sslverifyservercert"), get("sslca")) {
        (Some(false), ..) => "disabled",
        (_, Some(true), _) => "verify_identity",
        (.., Some(_)) => "verify_ca",
        (_, None, _) if !is_loopback(host) => "verify_identity",
        _ => "preferred",
    };
    let mode = get("sslmode").map_or(implied.to_owned(), |mode| mode.to_lowercase());
    if !["disabled", "preferred", "required", "verify_ca", "verify_identity"].contains(&&*mode) {
        return Err(MoveInError::wrong_use(format!("{mode} is no ssl-mode")));
    }
    let file = |key: &str| get(key).map(|path| PathBuf::from(path).into());
    let tls = SslOpts::default()
        .with_root_certs(file("sslca").into_iter().collect())
        .with_disable_built_in_roots(all.contains_key("sslca"))
        .with_client_identity(
            file("sslcert").zip(file("sslkey")).map(|(chain, key)| ClientIdentity::new(chain, key)),
        )
        .with_danger_accept_invalid_certs(!mode.starts_with("verify"))
        .with_danger_skip_domain_validation(mode != "verify_identity")
        // The driver skips the name only if the error's text has this word, and rustls writes only the name.
        .with_danger_tls_hostname_override((mode == "verify_ca").then_some("NotValidForName"));
    let tls = (mode != "disabled" && !all.contains_key("socket")).then_some(tls);
    in_time(async {
        match Conn::new(options.clone().ssl_opts(tls)).await {
            Err(Error::Driver(_) | Error::Io(_)) if mode == "preferred" => Ok(Conn::new(options).await?),
            other => Ok(other?),
        }
    })
    .await
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_option_file_is_read_as_the_clients_read_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let lines = ["[client]", "a=\"x#y\" # prod", "b=x #y", "[mysqld]", "c=1", "[Client]", r"d=x\\y\sz\q"];
        std::fs::write(&file, lines.join("\n")).unwrap();
        let expected = [("a", "x#y"), ("b", "x"), ("d", r"x\y z\q")].map(|(k, v)| (k.into(), v.into()));
        assert_eq!(super::client_options(file.path()), expected);
    }
}
