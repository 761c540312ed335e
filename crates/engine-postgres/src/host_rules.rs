//! The `host` lines of `engine.hba`. PostgreSQL sees each client on its unix socket, so the agent judges
//! them.

use std::net::IpAddr;

use ipnet::IpNet;
use trine_protocol::ClientOrigin;

/// A client's request for a login. PostgreSQL compares names as bytes.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Login {
    pub(crate) user: Vec<u8>,
    pub(crate) database: Vec<u8>,
    /// Whether it is for physical replication.
    pub(crate) is_physical: bool,
}

/// What the database knows of the role that logs in.
#[derive(Debug, Default)]
pub(crate) struct RoleFacts {
    /// The role itself, and those of which it is a member.
    pub(crate) groups: Vec<Vec<u8>>,
    pub(crate) has_md5_hash: bool,
}

#[derive(Debug)]
pub(crate) struct HostRule {
    /// Whether the line is only for clients with TLS, or only for those without.
    encrypted: Option<bool>,
    databases: Vec<String>,
    users: Vec<String>,
    /// `None`: all addresses.
    network: Option<IpNet>,
    method: String,
    /// The value of the option `clientcert`.
    certificate: Option<String>,
}

impl HostRule {
    /// The `host` lines among checked lines.
    pub(crate) fn all(lines: &[String]) -> Vec<Self> {
        lines.iter().filter_map(|line| Self::parse(line).ok()?).collect()
    }

    /// `None`: the line is of another kind.
    pub(crate) fn parse(line: &str) -> Result<Option<Self>, String> {
        let fields = split_fields(line).ok_or("a quotation mark is missing")?;
        let encrypted = match fields.first().map(|kind| unquoted(kind)).as_deref() {
            Some("host" | "hostnogssenc") => None,
            Some("hostssl") => Some(true),
            Some("hostnossl") => Some(false),
            Some("hostgssenc") => return Err("the endpoints have no GSSAPI: use hostssl".into()),
            _ => return Ok(None),
        };
        let incomplete = "it needs a database, a user, an address and a method: \
                          host app app 10.0.0.0/8 scram-sha-256";
        let [_, databases, users, rest @ ..] = fields.as_slice() else { return Err(incomplete.into()) };
        let (databases, users) = (split_list(databases), split_list(users));
        if databases.iter().chain(&users).any(|name| name.starts_with('@') || unquoted(name).starts_with('/'))
        {
            return Err("a host line can't have a file or a regular expression: list the names".into());
        }
        let mut rest = rest.iter().map(|field| unquoted(field));
        let address = rest.next().ok_or(incomplete)?;
        let network = match address.parse::<IpAddr>() {
            _ if address == "all" => None,
            _ if rest.clone().next().is_none() => return Err(incomplete.into()),
            Ok(ip) => {
                let masked = rest.next().and_then(|mask| IpNet::with_netmask(ip, mask.parse().ok()?).ok());
                Some(
                    masked
                        .ok_or(format!("write {ip} with the length of its network, such as 10.0.0.7/32"))?,
                )
            }
            Err(_) => Some(address.parse().map_err(|_| {
                format!("{address} is not a network: write all, or one such as 10.0.0.0/8, and no host name")
            })?),
        };
        let method = rest.next().ok_or(incomplete)?;
        if !["scram-sha-256", "md5", "password", "reject"].contains(&&*method) {
            return Err(format!(
                "{method} is not allowed in a host line. Use scram-sha-256, md5, password or reject. For \
                 certificates, add clientcert=verify-full to a hostssl line. ldap, pam and radius need a \
                 local line"
            ));
        }
        let mut certificate = None;
        for option in rest {
            match option.strip_prefix("clientcert=") {
                Some(mode @ ("verify-ca" | "verify-full")) if encrypted == Some(true) => {
                    certificate = Some(mode.to_owned());
                }
                _ => {
                    return Err(
                        "the only options are clientcert=verify-ca and verify-full, for hostssl".into()
                    );
                }
            }
        }
        Ok(Some(Self { encrypted, databases, users, network, method, certificate }))
    }

