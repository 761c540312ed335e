//! Redis. The list is a list of Redis, and each register is a string of Redis. A value consists of a number
//! and a filling. So the values have many lengths, and the client notices a damaged value.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use futures::future::BoxFuture;
use tokio::time::timeout;

use super::{ClientSession, Failure, WorkloadRequest, WorkloadResponse};
use crate::redis::{self, RedisReply};

const LIST: &str = "torture:list";
/// Returns the length and the last value of the list at the same moment.
const READ_LIST_SCRIPT: &str = "return {redis.call('llen', KEYS[1]), redis.call('lindex', KEYS[1], -1)}";

/// A session with Redis.
pub struct Redis(redis::RedisSession);

/// Returns a value as text: its number and the filling.
fn text(value: u64) -> String {
    format!("{value}:{}", "x".repeat(usize::try_from(value * 37 % 1500).unwrap_or(0)))
}

/// Returns the number of a value. Fails if the value is damaged.
fn number(answer: &RedisReply) -> Result<Option<u64>> {
    let found = match answer {
        RedisReply::Bulk(None) => return Ok(None),
        RedisReply::Bulk(Some(found)) => std::str::from_utf8(found).context("a value that is not text")?,
        other => bail!("{other:?} instead of a value"),
    };
    let value: u64 = found.split(':').next().unwrap_or_default().parse().context("a value's number")?;
    ensure!(found == text(value), "value {value} is damaged: {} bytes", found.len());
    Ok(Some(value))
}

fn register(key: u32) -> String {
    format!("torture:{key}")
}

impl Redis {
    /// Opens a session. Each address has the time `each`.
    ///
    /// # Errors
    /// No address accepts a session.
    pub async fn open(dsn: &str, each: Duration) -> Result<Self> {
        redis::RedisSession::connect(dsn, each).await.map(Self)
    }

    /// Returns the current list.
    ///
    /// # Errors
    /// The list can't be read, or a value is damaged.
    pub async fn list(dsn: &str) -> Result<Vec<u64>> {
        let mut session = redis::RedisSession::connect(dsn, Duration::from_secs(10)).await?;
        let answer =
            timeout(Duration::from_secs(60), session.request(&["LRANGE", LIST, "0", "-1"])).await??;
        let RedisReply::Array(list) = answer else { bail!("LRANGE answered {answer:?}") };
        list.iter().map(|item| number(item)?.context("an item of the list that is nothing")).collect()
    }

    async fn execute(&mut self, request: WorkloadRequest) -> Result<WorkloadResponse> {
        let mut response = WorkloadResponse::default();
        match request {
            WorkloadRequest::Append(value) => match self.0.request(&["RPUSH", LIST, &text(value)]).await? {
                RedisReply::Integer(length) => response.length = length.try_into()?,
                other => bail!("RPUSH answered {other:?}"),
            },
            WorkloadRequest::ReadList => {
                match self.0.request(&["EVAL", READ_LIST_SCRIPT, "1", LIST]).await? {
                    RedisReply::Array(found) => {
                        let [RedisReply::Integer(length), last] = found.as_slice() else {
                            bail!("EVAL answered {found:?}")
                        };
                        (response.length, response.value) = ((*length).try_into()?, number(last)?);
                    }
                    other => bail!("EVAL answered {other:?}"),
                }
            }
            WorkloadRequest::Write { key, value } => {
                match self.0.request(&["SET", &register(key), &text(value)]).await? {
                    RedisReply::Status(word) if word == "OK" => {}
                    other => bail!("SET answered {other:?}"),
                }
            }
            WorkloadRequest::Read(key) => {
                response.value = number(&self.0.request(&["GET", &register(key)]).await?)?
            }
        }
        Ok(response)
    }
}

impl ClientSession for Redis {
    fn request(&mut self, request: WorkloadRequest) -> BoxFuture<'_, Result<WorkloadResponse, Failure>> {
        Box::pin(async move {
            self.execute(request).await.map_err(|e| {
                let said = e.to_string();
                if e.is::<std::io::Error>() || said == "closed" {
                    return Failure::unknown("connection");
                }
                // The first word of Redis's message is the kind of the error: READONLY, LOADING, …
                let word = said.split_whitespace().next().unwrap_or_default();
                if word.len() > 2
                    && word.chars().all(|c| c.is_ascii_uppercase())
                    && !said.contains(" answered ")
                {
                    return Failure::unknown(word);
                }
                Failure { impossible: true, ..Failure::unknown(said) }
            })
        })
    }

    /// Redis writes a new append-only file beside the old file, and renames it.
    fn compact(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let _ = self.0.request(&["BGREWRITEAOF"]).await;
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_value_is_distinguished_from_a_whole_one() {
        let answer = |text: &str| RedisReply::Bulk(Some(text.as_bytes().to_vec()));
        assert_eq!(number(&answer(&text(40))).unwrap(), Some(40));
        assert_eq!(number(&RedisReply::Bulk(None)).unwrap(), None);
        assert!(number(&answer("40:xx")).is_err());
        assert!(number(&answer("")).is_err());
    }
}
