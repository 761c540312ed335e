//! What becomes of the `pg_hba.conf` of a server whose roles move into a cluster.

use crate::host_rules::{HostRule, split_fields};

/// The end of each refusal.
pub const CHOOSE_RULES: &str = "say who may log in with engine.hba, where [\"host all all all md5\"] admits \
    each role from anywhere with its password";

const OPEN: &str = "host all all all md5";
const LOOPBACK: [&str; 4] =
    ["127.0.0.1/32", "127.0.0.1 255.255.255.255", "::1/128", "::1 ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff"];
const ANYWHERE: [&str; 5] = ["all", "0.0.0.0/0", "0.0.0.0 0.0.0.0", "::/0", ":: ::"];

/// The value of `engine.hba` that keeps out whom these lines have kept out. It is empty for a stock file,
/// which treats all roles alike, and admits them from anywhere or only from its own machine. `visitor` is the
/// role with which the cluster logs in there: lines for it alone say nothing about the others.
///
/// # Errors
/// A line can't hold in a cluster: a text for people.
pub fn former_rules<'a>(
    lines: impl IntoIterator<Item = &'a str>,
    visitor: Option<&str>,
) -> Result<Vec<String>, String> {
    let (mut kept, mut of_visitor, mut is_stock) = (Vec::new(), Vec::new(), true);
    for line in lines {
        let mut fields = split_fields(line).unwrap_or_else(|| vec!["a line with an open quotation".into()]);
        // An option may be a password.
        let options = fields.split_off(fields.iter().take_while(|field| !field.contains('=')).count());
        let refusal = format!("`{}` of its pg_hba.conf can't hold in a cluster", fields.join(" "));
        let refusal = format!("{refusal}: {CHOOSE_RULES}");
        let (kind, databases, users, address, method) = match fields.as_slice() {
            [] => continue,
            [kind, ..] if kind == "local" => continue,
            [kind, databases, users, address @ .., method] if options.is_empty() => {
                (kind, databases, users, address.join(" "), method.as_str())
            }
            _ => return Err(refusal),
        };
        let is_local = LOOPBACK.contains(&&*address);
        // A cluster asks each client for its password.
        let method = if method == "trust" || (method == "ident" && is_local) { "md5" } else { method };
        let rule = format!("{kind} {databases} {users} {address} {method}");
        if !matches!(HostRule::parse(&rule), Ok(Some(_))) {
            return Err(refusal);
        }
        let is_for_all = kind == "host" && users == "all" && databases.split(',').any(|name| name == "all");
        let is_usual = is_for_all && method != "reject" && (is_local || ANYWHERE.contains(&&*address));
        if Some(users.as_str()) == visitor {
            of_visitor.push(users.clone());
        } else {
            is_stock &= is_usual || databases == "replication";
        }
        kept.push(rule);
    }
    match of_visitor.first() {
        Some(role) if is_stock => kept.extend([format!("host all {role} all reject"), OPEN.to_owned()]),
        None if is_stock => kept.clear(),
        _ => {}
    }
    Ok(kept)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEBIAN: &str = "local all postgres peer\n# a comment\n\nhost all all 127.0.0.1/32 scram-sha-256\n\
        host all all ::1/128 ident\nhost replication all 127.0.0.1/32 trust\n";

    fn after_debian(more: &str) -> Result<Vec<String>, String> {
        former_rules(DEBIAN.lines().chain(more.lines()), Some("mover"))
    }

    #[test]
    fn a_stock_file_gives_no_rules_and_any_other_keeps_its_lines() {
        for stock in ["", "host all all all scram-sha-256", "host all all 0.0.0.0 0.0.0.0 trust"] {
            assert_eq!(after_debian(stock), Ok(Vec::new()));
        }
        for own in ["host all bob all reject", "hostssl all all all md5", "host all all 10.0.0.0/8 md5"] {
            assert_eq!(after_debian(own).unwrap()[2..], ["host replication all 127.0.0.1/32 md5", own]);
        }
        let visit = "host all,replication mover 10.0.0.0/16 md5";
        assert_eq!(after_debian(visit).unwrap()[3..], [visit, "host all mover all reject", OPEN]);
    }

    #[test]
    fn a_line_that_can_not_hold_is_refused_without_its_options() {
        for line in
            ["host all all samenet md5", "include more", "host all all all ldap ldapbindpasswd=secret"]
        {
            let why = after_debian(line).unwrap_err();
            assert!(why.contains("can't hold") && !why.contains("secret"), "{why}");
        }
    }
}