    /// Whether a role with an MD5 hash can log in by this line.
    pub(crate) fn takes_md5(&self) -> bool {
        ["md5", "password"].contains(&&*self.method)
    }

    pub(crate) fn is_for_replication(&self) -> bool {
        self.databases.iter().any(|name| name == "replication")
    }

    /// Whether [`judge`] needs the [`RoleFacts`] if there is this line.
    pub(crate) fn needs_facts(&self) -> bool {
        self.takes_md5()
            || self.users.iter().any(|name| name.starts_with('+'))
            || self.databases.iter().any(|name| name == "samerole" || name == "samegroup")
    }

    fn fits(&self, login: &Login, ip: IpAddr, is_encrypted: bool, role: &RoleFacts) -> bool {
        let is_database = |name: &String| match name.as_str() {
            "replication" => login.is_physical,
            _ if login.is_physical => false,
            "all" => true,
            "sameuser" => login.database == login.user,
            "samerole" | "samegroup" => role.groups.contains(&login.database),
            _ => unquoted(name).as_bytes() == login.database,
        };
        let is_user = |name: &String| match name.strip_prefix('+') {
            Some(group) => role.groups.contains(&unquoted(group).into_bytes()),
            None => name == "all" || unquoted(name).as_bytes() == login.user,
        };
        self.encrypted.is_none_or(|only| only == is_encrypted)
            && self.network.is_none_or(|network| network.contains(&ip))
            && self.databases.iter().any(is_database)
            && self.users.iter().any(is_user)
    }
}

/// Applies the first line that fits. The error is for the client, in the words that people search for.
pub(crate) fn judge(
    rules: &[HostRule],
    login: &Login,
    origin: &ClientOrigin,
    role: &RoleFacts,
) -> Result<(), String> {
    let ip =
        origin.address.ok_or("the node of this endpoint does not tell a client's address: upgrade it")?.ip();
    let [user, database] = [&login.user, &login.database].map(|name| String::from_utf8_lossy(name));
    let encryption = if origin.is_encrypted { "SSL encryption" } else { "no encryption" };
    let who = format!("host \"{ip}\", user \"{user}\", database \"{database}\", {encryption}");
    let Some(rule) = rules.iter().find(|rule| rule.fits(login, ip, origin.is_encrypted, role)) else {
        return Err(format!("no pg_hba.conf entry for {who}"));
    };
    match (rule.certificate.as_deref(), &origin.certificate) {
        _ if rule.method == "reject" => Err(format!("pg_hba.conf rejects connection for {who}")),
        (Some(_), None) => Err("connection requires a valid client certificate".into()),
        (Some("verify-full"), Some(name)) if name.as_bytes() != login.user => {
            Err(format!("the client's certificate is for \"{name}\", and not for user \"{user}\""))
        }
        _ if role.has_md5_hash && !rule.takes_md5() => {
            Err(format!("password authentication failed for user \"{user}\""))
        }
        _ => Ok(()),
    }
}

/// The fields of a line, split in the same way as in PostgreSQL: a list continues after a comma, everything
/// in quotation marks is text, and a comment ends the line. `None`: a quotation mark is missing.
pub(crate) fn split_fields(line: &str) -> Option<Vec<String>> {
    let (mut fields, mut field, mut is_quoted) = (Vec::new(), String::new(), false);
    for c in line.chars() {
        is_quoted ^= c == '"';
        match c {
            '#' if !is_quoted => break,
            c if is_quoted || !c.is_ascii_whitespace() => field.push(c),
            _ if field.is_empty() || field.ends_with(',') => {}
            _ => fields.push(std::mem::take(&mut field)),
        }
    }
    fields.extend((!field.is_empty()).then_some(field));
    (!is_quoted).then_some(fields)
}

