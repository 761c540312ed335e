//! Looks at a client's startup packet: applies the `host` lines, keeps it from indexes in another order, and
//! finds the consumers of changes.

use std::io;
use std::sync::Arc;

use tokio::io::AsyncWriteExt;
use trine_engine_core::EngineError;
use trine_engine_core::common::client_filter::{ClientFilter, Verdict, filtered, refusal};
use trine_engine_core::common::refused_logins;
use trine_engine_core::common::threads::Threads;
use trine_platform::{BoxFuture, BoxStream};
use trine_protocol::ClientOrigin;

use crate::Postgres;
use crate::host_rules::{HostRule, Login, RoleFacts, judge};

/// PostgreSQL's limit for a startup packet, with its length.
const MAX_STARTUP: usize = 10_004;
/// PostgreSQL cuts a name to this many bytes.
const MAX_NAME: usize = 63;
/// What a request for a cancel has in the place of the protocol's version.
const CANCEL: [u8; 4] = [0x04, 0xd2, 0x16, 0x2e];

/// As in `pg_hba.conf`, a superuser is not a member of all roles.
const ROLE: &str = "with recursive me as (select oid, rolpassword from pg_authid where textsend(rolname) \
    = $1), \
    m (id) as (select oid from me union select roleid from pg_auth_members join m on member = id) \
    select array(select textsend(rolname) from m join pg_authid a on a.oid = id), \
    exists (select from me where rolpassword like 'md5%')";

#[derive(Debug, Default, PartialEq, Eq)]
struct Startup {
    login: Login,
    asks_for_changes: bool,
    /// Whether it may be a node's probe or drill.
    looks_own: bool,
}

impl Startup {
    /// Reads a packet as PostgreSQL does: of two values, the later one counts.
    fn parse(packet: &[u8]) -> Self {
        let mut texts = packet.get(8..).unwrap_or_default().split(|byte| *byte == 0);
        let (mut this, mut application) = (Self::default(), &b""[..]);
        while let Some((name @ [_, ..], value)) = texts.next().zip(texts.next()) {
            let cut = || value.get(..MAX_NAME).unwrap_or(value).to_vec();
            match (name, value.to_ascii_lowercase().as_slice()) {
                (b"user", _) => this.login.user = cut(),
                (b"database", _) => this.login.database = cut(),
                (b"application_name", _) => application = value,
                (b"replication", b"database") => this.asks_for_changes = true,
                (b"replication", said) => {
                    this.login.is_physical = matches!(said, [b't' | b'y' | b'1', ..] | b"on")
                }
                _ => {}
            }
        }
        if this.login.database.is_empty() {
            this.login.database = this.login.user.clone();
        }
        this.login.is_physical &= !this.asks_for_changes;
        this.looks_own = this.login.user == b"app" && application.starts_with(b"trine");
        this
    }
}

#[derive(Clone)]
struct LoginFilter {
    postgres: Arc<Postgres>,
    threads: Arc<Threads>,
    database: u32,
    /// `None`: the packet is through.
    origin: Option<ClientOrigin>,
}

impl ClientFilter for LoginFilter {
    fn classify(&mut self, bytes: &[u8]) -> Verdict {
        match bytes.first_chunk().map(|length| u32::from_be_bytes(*length) as usize) {
            _ if self.origin.is_none() => Verdict::Pass(usize::MAX),
            Some(length) => Verdict::Check(length.clamp(4, MAX_STARTUP)),
            None => Verdict::Incomplete,
        }
    }

