//! Takes requests about users and databases on any node, and carries them out on the primary.

use std::sync::Arc;
use std::time::Duration;

use rand::distr::{Alphanumeric, SampleString};
use serde::Serialize;
use serde::de::DeserializeOwned;
use trine_api::{ApiError, ApplicationOutcome, ApplicationRequest, GrantRequest, Uris};
use trine_config::EngineKind;
use trine_engine_core::{Accounts, EngineError};
use trine_protocol::ApplicationChange::{CreateDatabase, CreateUser, DropDatabase, DropUser, SetPassword};
use trine_protocol::{Actor, ApplicationChange, Applications, Change, EventKind, Evidence};
use trine_transport::CallError;

use super::Context;
use super::plan::{is_reserved, ordinary_user, plan};

/// Shorter than the API's own limit, so that the caller hears where to look.
const TIMEOUT: Duration = Duration::from_secs(18);
const LOCALE_TIMEOUT: Duration = Duration::from_secs(4);
/// MySQL's limit.
const MAX_PASSWORD_BYTES: usize = 256;
const LOOK: &str = "see `trine user list` and `trine database list` for what was done";

pub(crate) async fn list(node: &Context) -> Result<Applications, ApiError> {
    ask_primary(node, "applications/list", &()).await
}

pub(crate) async fn change(
    node: &Context,
    request: ApplicationRequest,
    actor: Actor,
) -> Result<ApplicationOutcome, ApiError> {
    ask_primary(node, "applications/change", &(request, actor)).await
}

pub(crate) async fn grant(
    node: &Context,
    request: GrantRequest,
    actor: Actor,
) -> Result<ApplicationOutcome, ApiError> {
    ask_primary(node, "applications/grant", &(request, actor)).await
}

fn accounts(node: &Context) -> Result<Arc<dyn Accounts>, ApiError> {
    node.accounts.clone().ok_or_else(|| {
        ApiError::wrong_use(
            "on a volume, trine replicates files and does not know the database's users or databases: manage \
             them with the database's own client, for example in `trine sql`",
        )
    })
}

async fn ask_primary<T: DeserializeOwned>(
    node: &Context,
    method: &str,
    request: &(impl Serialize + Sync),
) -> Result<T, ApiError> {
    accounts(node)?;
    let state = node.state();
    let primary = state.primary().ok_or_else(no_primary)?;
    match node.peers.call(primary, method, request, TIMEOUT).await {
        Ok(answer) => answer,
        Err(error @ CallError::Unreachable { .. }) => Err(ApiError::failed(format!("{error}: try again"))),
        Err(error) => Err(ApiError::unknown(format!("{error}: {LOOK}"))),
    }
}

fn no_primary() -> ApiError {
    ApiError::failed("no primary takes writes now, and nothing was changed: see `trine status`")
}

pub(crate) async fn list_here(node: &Context) -> Result<Applications, ApiError> {
    node.serving.epoch().ok_or_else(no_primary)?;
    let mut all = accounts(node)?.applications().await.map_err(|e| ApiError::failed(e.chain()))?;
    all.users.retain(|user| !is_reserved(&user.name));
    all.databases.retain(|database| !is_reserved(&database.name));
    Ok(all)
}

pub(crate) async fn change_here(
    node: &Arc<Context>,
    (request, actor): (ApplicationRequest, Actor),
) -> Result<ApplicationOutcome, ApiError> {
    // The plan holds only if no other change comes in between.
    let (engine, lock) = (accounts(node)?, node.account_lock.clone().lock_owned().await);
    let present = list_here(node).await?;
    let steps = plan(&request.change, &present, node.config().engine.kind).map_err(ApiError::wrong_use)?;
    if let CreateDatabase { locale: Some(locale), .. } = &request.change {
        check_locale(node, locale).await?;
    }
    let password = choose_password(&steps, request.password).map_err(ApiError::wrong_use)?;
    let mut outcome = ApplicationOutcome { steps: describe(&steps, &present), ..Default::default() };
    if request.dry_run {
        return Ok(outcome);
    }
    let (this, secret) = (node.clone(), password.clone().unwrap_or_default());
    // A caller who gives up must leave neither half a change, nor a change without its event.
    let work = tokio::spawn(async move {
        let _lock = lock;
        for step in steps {
            engine.change_applications(&step, &secret).await.map_err(change_failed)?;
            let (kind, text) = (EventKind::ConfigurationChange, step.to_string());
            tracing::info!(actor = actor.name, "{text}");
            let event = Change::RecordEvent { kind, text, evidence: Evidence::default() };
            this.propose_as(Some(actor.clone()), event).await;
        }
        Ok::<(), ApiError>(())
    });
    work.await.map_err(|error| ApiError::unknown(format!("{error}: {LOOK}")))??;
    let (user, database) = match &request.change {
        CreateUser { name, database, .. } => (name, database.as_ref()),
        SetPassword { name } => (name, present.user(name).and_then(|user| user.databases.first())),
        CreateDatabase { name, owner, .. } => (owner.as_ref().unwrap_or(name), Some(name)),
        DropUser { .. } | DropDatabase { .. } => return Ok(outcome),
    };
    outcome.uris = Some(uris(node, user, password.as_deref().unwrap_or_default(), database.unwrap_or(user)));
    outcome.hint = match (database, &password) {
        (None, _) => {
            Some(format!("the user has no database yet: trine database create {user} --owner {user}"))
        }
        (_, None) => {
            Some(format!("add the password of {user} to the URIs; `trine user password` sets a new one"))
        }
        _ => None,
    };
    Ok(ApplicationOutcome { password, ..outcome })
}