/// The names keep their quotation marks, because `"all"` is no keyword.
fn split_list(field: &str) -> Vec<String> {
    let mut is_quoted = false;
    let names = field.split(|c| {
        is_quoted ^= c == '"';
        c == ',' && !is_quoted
    });
    names.map(str::to_owned).collect()
}

/// Two quotation marks within others stand for one.
fn unquoted(text: &str) -> String {
    let parts = text.split('"').enumerate().collect::<Vec<_>>();
    let is_doubled = |at: usize| at.is_multiple_of(2) && at > 0 && at + 1 < parts.len();
    parts.iter().map(|(at, part)| if part.is_empty() && is_doubled(*at) { "\"" } else { part }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The client is `DATABASE USER ADDRESS`, and then `tls`, or the name in its certificate.
    fn verdict(lines: &[&str], client: &str) -> String {
        let rules: Vec<_> = lines.iter().map(|line| HostRule::parse(line).unwrap().unwrap()).collect();
        let words: Vec<&str> = client.split(' ').collect();
        let login = Login { database: words[0].into(), user: words[1].into(), is_physical: false };
        let origin = ClientOrigin {
            address: Some((words[2].parse::<IpAddr>().unwrap(), 1).into()),
            is_encrypted: words.len() > 3,
            certificate: words.get(3).filter(|name| **name != "tls").map(|name| (*name).to_owned()),
            ..ClientOrigin::default()
        };
        let groups = if words[1] == "ann" { vec!["ann".into(), "staff".into()] } else { Vec::new() };
        let role = RoleFacts { groups, has_md5_hash: words[1] == "old" };
        judge(&rules, &login, &origin, &role).err().unwrap_or("ok".into())
    }

    #[test]
    fn the_first_line_that_fits_counts() {
        let lines = [
            "host all all 10.0.0.9/32 reject # no more",
            "hostssl bank all all scram-sha-256 clientcert=verify-full",
            "hostnossl \"all\", \"a,\"\"b\" +staff 10.0.0.0 255.0.0.0 scram-sha-256",
            "host sameuser,samerole all fd00::/8 scram-sha-256",
            "host replication all all md5",
            "host legacy old all md5",
        ];
        for (client, expected) in [
            ("bank ann 10.0.0.9 ann", "rejects"),
            ("bank ann 10.0.0.8 ann", "ok"),
            ("bank ann 10.0.0.8 bob", "is for \"bob\""),
            ("bank ann 10.0.0.8 tls", "requires a valid"),
            ("bank ann 10.0.0.8", "no pg_hba.conf entry"),
            ("all ann 10.2.0.8", "ok"),
            ("a,\"b ann 10.2.0.8", "ok"),
            ("all ann 10.2.0.8 tls", "no pg_hba.conf entry"),
            ("all ann 11.2.0.8", "no pg_hba.conf entry"),
            ("all bob 10.2.0.8", "no pg_hba.conf entry"),
            ("bob bob fd00::1", "ok"),
            ("staff ann fd00::1", "ok"),
            ("staff bob fd00::1", "no pg_hba.conf entry"),
            ("replication bob 10.0.0.1", "no pg_hba.conf entry"),
            ("old old fd00::1", "authentication failed"),
            ("legacy old fd00::1", "ok"),
        ] {
            let verdict = verdict(&lines, client);
            assert!(
                if expected == "ok" { verdict == "ok" } else { verdict.contains(expected) },
                "{client}: {verdict}"
            );
        }
    }

    #[test]
    fn a_line_that_would_not_hold_is_refused() {
        for (line, why) in [
            ("host all all 10.0.0.1 md5", "length of its network"),
            ("host all all db.example.org md5", "no host name"),
            ("hostssl all all all cert", "clientcert=verify-full"),
            ("host all all all md5 clientcert=verify-ca", "for hostssl"),
            ("host all @admins all md5", "list the names"),
            ("host \"/^a\" all all md5", "list the names"),
            ("host all all", "it needs"),
        ] {
            assert!(HostRule::parse(line).unwrap_err().contains(why), "{line}");
        }
    }
}
