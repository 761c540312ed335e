//! A profile in the files of Amazon's tools: `~/.aws/config` and `~/.aws/credentials`.

use std::collections::BTreeMap;
use std::env;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use jiff::Timestamp;
use object_store::aws::AwsCredential;
use object_store::{CredentialProvider, Error};
use serde_json::Value;
use tokio::process::Command;
use tokio::sync::Mutex;
use tokio::time::timeout;
use trine_platform::{Blocking, BootClock, Clock, ini_sections, run_program};

/// How long credentials are used at least before they are fetched again. Tools rotate the keys in a file.
const MIN_USE: Duration = Duration::from_secs(15);
/// How long before their end credentials are renewed.
const RENEW_BEFORE: Duration = Duration::from_secs(300);
/// How long a program may take to print credentials.
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(50);
/// With one of these settings, the credentials come from a login or a role. Amazon's own program gets them.
const NEEDS_AWS_CLI: [&str; 4] = ["role_arn", "sso_session", "sso_start_url", "login_session"];

pub(super) fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

/// The settings of a profile.
#[derive(Default)]
pub(super) struct Profile {
    name: String,
    settings: BTreeMap<String, String>,
}

impl Profile {
    /// The profile of `AWS_PROFILE`. Without this variable, the default profile if the credentials come from
    /// it, and otherwise an empty one. This blocks.
    pub(super) fn chosen() -> Result<Self, String> {
        let Some(name) = variable("AWS_PROFILE") else {
            return Ok(Self::read("default").ok().filter(|p| p.credentials().is_some()).unwrap_or_default());
        };
        Self::read(&name).or_else(|why| if has_own_credentials() { Ok(Self::default()) } else { Err(why) })
    }

    fn read(name: &str) -> Result<Self, String> {
        let home = env::home_dir().unwrap_or_else(|| "/".into());
        let path = |own, usual| variable(own).map_or_else(|| home.join(usual), PathBuf::from);
        let config = path("AWS_CONFIG_FILE", ".aws/config");
        let keys = path("AWS_SHARED_CREDENTIALS_FILE", ".aws/credentials");
        let mut sections = [ini_sections(&config), ini_sections(&keys)].concat();
        sections
            .retain(|(title, _)| title.trim_start_matches("profile ").trim_matches([' ', '"', '\'']) == name);
        if sections.is_empty() {
            let (config, keys) = (config.display(), keys.display());
            return Err(format!(
                "can't read the profile {name} from {config} or {keys}: check AWS_PROFILE and the files"
            ));
        }
        // Later settings win.
        let given = sections.into_iter().flat_map(|(_, all)| all).filter(|(_, value)| !value.is_empty());
        let settings = given.map(|(key, value)| (key.to_lowercase(), value)).collect();
        Ok(Self { name: name.to_owned(), settings })
    }

    pub(super) fn get(&self, key: &str) -> Option<String> {
        self.settings.get(key).cloned()
    }

    /// `None`: the profile has no credentials, or those of the variables come first.
    pub(super) fn credentials(&self) -> Option<ProfileCredentials> {
        let has_some = self.get("aws_access_key_id").is_some() || self.program().is_some();
        let provider = || ProfileCredentials { name: self.name.clone(), last: Mutex::default() };
        (has_some && !has_own_credentials()).then(provider)
    }

    /// The program that prints the credentials, and its name for people.
    fn program(&self) -> Option<(Command, &'static str)> {
        if NEEDS_AWS_CLI.iter().any(|key| self.settings.contains_key(*key)) {
            let mut command = Command::new("aws");
            command.args(["configure", "export-credentials", "--profile", &self.name]);
            return Some((command, "`aws configure export-credentials` (AWS CLI 2)"));
        }
        let line = self.get("credential_process").filter(|_| self.get("aws_access_key_id").is_none())?;
        let mut command = Command::new("/bin/sh");
        command.args(["-c", &format!("exec {line}")]);
        Some((command, "its credential_process"))
    }

    /// Returns the credentials, and their end as the time since the Unix epoch.
    async fn fetch(&self) -> Result<(AwsCredential, Duration), String> {
        let Some((command, title)) = self.program() else {
            let keys = ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"];
            return Ok((credential(keys, |key| self.get(key))?, Duration::ZERO));
        };
        let output = timeout(PROGRAM_TIMEOUT, run_program(command, &[])).await;
        let output = output.unwrap_or_else(|late| Err(late.into()));
        let output = output.map_err(|error| format!("can't run {title}: {error}"))?;
        if !output.status.success() {
            return Err(format!("{title} fails: {}", String::from_utf8_lossy(&output.stderr).trim()));
        }
        let printed: Value =
            serde_json::from_slice(&output.stdout).map_err(|_| format!("{title} prints no JSON"))?;
        let field = |key: &str| printed.get(key)?.as_str().map(str::to_owned);
        let parse = |text: String| text.parse::<Timestamp>().ok()?.as_duration().try_into().ok();
        let end = field("Expiration").map_or(Some(Duration::MAX), parse).unwrap_or_default();
        Ok((credential(["AccessKeyId", "SecretAccessKey", "SessionToken"], field)?, end))
    }
}

fn has_own_credentials() -> bool {
    variable("AWS_ACCESS_KEY_ID").or_else(|| variable("AWS_WEB_IDENTITY_TOKEN_FILE")).is_some()
}

fn credential(
    [id, secret, token]: [&str; 3],
    find: impl Fn(&str) -> Option<String>,
) -> Result<AwsCredential, String> {
    // The values go into headers.
    let find = |key| find(key).filter(|value| !value.is_empty() && !value.contains(char::is_control));
    let need = |key| find(key).ok_or_else(|| format!("{key} is missing"));
    Ok(AwsCredential { key_id: need(id)?, secret_key: need(secret)?, token: find(token) })
}

/// Provides the credentials of a profile.
#[derive(derive_more::Debug)]
#[debug("ProfileCredentials({})", name)]
pub(super) struct ProfileCredentials {
    name: String,
    /// When the credentials are fetched again, as the time since the Unix epoch, and the last ones.
    last: Mutex<Option<(Duration, Arc<AwsCredential>)>>,
}

#[async_trait]
impl CredentialProvider for ProfileCredentials {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> Result<Arc<AwsCredential>, Error> {
        let mut last = self.last.lock().await;
        if let Some((_, kept)) = last.as_ref().filter(|(due, _)| BootClock.wall() < *due) {
            return Ok(kept.clone());
        }
        let name = self.name.clone();
        let fetched = async { Blocking::Threads.run(move || Profile::read(&name)).await?.fetch().await };
        let (fresh, end) = fetched.await.map_err(|why| Error::Generic {
            store: "S3",
            source: format!("the profile {} gives no credentials: {why}", self.name).into(),
        })?;
        let due = end.saturating_sub(RENEW_BEFORE).max(BootClock.wall() + MIN_USE);
        Ok(last.insert((due, Arc::new(fresh))).1.clone())
    }
}