/// A node that lacks the locale of a database could not open it, not even after a failover.
async fn check_locale(node: &Context, locale: &str) -> Result<(), ApiError> {
    for name in node.state().members.keys() {
        let answer: Result<Result<(), String>, _> =
            node.peers.call(name, "applications/locale", &locale, LOCALE_TIMEOUT).await;
        answer.unwrap_or_else(|error| Err(error.to_string())).map_err(|why| {
            ApiError::failed(format!(
                "each node must have the locale {locale}, and nothing was changed. {name}: {why}"
            ))
        })?;
    }
    Ok(())
}

pub(crate) async fn check_locale_here(node: &Context, locale: String) -> Result<(), String> {
    accounts(node).map_err(|error| error.message)?.check_locale(&locale).await.map_err(|error| error.chain())
}

pub(crate) async fn grant_here(
    node: &Context,
    (GrantRequest { user, right, .. }, actor): (GrantRequest, Actor),
) -> Result<ApplicationOutcome, ApiError> {
    let (engine, _lock) = (accounts(node)?, node.account_lock.lock().await);
    let present = list_here(node).await?;
    let databases = &ordinary_user(&present, &user).map_err(ApiError::wrong_use)?.databases;
    if user == "app" && right == trine_protocol::UserRight::ChangeData {
        return Err(ApiError::wrong_use(
            "a consumer needs a user of its own: trine user create cdc --database app --read-only --grant \
             change-data",
        ));
    }
    let steps = engine.grant_right(&user, databases, right).await.map_err(change_failed)?;
    let (kind, text) = (EventKind::ConfigurationChange, steps.first().cloned().unwrap_or_default());
    node.propose_as(Some(actor), Change::RecordEvent { kind, text, evidence: Evidence::default() }).await;
    Ok(ApplicationOutcome { steps, ..Default::default() })
}

fn change_failed(error: EngineError) -> ApiError {
    match error {
        EngineError::Config(bad) => ApiError::wrong_use(bad.why),
        other => ApiError::unknown(format!("{}: {LOOK}", other.chain())),
    }
}

/// `None`: these steps set no password.
fn choose_password(steps: &[ApplicationChange], given: Option<String>) -> Result<Option<String>, String> {
    let is_needed = steps.iter().any(|step| matches!(step, CreateUser { .. } | SetPassword { .. }));
    match given {
        None => Ok(is_needed.then(|| Alphanumeric.sample_string(&mut rand::rng(), 32))),
        Some(_) if !is_needed => Err("this change sets no password: use `trine user password`".into()),
        Some(text) if !(1..=MAX_PASSWORD_BYTES).contains(&text.len()) || text.contains(char::is_control) => {
            Err(format!("a password needs 1 to {MAX_PASSWORD_BYTES} bytes, and no control characters"))
        }
        given => Ok(given),
    }
}

fn describe(steps: &[ApplicationChange], present: &Applications) -> Vec<String> {
    let adds_user = steps.iter().any(|step| matches!(step, CreateUser { .. }));
    let closed = present.databases.iter().filter(|database| adds_user && database.open);
    let closed = closed.map(|database| format!("the database {} is closed to new users", database.name));
    closed.chain(steps.iter().map(ToString::to_string)).collect()
}

fn uris(node: &Context, user: &str, password: &str, database: &str) -> Uris {
    let config = node.config();
    // Many drivers take only the first address, and the primary is known to be up.
    let mut members: Vec<_> = config.members.iter().collect();
    members.sort_by_key(|member| member.name != *node.me());
    let at = |port| members.iter().map(|m| m.socket_address(port).to_string()).collect::<Vec<_>>();
    let of = if config.engine.kind == EngineKind::Postgres { Uris::postgres } else { Uris::mysql };
    let uris = of(&at(config.ports.writer), &at(config.ports.reader), user, password, database);
    crate::shared::with_tls(node, uris)
}
