//! The rules for connections: the agent, the endpoints through the unix socket, administrators on this
//! machine, and the other nodes with their certificates may connect.

use trine_engine_core::{BadSetting, EngineError, SettingName};

use crate::host_rules::{HostRule, split_fields};

/// The authentication methods that are allowed in a user's line: methods that ask for a password, and
/// `reject`.
const METHODS: [&str; 8] = ["scram-sha-256", "md5", "password", "ldap", "pam", "radius", "bsd", "reject"];

/// Checks the user's lines.
pub(super) fn check(lines: &[String]) -> Result<(), EngineError> {
    for line in lines {
        check_line(line).map_err(|why| {
            let why = format!("engine.hba: {line:?} can't be used: {why}");
            EngineError::Config(BadSetting { why, setting: Some(line.clone()), name: SettingName::Accepted })
        })?;
    }
    Ok(())
}

fn check_line(line: &str) -> Result<(), String> {
    if line.contains(['\n', '\r', '\0']) || line.trim_end().ends_with('\\') {
        return Err("each entry must be one line".into());
    }
    if HostRule::parse(line)?.is_some() {
        return Ok(());
    }
    let fields = split_fields(line).unwrap_or_default();
    let mut words = fields.iter().map(|field| field.replace('"', ""));
    if words.next().as_deref() != Some("local") {
        return Err("a line must begin with local, host, hostssl or hostnossl".into());
    }
    match words.nth(2).as_deref() {
        None => Err("it needs a database, a user and a method: local app app scram-sha-256".into()),
        Some(method) if METHODS.contains(&method) => Ok(()),
        Some(method @ ("trust" | "peer" | "ident")) => Err(format!(
            "{method} would accept clients from other machines without a password, because the endpoints \
             connect to the same socket as the agent's user: use scram-sha-256. Administrators on this \
             machine need no password for `trine sql`"
        )),
        Some(method) => Err(format!("{method} is not allowed. Use one of: {}", METHODS.join(", "))),
    }
}

/// The text of `pg_hba.conf`. The first matching line counts, so the user's lines can't lock out the agent.
///
/// `admin` is the operating system user who may log in as `trine_admin` without a password: the database's
/// user. The rules can't tell one unix socket from another, and clients of the endpoints arrive as the
/// agent's user. So `admin` must be `None` if the agent runs as the database's user. `trine_admin` then needs
/// a password.
pub(super) fn render(lines: &[String], admin: Option<&str>) -> String {
    let method = if admin.is_some() { "peer map=trine_admin" } else { "scram-sha-256" };
    let local = lines.iter().filter(|line| !matches!(HostRule::parse(line), Ok(Some(_))));
    let mut own = local.map(|l| format!("{}\n", l.trim())).collect::<String>();
    // PostgreSQL must admit what the host lines admit. `client_login.rs` refuses the rest. The method md5
    // uses SCRAM where it can.
    let rules = HostRule::all(lines);
    let takes_md5 = rules.is_empty() || rules.iter().any(HostRule::takes_md5);
    if rules.iter().any(HostRule::is_for_replication) {
        own.push_str(if takes_md5 {
            "local replication all md5\n"
        } else {
            "local replication all scram-sha-256\n"
        });
    }
    if takes_md5 {
        own.push_str("local all all md5\n");
    }
    format!(
        "# Written by trine at every start. Your own lines: engine.hba in trine.toml.\n\
         local all trine scram-sha-256\n\
         local all trine_move scram-sha-256\n\
         local all trine_admin {method}\n\
         local all trine_replication reject\n\
         {own}\
         local all all scram-sha-256\n\
         hostssl replication trine_replication all cert map=trine\n\
         hostssl postgres trine_replication all cert map=trine\n"
    )
}

/// The text of `pg_ident.conf`. Without patterns for `names`, every certificate of the cluster's CA belongs
/// to a node. For `admin`, see [`render`].
pub(super) fn render_ident(admin: Option<&str>, names: &[String]) -> String {
    let names = names.iter().map(String::as_str).chain(names.is_empty().then_some("^.*$"));
    let nodes: String = names.map(|name| format!("trine /{name} trine_replication\n")).collect();
    let admin = admin.map(|name| format!("trine_admin \"{name}\" trine_admin\n")).unwrap_or_default();
    format!("# Written by trine at every start.\n{nodes}{admin}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_whom_clients_arrive_as_needs_a_password() {
        let own = ["local all all reject".to_owned()];
        let line = |text: &str| {
            let all = text.lines().filter(|l| l.starts_with("local all "));
            all.take_while(|l| *l != own[0]).find(|l| l.contains("trine_admin")).map(str::to_owned)
        };
        assert_eq!(
            line(&render(&own, Some("postgres"))).unwrap(),
            "local all trine_admin peer map=trine_admin"
        );
        assert!(render_ident(Some("postgres"), &[]).ends_with("\ntrine_admin \"postgres\" trine_admin\n"));
        assert_eq!(line(&render(&own, None)).unwrap(), "local all trine_admin scram-sha-256");
        assert!(!render_ident(None, &[]).contains("trine_admin"));
    }

    #[test]
    fn only_local_lines_that_ask_for_a_password() {
        for line in [
            "local app app scram-sha-256",
            "local  all  all  reject   # trust",
            "local \"my db\", other \"all\",x\tldap ldapserver=a ldapprefix=\"b c\"",
            "local all +staff \"pam\" pamservice=trust",
        ] {
            check(&[line.into()]).unwrap_or_else(|e| panic!("{e}"));
        }
        for (line, why) in [
            ("host all all 0.0.0.0/0 trust", "is not allowed"),
            ("local all", "needs a database"),
            ("local all all # scram-sha-256", "needs a database"),
            ("include other.conf", "must begin with local"),
            ("local a b trust\nhost all all all trust", "one line"),
            ("local a b scram-sha-256 \\", "one line"),
            ("local app app trust", "without a password"),
            ("local all root peer", "without a password"),
            ("local all all peer map=x", "without a password"),
            ("local all all ident", "without a password"),
            ("local all \"all\" \"trust\"", "without a password"),
            ("local \"a scram-sha-256\" b trust", "without a password"),
            ("local a, scram-sha-256 b trust", "without a password"),
            ("local a b, md5 trust md5", "without a password"),
            ("local all all cert", "is not allowed"),
            ("local all all Trust", "is not allowed"),
            ("local all \"all md5", "quotation"),
        ] {
            let refusal = check(&[line.into()]).expect_err(line).to_string();
            assert!(refusal.contains(why), "{line}: {refusal}");
        }
    }
}
