//! The drill's clients for Redis. The table is one hash, with a field for each row and one for the label.

use std::collections::BTreeSet;
use std::io;

use async_trait::async_trait;
use percent_encoding::percent_decode_str;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use url::Url;

use crate::session::{DrillSession, Host};
use crate::session_error::{DrillSessionError, DrillStatementError};
use crate::tls::{UriStream, UriTls};

const KEY: &str = "trine_drill";
/// No answer to a drill has a longer line, in bytes.
const MAX_LINE: u64 = 4096;

pub(crate) struct RedisHost(Url, UriTls);

/// Reads a list of URIs, separated by commas or spaces. Each URI names one address.
pub(crate) fn hosts(uris: &str) -> Result<Vec<RedisHost>, DrillSessionError> {
    let invalid = |e| DrillSessionError::Uri(format!("{e}: use redis://user:password@host:port"));
    let each = uris.split([',', ' ']).filter(|uri| !uri.is_empty());
    let one = |uri| {
        let (uri, tls) = UriTls::take_from(uri).map_err(|e| DrillSessionError::Uri(e.to_string()))?;
        Ok(RedisHost(Url::parse(&uri).map_err(invalid)?, tls))
    };
    each.map(one).collect()
}

#[async_trait]
impl Host for RedisHost {
    const LOCATION: (&'static str, &'static str) = ("key trine_drill", "DEL trine_drill");

    async fn open(&self) -> Result<Box<dyn DrillSession>, DrillSessionError> {
        let host = self.0.host_str().ok_or(DrillSessionError::NoHost)?;
        let stream = self.1.connect(host, self.0.port().unwrap_or(6379)).await;
        let stream = stream.map_err(|e| DrillSessionError::Refused(e.to_string()))?;
        let mut session = RedisSession(BufReader::new(stream));
        let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let user = decode(self.0.username());
        let greeted = match self.0.password().map(decode) {
            Some(password) if user.is_empty() => session.ask(&["AUTH", &password]).await,
            Some(password) => session.ask(&["AUTH", &user, &password]).await,
            None => session.ask(&["PING"]).await,
        };
        match greeted.map_err(|e| e.to_string()) {
            Ok(_) => Ok(Box::new(session)),
            Err(why) if why.starts_with("WRONGPASS") || why.starts_with("NOAUTH") => {
                Err(DrillSessionError::Rejected(why))
            }
            Err(why) => Err(DrillSessionError::Refused(why)),
        }
    }
}

struct RedisSession(BufReader<UriStream>);

impl RedisSession {
    /// Sends a command, and returns the values of its answer. The drill's values have no line breaks.
    async fn ask(&mut self, words: &[&str]) -> Result<Vec<String>, DrillStatementError> {
        let parts: Vec<String> = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
        let command = format!("*{}\r\n{}", words.len(), parts.concat());
        self.exchange(&command).await.map_err(|e| DrillStatementError::Failed(e.to_string()))
    }

    async fn exchange(&mut self, command: &str) -> io::Result<Vec<String>> {
        self.0.write_all(command.as_bytes()).await?;
        self.0.flush().await?;
        let (mut values, mut left) = (Vec::new(), 1_usize);
        while left > 0 {
            left -= 1;
            let line = self.line().await?;
            match line.split_at_checked(1) {
                Some(("*", count)) => left = count.parse().map_err(io::Error::other)?,
                Some(("$", "-1")) => {}
                Some(("$", _)) => values.push(self.line().await?),
                Some(("+" | ":", value)) => values.push(value.to_owned()),
                _ => return Err(io::Error::other(line.trim_start_matches('-'))),
            }
        }
        Ok(values)
    }

    async fn line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        (&mut self.0).take(MAX_LINE).read_line(&mut line).await?;
        line.strip_suffix("\r\n").map(str::to_owned).ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }
}

#[async_trait]
impl DrillSession for RedisSession {
    async fn create_table(&mut self, label: &str) -> Result<(), DrillStatementError> {
        let is_new = self.ask(&["EXISTS", KEY]).await? == ["0"]
            && self.ask(&["HSETNX", KEY, "label", label]).await? == ["1"];
        if is_new { Ok(()) } else { Err(DrillStatementError::AlreadyExists) }
    }

    async fn insert(&mut self, id: i64) -> Result<(), DrillStatementError> {
        self.ask(&["HSET", KEY, &id.to_string(), ""]).await.map(drop)
    }

    async fn ids(&mut self, last: i64) -> Result<BTreeSet<i64>, DrillStatementError> {
        let fields = self.ask(&["HKEYS", KEY]).await?;
        Ok(fields.iter().filter_map(|field| field.parse::<i64>().ok()).filter(|id| *id <= last).collect())
    }

    async fn label(&mut self) -> Result<Option<String>, DrillStatementError> {
        Ok(self.ask(&["HGET", KEY, "label"]).await?.pop())
    }

    async fn remove_table(&mut self) -> Result<(), DrillStatementError> {
        self.ask(&["DEL", KEY]).await.map(drop)
    }
}
