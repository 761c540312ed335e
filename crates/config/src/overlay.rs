//! Lays the cluster specification over a node's file.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use toml::Value;
use trine_platform::MachineSize;
use trine_protocol::{NodeSpecification, Values};

use crate::SettingEffect;
use crate::fields::Field;
use crate::file::ConfigDocument;
use crate::spelling::key_spelling;
use crate::{Config, ConfigError, SettingKey, file_only};

/// The file in `state/` with the [`NodeSpecification`] that the node has last loaded. A node needs it before
/// it can ask consensus.
pub const SPECIFICATION_FILE: &str = "specification.json";

/// The field of this file with the checksum of the others. Earlier versions neither write nor read it.
const CHECKSUM: &str = "checksum";

/// The content of [`SPECIFICATION_FILE`].
#[must_use]
pub fn encode_specification(specification: &NodeSpecification) -> String {
    let mut json = serde_json::json!(specification);
    let sum = checksum(&json);
    json.as_object_mut().map(|fields| fields.insert(CHECKSUM.to_owned(), sum));
    json.to_string()
}

/// Reads the content of [`SPECIFICATION_FILE`]. `None`: it is damaged.
#[must_use]
pub fn decode_specification(content: &[u8]) -> Option<NodeSpecification> {
    let mut json: serde_json::Value = serde_json::from_slice(content).ok()?;
    let is_intact = json.as_object_mut()?.remove(CHECKSUM).is_none_or(|sum| sum == checksum(&json));
    serde_json::from_value(json).ok().filter(|_| is_intact)
}

fn checksum(json: &serde_json::Value) -> serde_json::Value {
    format!("{:016x}", xxhash_rust::xxh3::xxh3_64(json.to_string().as_bytes())).into()
}

/// What a [`Config`] was made from.
#[derive(Clone, Default, PartialEq, Eq, derive_more::Debug)]
#[debug("ConfigSource(…)")] // The file may contain credentials.
pub struct ConfigSource {
    pub(crate) text: String,
    in_file: BTreeSet<String>,
    file_values: Values,
    specified: Values,
    /// The keys that have a meaning in this configuration, and their values.
    pub(crate) effective: BTreeMap<String, Option<String>>,
    pub(crate) machine: Option<MachineSize>,
}

pub(crate) fn parse_file(path: &Path, text: &str) -> Result<Config, ConfigError> {
    let mut config = parse(path, crate::canonical_toml(text), &NodeSpecification::default())?;
    config.source.file_values = config.values();
    Ok(config)
}

fn parse(path: &Path, text: String, specification: &NodeSpecification) -> Result<Config, ConfigError> {
    let mut document = ConfigDocument::parse(path, &text)?;
    let fields = &mut document.fields;
    let in_file = fields.written.keys().cloned().collect();
    for (key, value) in &specification.values {
        let key = key_spelling(key);
        let value = value.parse::<Value>().map_err(|e| fields.value_error(None, &key, "…", e.message()))?;
        if let Some(why) = file_only::why_not(fields.get("engine.kind")?, &key, &value) {
            return Err(fields.value_error(None, &key, "…", &why));
        }
        fields.written.insert(key, Field { value, offsets: Vec::new() });
    }
    let config = document.config(specification.members.as_ref())?;
    document.fields.read_other_rows(&config)?;
    let effective = document.fields.effective.take().into_iter();
    let effective = effective.map(|(key, value)| (key, value.map(|value| value.to_string()))).collect();
    let specified = specification.values.clone();
    let source =
        ConfigSource { text, in_file, file_values: Values::new(), specified, effective, machine: None };
    Ok(Config { source, ..config })
}

impl Config {
    /// The node's file as it was read, with this specification in the place of the present one. The keys of
    /// a store or an autoscaling that the file does not have are without effect.
    ///
    /// # Errors
    /// [`ConfigError`]: a value is not allowed, or the specification must not set a key.
    pub fn with_specification(&self, specification: &NodeSpecification) -> Result<Self, ConfigError> {
        let mut config = parse(&self.file, self.source.text.clone(), specification)?;
        config.source.file_values = self.file_values();
        config.incarnation = self.incarnation;
        Ok(self.machine().cloned().into_iter().fold(config, Self::with_machine))
    }

    /// The same with the specification that the node has last loaded, if there is one. A node does without a
    /// damaged one until consensus gives it back.
    ///
    /// # Errors
    /// [`ConfigError`]: the specification can't be read, or does not fit the file.
    pub fn with_stored_specification(self) -> Result<Self, ConfigError> {
        let path = self.state_dir().join(SPECIFICATION_FILE);
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(source) => match source.kind() {
                // Who may not read the node's state can only ask its API.
                ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::PermissionDenied => {
                    return Ok(self);
                }
                _ => return Err(ConfigError::Read { path, source }),
            },
        };
        let unusable = |message| ConfigError::Syntax { path: path.clone(), line: 1, message };
        let stored = match decode_specification(&bytes) {
            Some(stored) => stored,
            // A new consensus group gets the specification from this file.
            None if self.seed_marker().exists() => {
                return Err(unusable(
                    "is damaged: copy this file from another node, or delete it".to_owned(),
                ));
            }
            None => return Ok(self),
        };
        self.with_specification(&stored).map_err(|e| {
            unusable(format!("what `trine set` has set does not fit {}: {e}", self.file.display()))
        })
    }

    /// Each key that the specification can hold and that has a meaning here, with its value.
    pub fn settable_keys(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        let all = self.source.effective.iter().map(|(key, value)| (key.as_str(), value.as_deref()));
        all.filter(|(key, _)| file_only::is_settable(key))
    }

    /// The value of each of these keys that has one, defaults included. Equal values are spelt alike. They
    /// may contain credentials: see [`shown_value`](crate::shown_value).
    #[must_use]
    pub fn values(&self) -> Values {
        self.settable_keys().filter_map(|(key, value)| Some((key.to_owned(), value?.to_owned()))).collect()
    }

    /// Like [`values`](Self::values), but also with the keys that only the file can hold.
    #[must_use]
    pub fn every_value(&self) -> Values {
        self.source.effective.iter().filter_map(|(key, value)| Some((key.clone(), value.clone()?))).collect()
    }

    /// What [`values`](Self::values) would be without a specification.
    #[must_use]
    pub fn file_values(&self) -> Values {
        self.source.file_values.clone()
    }

    /// The values that come from the specification.
    #[must_use]
    pub fn specified(&self) -> &Values {
        &self.source.specified
    }

    /// Whether the file names a key.
    #[must_use]
    pub fn is_in_file(&self, key: &str) -> bool {
        self.source.in_file.contains(key)
    }

    /// The keys that differ in `new`, and that an agent reads only when it starts.
    #[must_use]
    pub fn keys_needing_agent_restart(&self, new: &Self) -> Vec<String> {
        let differs = |key: &&SettingKey| {
            key.effect == SettingEffect::AgentRestart
                && self.source.effective.get(key.name) != new.source.effective.get(key.name)
        };
        let mut keys: Vec<_> =
            crate::keys::KEYS.iter().filter(differs).map(|key| key.name.to_owned()).collect();
        // A volume gets the size of its journal when the agent starts.
        let percent = [self, new].map(|config| config.source.effective.get(crate::MACHINE_PERCENT));
        if self.volume.is_some() && percent[0] != percent[1] {
            keys.push(crate::MACHINE_PERCENT.to_owned());
        }
        keys
    }
}
