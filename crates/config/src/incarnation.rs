//! The incarnation of a node.
//!
//! The number is not in `trine.toml`, because a tool that manages this file would set the number back.

use std::fs;
use std::io::ErrorKind;

use trine_store::Descriptor;

use super::{Config, ConfigError};

impl Config {
    /// Reads the node's present incarnation from its file.
    ///
    /// # Errors
    /// [`ConfigError`]: the file can't be read, or has no number.
    pub fn read_incarnation(&self) -> Result<u64, ConfigError> {
        let path = self.incarnation_file();
        match fs::read_to_string(&path) {
            Ok(text) => text.trim().parse().map_err(|_| ConfigError::Syntax {
                path,
                line: 1,
                message: "write the number of the same file on another node".to_owned(),
            }),
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(0),
            Err(source) => Err(ConfigError::Read { path, source }),
        }
    }

    /// The identity of this incarnation of the cluster: of its consensus, its data, its folder in the store,
    /// its epochs in DNS, and its numbers of events. Certificates and logins have only the `cluster_id`.
    #[must_use]
    pub fn incarnation_id(&self) -> String {
        match self.incarnation {
            0 => self.cluster_id.clone(),
            number => format!("{}.r{number}", self.cluster_id),
        }
    }

    /// The incarnation that has written a series of the store. `None`: the series is another cluster's.
    #[must_use]
    pub fn incarnation_of(&self, series: &str) -> Option<u64> {
        let rest = series.strip_prefix(&self.cluster_id)?;
        match rest.strip_prefix(".r") {
            Some(rest) => rest.split('.').next()?.parse().ok(),
            None => (rest.is_empty() || rest.starts_with('.')).then_some(0),
        }
    }

    /// Of `all` series, those that this cluster has written in a higher incarnation than `incarnation`.
    #[must_use]
    pub fn later_series<'a>(&self, incarnation: u64, all: &'a [Descriptor]) -> Vec<&'a Descriptor> {
        all.iter().filter(|other| self.incarnation_of(&other.series) > Some(incarnation)).collect()
    }
}
