//! Begins the rotation of a password or of the token. The nodes do the rest: see `keeper.rs`.

use std::collections::BTreeMap;

use futures::future::join_all;
use rand::distr::{Alphanumeric, SampleString as _};
use trine_api::{ApiError, Rotated, SecretKind, SecretRotation, TokenRecord};
use trine_config::{Config, EngineKind, Secrets};
use trine_protocol::{Actor, Change, ClusterState, NodeName, Record, SpecificationEdit};
use trine_store::SiteAccess;

use super::Context;
use super::secret_sets::{CALL_TIMEOUT, fetch, offer};
use super::state::{SecretSet, SecretSetId, SecretsRecord};
use crate::shared::{check_change, read_state, revise};

const DEFAULT_GRACE_S: u64 = 3600;
const MAX_GRACE_S: u64 = 365 * 86_400;
/// 190 random bits, and the longest password with which MySQL replicates.
const RANDOM_LENGTH: usize = 32;
/// PostgreSQL's and MySQL's clients take this much.
const MAX_BYTES: usize = 256;
/// How the names of former tokens begin.
const FORMER_TOKEN: &str = "former-api-token-";

pub(crate) async fn rotate_secret(
    node: &Context,
    request: SecretRotation,
    actor: Actor,
) -> Result<Rotated, ApiError> {
    let (state, config, now_ms) = (revisable_state(node).await?, node.config(), node.clock.wall_ms());
    let grace_s = check(&request, &config).map_err(ApiError::wrong_use)?;
    if request.secret != SecretKind::ApiToken && state.holds_elections() {
        return Err(ApiError::wrong_use(
            "the passwords come from the source: change them there, or promote first",
        ));
    }
    let old_until_ms = (grace_s > 0).then_some(now_ms + grace_s * 1000);
    let mut record = SecretsRecord::of(&state).unwrap_or_default();
    let effects = effects(node, request.secret, record, old_until_ms);
    if request.dry_run {
        return Ok(Rotated { effects, old_until_ms, ..Rotated::default() });
    }
    let mut set = next_set(node, record.id).await.map_err(ApiError::failed)?;
    let value = request.value.unwrap_or_else(|| Alphanumeric.sample_string(&mut rand::rng(), RANDOM_LENGTH));
    let mut edit = SpecificationEdit::default();
    let what = match request.secret {
        SecretKind::AppPassword => {
            set.secrets.app_password.clone_from(&value);
            (record.is_app_pending, record.old_app_until_ms) = (config.volume.is_none(), old_until_ms);
            "password of app"
        }
        SecretKind::SuperuserPassword => {
            let old = std::mem::replace(&mut set.secrets.superuser_password, value.clone());
            set.former_superusers.insert(0, old);
            "password of the superuser"
        }
        SecretKind::ApiToken => {
            let old = std::mem::replace(&mut set.secrets.api_token, value.clone());
            let mut ended = TokenRecord::all_of(&state.specification.records);
            ended.retain(|t| {
                t.view.name.starts_with(FORMER_TOKEN) && (grace_s == 0 || t.view.has_expired(now_ms))
            });
            edit.records.extend(ended.iter().map(TokenRecord::removal));
            let name = format!("{FORMER_TOKEN}{}", set.id.serial);
            let retire = |end| TokenRecord::retired(&name, &old, &config.cluster_id, now_ms, end).entry();
            edit.records.extend(old_until_ms.map(retire));
            "API token"
        }
    };
    spread(node, &state, &set).await?;
    edit.records.extend([SecretsRecord { id: set.id, ..record }.entry()]);
    edit.summary = format!("a new {what}");
    let revision = Some(revise(node, Some(actor), &state, edit).await?);
    let value = (request.secret != SecretKind::SuperuserPassword).then_some(value);
    Ok(Rotated { revision, effects, old_until_ms, value })
}

/// Makes the passwords of the leading site those of this cluster. Returns whether they were already.
pub(crate) async fn adopt_passwords(
    node: &Context,
    state: &ClusterState,
    of: &SiteAccess,
) -> Result<bool, String> {
    let mut set = next_set(node, SecretsRecord::of(state).unwrap_or_default().id).await?;
    let Secrets { superuser_password, app_password, .. } = &mut set.secrets;
    let are_known = of.other_superusers.iter().all(|other| set.former_superusers.contains(other));
    if are_known && *superuser_password == of.superuser && *app_password == of.app {
        return Ok(true);
    }
    let old = std::mem::replace(superuser_password, of.superuser.clone());
    of.app.clone_into(app_password);
    let own = std::mem::replace(&mut set.former_superusers, of.other_superusers.clone());
    let others =
        [old].into_iter().chain(own).filter(|own| *own != of.superuser && !of.other_superusers.contains(own));
    set.former_superusers.extend(others);
    spread(node, state, &set).await.map_err(|error| error.message)?;
    let edit = SpecificationEdit {
        summary: "the passwords of the leading site".to_owned(),
        records: [SecretsRecord { id: set.id, ..SecretsRecord::default() }.entry()].into(),
        ..SpecificationEdit::default()
    };
    revise(node, None, state, edit).await.map(|_| false).map_err(|error| error.message)
}

/// The present state, if all nodes are new enough for a revision.
pub(super) async fn revisable_state(node: &Context) -> Result<std::sync::Arc<ClusterState>, ApiError> {
    let state = read_state(node).await?;
    let edit = SpecificationEdit { after: state.specification.revision, ..SpecificationEdit::default() };
    check_change(node, &state, Change::Revise(edit)).map_err(ApiError::failed)?;
    Ok(state)
}

