//! The clients for Redis. They use Redis's protocol without a library.
//!
//! A write is one transaction. It adds the id as a field to the hash with the table's name, and increments a
//! counter. So the counter must be at least the number of acknowledged writes, and at most the number of
//! acknowledged and unanswered writes together.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use trine_drill::UriStream;

use crate::dsn;

/// The longest accepted answer, in bytes. No answer in the tests is as long.
const LONGEST: usize = 64 << 20;

/// Whether `dsn` is a DSN of Redis: one URI, or several URIs with commas in between. Clients use any of them.
#[must_use]
pub fn is_redis(dsn: &str) -> bool {
    dsn.starts_with("redis://") || dsn.starts_with("rediss://")
}

/// An answer of Redis.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RedisReply {
    /// A word, such as OK.
    Status(String),
    /// A number.
    Integer(i64),
    /// A text. `None`: Redis has no value.
    Bulk(Option<Vec<u8>>),
    /// A list of answers.
    Array(Vec<RedisReply>),
}

/// A session with Redis.
#[derive(Debug)]
pub struct RedisSession {
    stream: BufReader<UriStream>,
}

/// Returns the user and the password of a URI. The user is `None` for the default user.
fn login(uri: &str) -> Result<(Option<&str>, Option<&str>)> {
    let (_, rest) = uri.split_once("://").filter(|_| is_redis(uri)).context("this is no URI of Redis")?;
    let login = rest.rsplit_once('@').map(|(login, _)| login);
    let (user, password) = login
        .map_or((None, None), |l| l.split_once(':').map_or((Some(l), None), |(u, p)| (Some(u), Some(p))));
    Ok((user.filter(|u| !u.is_empty()), password))
}

impl RedisSession {
    /// Connects to the first address that accepts a session.
    ///
    /// # Errors
    /// No address accepts a session. Returns the last error.
    pub async fn connect(dsn: &str, within: Duration) -> Result<Self> {
        dsn::connect_first(dsn, within, Self::connect_one).await
    }

    async fn connect_one(uri: &str) -> Result<Self> {
        let (user, password) = login(uri)?;
        let stream = dsn::stream_to(uri).await?;
        let mut session = Self { stream: BufReader::new(stream) };
        match (user, password) {
            (Some(user), Some(password)) => session.request(&["AUTH", user, password]).await?,
            (None, Some(password)) => session.request(&["AUTH", password]).await?,
            _ => session.request(&["PING"]).await?,
        };
        Ok(session)
    }

    /// Sends one command, and returns the answer.
    ///
    /// # Errors
    /// The connection breaks, or Redis answers with an error.
    pub async fn request(&mut self, command: &[&str]) -> Result<RedisReply> {
        self.send(&[command]).await?;
        self.answer().await
    }

    async fn send(&mut self, commands: &[&[&str]]) -> Result<()> {
        let mut text = String::new();
        for words in commands {
            text.push_str(&format!("*{}\r\n", words.len()));
            words.iter().for_each(|w| text.push_str(&format!("${}\r\n{w}\r\n", w.len())));
        }
        self.stream.write_all(text.as_bytes()).await?;
        Ok(self.stream.flush().await?)
    }

    async fn answer(&mut self) -> Result<RedisReply> {
        let line = self.line().await?;
        let (kind, rest) = line.split_at_checked(1).context("an empty answer")?;
        Ok(match kind {
            "+" => RedisReply::Status(rest.to_owned()),
            "-" => bail!("{rest}"),
            ":" => RedisReply::Integer(rest.parse()?),
            "$" if rest == "-1" => RedisReply::Bulk(None),
            "$" => {
                let length: usize = rest.parse()?;
                ensure!(length <= LONGEST, "an answer of {length} bytes");
                let mut text = vec![0; length + 2];
                self.stream.read_exact(&mut text).await?;
                text.truncate(length);
                RedisReply::Bulk(Some(text))
            }
            "*" => {
                let mut list = Vec::new();
                for _ in 0..rest.parse::<i64>()?.max(0) {
                    list.push(Box::pin(self.answer()).await?);
                }
                RedisReply::Array(list)
            }
            _ => bail!("an answer that is none: {line:?}"),
        })
    }

    async fn line(&mut self) -> Result<String> {
        let mut line = String::new();
        ensure!(self.stream.read_line(&mut line).await? > 0, "closed");
        Ok(line.trim_end().to_owned())
    }

    /// Writes an id, as one transaction.
    pub(crate) async fn write(&mut self, table: &str, id: i64, client: usize) -> Result<()> {
        let (id, client, counter) = (id.to_string(), client.to_string(), counter(table));
        self.send(&[&["MULTI"], &["HSET", table, &id, &client], &["INCR", &counter], &["EXEC"]]).await?;
        for _ in 0..3 {
            self.answer().await?;
        }
        match self.answer().await? {
            RedisReply::Array(done) if done.len() == 2 => Ok(()),
            other => bail!("EXEC answered {other:?}"),
        }
    }
}

/// Returns the name of the counter that belongs to a table.
pub(crate) fn counter(table: &str) -> String {
    format!("{table}:writes")
}

/// Returns the ids that are in the table, and the counter.
///
/// # Errors
/// The connection breaks, or Redis answers with an error.
pub async fn written_ids(dsn: &str, table: &str) -> Result<(BTreeSet<i64>, u64)> {
    let mut session = RedisSession::connect(dsn, Duration::from_secs(10)).await?;
    let RedisReply::Array(keys) = session.request(&["HKEYS", table]).await? else {
        bail!("HKEYS did not answer with a list")
    };
    let id = |a: &RedisReply| match a {
        RedisReply::Bulk(Some(text)) => Ok(std::str::from_utf8(text)?.parse()?),
        other => bail!("{other:?} is not an id"),
    };
    let ids = keys.iter().map(id).collect::<Result<_>>()?;
    let count = match session.request(&["GET", &counter(table)]).await? {
        RedisReply::Bulk(Some(text)) => std::str::from_utf8(&text)?.parse()?,
        _ => 0,
    };
    Ok((ids, count))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uris_are_taken_apart() {
        assert_eq!(login("redis://:pw@127.0.0.1:6432").unwrap(), (None, Some("pw")));
        assert_eq!(login("redis://app:pw@[::1]:1/").unwrap(), (Some("app"), Some("pw")));
        assert_eq!(login("redis://h:1").unwrap(), (None, None));
        assert!(login("http://h:1").is_err());
    }
}
