//! The hosts and TLS rules of accounts, and which of them can't hold behind an endpoint.

use std::net::IpAddr;

use ipnet::IpNet;
use trine_engine_core::MisplacedAccounts;
use trine_engine_core::{EngineError, Finding};

use crate::dialect::Dialect;
use crate::session::{column, literal};
use crate::state::Mysql;

/// The value of [`AccountRule::tls`] for `REQUIRE SUBJECT`, `ISSUER` or `CIPHER`.
const SPECIFIED: u8 = 3;

#[derive(Debug)]
pub(crate) struct AccountRule {
    user: Vec<u8>,
    host: String,
    /// 0: the account needs no TLS.
    pub(crate) tls: u8,
    /// Whether it is unlocked, and has a password that can be right.
    is_usable: bool,
}

impl AccountRule {
    fn name(&self) -> String {
        format!("{}@{}", literal(&String::from_utf8_lossy(&self.user)), literal(&self.host))
    }

    fn is_for_anywhere(&self) -> bool {
        self.host.bytes().all(|byte| byte == b'%')
    }

    fn is_local(&self) -> bool {
        self.is_for_anywhere() || is_like(b"localhost", self.host.to_ascii_lowercase().as_bytes())
    }

    fn is_only_local(&self) -> bool {
        self.is_local() && !self.is_for_anywhere()
    }

    fn admits(&self, ip: IpAddr) -> bool {
        let masked =
            |(base, mask): (&str, &str)| IpNet::with_netmask(base.parse().ok()?, mask.parse().ok()?).ok();
        match self.host.parse().ok().or_else(|| self.host.split_once('/').and_then(masked)) {
            Some(network) => network.contains(&ip),
            None => self.host.is_empty() || is_like(ip.to_string().as_bytes(), self.host.as_bytes()),
        }
    }
}

/// SQL's `LIKE`, in a time that does not explode with the number of `%`.
fn is_like(text: &[u8], pattern: &[u8]) -> bool {
    let mut ends = vec![0];
    for sign in pattern {
        ends = match sign {
            b'%' => ends.first().map(|first| (*first..=text.len()).collect()).unwrap_or_default(),
            _ => {
                let fits = |at: &&usize| text.get(**at).is_some_and(|byte| byte == sign || *sign == b'_');
                ends.iter().filter(fits).map(|at| at + 1).collect()
            }
        };
    }
    ends.contains(&text.len())
}

/// Whether the database takes the account that a plain server would take at `ip`. MySQL sees the client at
/// `localhost`. MariaDB sees it at `ip` and, on a unix socket, at `localhost` too. `accounts` are those with
/// the name `user`, and the anonymous ones.
pub(crate) fn takes_same_account(
    dialect: Dialect,
    accounts: &[AccountRule],
    user: &[u8],
    ip: IpAddr,
) -> bool {
    let is_seen =
        |account: &AccountRule| account.is_local() || (dialect == Dialect::MariaDb && account.admits(ip));
    // The database converts, unquotes and cuts other names, and could then find an account that is not in the
    // list.
    let is_plain = user.len() <= 32 && user.is_ascii() && !user.starts_with(b"'");
    accounts.iter().all(|account| is_seen(account) == account.admits(ip))
        && (is_plain || accounts.iter().any(|account| account.user == user))
}

impl Mysql {
    /// The accounts that a login with this name can get, or all accounts.
    pub(crate) async fn account_rules(&self, user: Option<&[u8]>) -> Result<Vec<AccountRule>, EngineError> {
        let source = match self.config.dialect {
            Dialect::MariaDb => {
                "coalesce(json_value(priv, '$.ssl_type'), 0), \
                 coalesce(json_value(priv, '$.account_locked'), '0') in ('0', 'false') and \
                 coalesce(json_value(priv, '$.plugin'), '') <> 'unix_socket' and \
                 coalesce(json_value(priv, '$.authentication_string'), '') <> 'invalid' \
                 from mysql.global_priv where (host <> '' or priv not like '%\"is_role\":true%')"
            }
            Dialect::MySql => {
                "cast(ssl_type - 1 as signed), account_locked = 'N' and plugin <> 'auth_socket' \
                 from mysql.user where true"
            }
        };
        let only = user
            .map(|name| format!(" and hex(user) in ('{}', '')", hex::encode_upper(name)))
            .unwrap_or_default();
        let rows =
            self.query_for_client("list its accounts", &format!("select user, host, {source}{only}")).await?;
        let rules = rows.iter().map(|row| AccountRule {
            user: column(row, 0).unwrap_or_default(),
            host: column(row, 1).unwrap_or_default(),
            tls: column(row, 2).unwrap_or_default(),
            is_usable: column(row, 3).unwrap_or(true),
        });
        Ok(rules.collect())
    }