    fn check(&mut self, packet: Vec<u8>, mut stream: BoxStream) -> BoxFuture<'static, io::Result<BoxStream>> {
        let (origin, Self { postgres, threads, database, .. }) = (self.origin.take(), self.clone());
        let (origin, startup) = (origin.unwrap_or_default(), Startup::parse(&packet));
        Box::pin(async move {
            let rules = HostRule::all(&postgres.tuning.lock().settings.hba);
            let is_exempt = packet.get(4..8) == Some(&CANCEL) || (origin.is_member && startup.looks_own);
            if !rules.is_empty() && !is_exempt {
                // After a request for encryption, the real startup packet would come unseen.
                if packet.get(4..6) != Some(&[0, 3]) {
                    return Ok(fatal("0A000", "unsupported frontend protocol"));
                }
                let (this, user) = (postgres.clone(), startup.login.user.clone());
                let role = match rules.iter().any(HostRule::needs_facts) {
                    true => threads.finish(async move { this.role_facts(&user).await }).await,
                    false => Ok(RoleFacts::default()),
                };
                match role.map(|role| judge(&rules, &startup.login, &origin, &role)) {
                    Ok(Ok(())) => {}
                    Ok(Err(why)) => {
                        refused_logins::note(origin.address);
                        return Ok(fatal("28000", &why));
                    }
                    Err(error) => return Ok(fatal("57P03", &format!("trine: {}", error.chain()))),
                }
            }
            if packet.get(4..6) == Some(&[0, 3]) && !startup.login.is_physical {
                let name = String::from_utf8_lossy(&startup.login.database).into_owned();
                if postgres.lacks_survey(&name) {
                    let (this, name) = (postgres.clone(), name.clone());
                    if let Err(error) =
                        threads.finish(async move { this.survey_for_login(&name).await }).await
                    {
                        return Ok(fatal("57P03", &format!("trine: {}", error.chain())));
                    }
                }
                if let Some((code, why)) = postgres.why_closed(&name) {
                    return Ok(fatal(code, &why));
                }
            }
            stream.write_all(&packet).await?;
            Ok(if startup.asks_for_changes {
                postgres.guard_consumer(&threads, database, stream)
            } else if packet.get(4..6) == Some(&[0, 3]) && !startup.login.is_physical {
                postgres.guard_commits(database, stream, false)
            } else {
                stream
            })
        })
    }
}

fn fatal(code: &str, text: &str) -> BoxStream {
    let fields = format!("SFATAL\0VFATAL\0C{code}\0M{}\0\0", text.replace('\0', ""));
    let length = u32::try_from(fields.len() + 4).unwrap_or(0);
    refusal(text, [b"E", &length.to_be_bytes()[..], fields.as_bytes()].concat())
}

impl Postgres {
    /// Leads a client's connection to the process `database` through the filter.
    pub(crate) fn filter_login(
        self: &Arc<Self>,
        threads: &Arc<Threads>,
        database: u32,
        origin: ClientOrigin,
        stream: BoxStream,
    ) -> BoxStream {
        let (postgres, threads) = (Arc::clone(self), Arc::clone(threads));
        filtered(stream, LoginFilter { postgres, threads, database, origin: Some(origin) })
    }

    async fn role_facts(&self, user: &[u8]) -> Result<RoleFacts, EngineError> {
        let _turn = self.role_lock.lock().await;
        let session = self.session().await?;
        let row = session.client.query_one(ROLE, &[&user]).await;
        self.return_session(session);
        let row = row.map_err(EngineError::sql("show a role for engine.hba"))?;
        Ok(RoleFacts { groups: row.get(0), has_md5_hash: row.get(1) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(parameters: &str) -> Startup {
        Startup::parse(&[&[0; 8], parameters.as_bytes()].concat())
    }

    #[test]
    fn a_packet_is_read_as_by_the_database() {
        let long = "x".repeat(70);
        let login = parse(&format!("user\0a\0user\0{long}\0database\0\0\0user\0b\0")).login;
        assert_eq!((&*login.user, &*login.database), (&long.as_bytes()[..63], &long.as_bytes()[..63]));
        for (parameters, expected) in [
            ("user\0replication\0database\0app\0\0", (false, false)),
            ("replication\0True\0\0", (true, false)),
            ("replication\0off\0\0", (false, false)),
            ("replication\0database\0replication\0on\0\0", (false, true)),
            ("", (false, false)),
        ] {
            let startup = parse(parameters);
            assert_eq!((startup.login.is_physical, startup.asks_for_changes), expected, "{parameters:?}");
        }
    }
}