/// Refuses what this database can't do. Returns the grace time in seconds.
fn check(request: &SecretRotation, config: &Config) -> Result<u64, &'static str> {
    use SecretKind::{ApiToken, AppPassword, SuperuserPassword};
    let is_mysql = matches!(config.engine.kind, EngineKind::MariaDb | EngineKind::MySql);
    let (volume, has_grace) =
        (config.volume.as_ref(), request.secret == ApiToken || (request.secret == AppPassword && is_mysql));
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.~".contains(c);
    match (request.secret, request.value.as_deref(), request.grace_s) {
        (SuperuserPassword, ..) if volume.is_some() => Err("on a volume, the cluster has no superuser"),
        (_, Some(new), _) if !Secrets::allows(new) || new.len() > MAX_BYTES => {
            Err("use one line of 8 to 256 bytes, without control characters")
        }
        (ApiToken, Some(new), _) if !new.chars().all(|c| c.is_ascii_graphic()) => {
            Err("a token goes into an HTTP header: use ASCII without blanks")
        }
        (SuperuserPassword, Some(new), _) if is_mysql && (new.len() > RANDOM_LENGTH || !new.is_ascii()) => {
            Err("this database replicates with the password: use at most 32 characters of ASCII")
        }
        (AppPassword, Some(new), _) if volume.is_some() && !new.chars().all(is_plain) => {
            Err("the password goes into the database's files: use only a-z, A-Z, 0-9, '-', '_', '.' and '~'")
        }
        (AppPassword, None, _) if volume.is_some_and(|volume| volume.stores_password()) => Err(
            "this database keeps the password in its data: change it with `trine sql`, and then give it to \
             the cluster with --from",
        ),
        (.., Some(1..)) if !has_grace => Err("this account can have only one password: leave out --grace"),
        (.., Some(grace)) if grace > MAX_GRACE_S => Err("the grace time is at most a year"),
        (.., grace) => Ok(grace.unwrap_or(if has_grace { DEFAULT_GRACE_S } else { 0 })),
    }
}

fn effects(
    node: &Context,
    secret: SecretKind,
    before: SecretsRecord,
    old_until_ms: Option<u64>,
) -> Vec<String> {
    let end = old_until_ms.and_then(|ms| jiff::Timestamp::from_second((ms / 1000).cast_signed()).ok());
    let old = end.map_or_else(|| "is refused at once".to_owned(), |end| format!("works until {end}"));
    let (kind, is_app) = (node.config().engine.kind, secret == SecretKind::AppPassword);
    let mut effects = vec![match secret {
        SecretKind::AppPassword if kind == EngineKind::Volume => {
            "The nodes restart in turn with the new password of app, which ends all sessions once. A \
             password that the database keeps in its data does not change"
                .to_owned()
        }
        SecretKind::AppPassword => format!(
            "Open sessions go on, and the old password of app {old}. Once it is refused, a switchover ends \
             the sessions that have used it"
        ),
        SecretKind::SuperuserPassword => "The cluster's own accounts get a new password".to_owned(),
        SecretKind::ApiToken => format!("Named tokens stay, and the old API token {old}"),
    }];
    if is_app && before.old_app_until_ms.is_some() {
        effects.push("The grace time of the last rotation ends".to_owned());
    }
    let has_replicas = !node.registry.registered.lock().is_empty();
    if has_replicas && secret == SecretKind::ApiToken {
        effects.push(format!(
            "The token of the read replicas {old}: on other machines, write the new one of `trine \
             replica-token` into their --token-file"
        ));
    } else if has_replicas && is_app && matches!(kind, EngineKind::Volume | EngineKind::MySql) {
        effects.push("Restart the read replicas with the new password in their --password-file".to_owned());
    }
    effects
}

/// The newest secrets under a new id. This node may not have loaded the set `named` yet.
async fn next_set(node: &Context, named: SecretSetId) -> Result<SecretSet, String> {
    let history = node.known.history.lock().await.clone();
    let id = SecretSetId { serial: named.serial.max(history.serial()) + 1, attempt: rand::random() };
    if named.serial > history.serial()
        && let Some(newest) = fetch(&node.peers, named).await?
    {
        return Ok(SecretSet { id, ..newest });
    }
    let secrets = Secrets { notify: BTreeMap::new(), ..Secrets::clone(&node.secrets()) };
    let former_superusers = history.current.map(|set| set.former_superusers).unwrap_or_default();
    Ok(SecretSet { id, secrets, former_superusers })
}

/// Gives the set to all members that answer. They must be a majority.
async fn spread(node: &Context, state: &ClusterState, set: &SecretSet) -> Result<(), ApiError> {
    let give = |member: NodeName| async move {
        let answer = if member == *node.me() {
            Ok(offer(node, set.clone()).await)
        } else {
            node.peers.call(&member, "secrets/offer", set, CALL_TIMEOUT).await
        };
        (member, answer)
    };
    let mut votes = 0;
    for (member, answer) in join_all(state.members.keys().cloned().map(give)).await {
        match answer {
            Ok(Ok(())) => votes += usize::from(state.voters().any(|voter| *voter == member)),
            Ok(Err(why)) => return Err(ApiError::failed(format!("{member}: {why}; nothing was changed"))),
            Err(_) => {}
        }
    }
    if votes < state.majority() {
        return Err(ApiError::no_majority("too few voters have stored the new secret: nothing was changed"));
    }
    Ok(())
}