    pub(crate) async fn query_for_client(
        &self,
        action: &'static str,
        query: &str,
    ) -> Result<Vec<mysql_async::Row>, EngineError> {
        let _turn = self.client_lock.lock().await;
        let mut session = self.session().await?;
        let mut rows = session.rows(action, query).await;
        if rows.is_err() {
            // Somebody may have ended the idle connection. No client should fail for this.
            session = self.new_session().await?;
            rows = session.rows(action, query).await;
        }
        rows.inspect(|_| self.return_session(session))
    }

    pub(crate) async fn misplaced_accounts(
        &self,
        keeps_hosts: bool,
    ) -> Result<MisplacedAccounts, EngineError> {
        let mut all = self.account_rules(None).await?;
        // The endpoints refuse the agent's names, and `adopt` gives each account of `app` the same password.
        let is_own = |user: &[u8]| user == b"trine" || user.starts_with(b"trine_");
        all.retain(|rule| !is_own(&rule.user) && (rule.user != b"app" || rule.host != "localhost"));
        let names = |is_meant: &dyn Fn(&AccountRule) -> bool| {
            all.iter().filter(|rule| rule.is_usable && is_meant(rule)).map(AccountRule::name).collect()
        };
        let is_mysql = self.config.dialect == Dialect::MySql;
        let switch = "run `trine set endpoint.account_hosts=true`";
        let shadows = |rule: &AccountRule| {
            let works = |other: &AccountRule| other.is_for_anywhere() || !(is_mysql || other.is_local());
            all.iter().any(|other| other.user == rule.user && works(other))
        };
        let exposed = Finding::warning(
            "accounts for localhost can log in from the network",
            names(&|rule| !keeps_hosts && rule.is_only_local()),
            "The database sees each client of an endpoint at localhost.",
            &format!("create accounts for '%' for the clients that use these, and {switch}"),
        );
        let found = [
            Finding::warning(
                "accounts for certain hosts can't log in",
                names(&|rule| !rule.is_local() && (is_mysql || !keeps_hosts)),
                "The database sees each client of an endpoint at localhost.",
                if is_mysql {
                    "MySQL can't be told a client's address: `rename user … to …@'%'`"
                } else {
                    switch
                },
            ),
            Finding::warning(
                "accounts for localhost keep the others of their name from logging in",
                all.iter()
                    .filter(|rule| keeps_hosts && rule.is_only_local() && shadows(rule))
                    .map(AccountRule::name)
                    .collect(),
                "The database sees each client of an endpoint at localhost, and would take these accounts.",
                "drop these accounts, or give them other names",
            ),
            Finding::warning(
                "accounts that require a subject, an issuer or a cipher can't log in",
                names(&|rule| rule.tls == SPECIFIED),
                "A client's TLS ends at the endpoint.",
                "`alter user … require x509`, and set endpoint.client_ca_file",
            ),
            Finding::note(
                "accounts for localhost can't log in at an endpoint",
                names(&|rule| keeps_hosts && rule.is_only_local() && !shadows(rule)),
                "Each client of an endpoint comes over the network.",
                "give their clients accounts for '%'",
            ),
        ];
        Ok(MisplacedAccounts { exposed, locked_out: found.into_iter().flatten().collect() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_database_gets_a_client_only_for_the_account_of_its_address() {
        let takes = |hosts: &[&str], user: &[u8]| {
            let rule = |host: &&str| AccountRule {
                user: b"u".to_vec(),
                host: (*host).into(),
                tls: 0,
                is_usable: true,
            };
            let accounts: Vec<_> = hosts.iter().map(rule).collect();
            let takes = |dialect| takes_same_account(dialect, &accounts, user, [10, 1, 2, 3].into());
            assert_eq!(takes(Dialect::MariaDb), takes(Dialect::MySql) || hosts.concat().contains("10."));
            takes(Dialect::MySql)
        };
        for other in ["%", "", "11.%", "10.1.2._3", "10.2.0.0/16", "db.example.org"] {
            assert!(takes(&["%", other], b"u"), "{other}");
        }
        for other in ["localhost", "local%", "10.%.3", "10.1.2._", "10.1.0.0/16", "10.0.0.0/255.0.0.0"] {
            assert!(!takes(&["%", other], b"u") && !takes(&[other], b"u"), "{other}");
        }
        assert!(!takes(&[], b"'dba'") && !takes(&[], b"d\xe4") && !takes(&[], &[b'a'; 33]));
    }
}
