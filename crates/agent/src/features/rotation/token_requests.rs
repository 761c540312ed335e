//! Creates and revokes named tokens, and ends logins to the console.

use std::time::Duration;

use futures::future::join_all;
use rand::distr::{Alphanumeric, SampleString as _};
use tokio::time::timeout;
use trine_api::{
    ApiError, ChangedToken, ErrorCode, Logout, TOKEN_PREFIX, TokenRecord, TokenRequest, TokenView,
};
use trine_consensus::Consensus;
use trine_protocol::{Actor, Change, ClusterState, NodeName, SpecificationEdit};

use crate::shared::{Core, check_change, read_state, revise};

/// 256 random bits, in letters and digits.
const SECRET_LENGTH: usize = 43;
/// Each request searches the tokens, and each command of consensus copies them.
const MAX_TOKENS: usize = 200;
const MAX_LIFETIME_S: u64 = 100 * 365 * 86_400;
/// How long a node may take to apply a revision.
const APPLY_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) async fn change_token(
    node: &Core,
    request: TokenRequest,
    actor: Actor,
) -> Result<ChangedToken, ApiError> {
    let (TokenRequest::Create { dry_run, .. } | TokenRequest::Revoke { dry_run, .. }) = request;
    let (changed, away) = commit(node, Some(actor), |state| {
        let known = TokenRecord::all_of(&state.specification.records);
        let (edit, changed) = plan(&known, &request, node.clock.wall_ms()).map_err(ApiError::wrong_use)?;
        if !dry_run {
            return Ok((Some(edit), changed));
        }
        let change = Change::Revise(SpecificationEdit { after: state.specification.revision, ..edit });
        check_change(node, state, change).map_err(ApiError::failed)?;
        Ok((None, ChangedToken { token: None, ..changed }))
    })
    .await?;
    Ok(ChangedToken { away, ..changed })
}

pub(crate) async fn log_out(node: &Core, logout: &Logout) -> Result<(), ApiError> {
    let edit = |state: &ClusterState| logout.edit(&state.specification.records, node.clock.wall_ms());
    commit(node, None, |state| Ok((edit(state).map_err(ApiError::failed)?, ()))).await.map(drop)
}

/// Makes the edit that `plan` names, if any. Also returns the members that do not confirm it.
async fn commit<T>(
    node: &Core,
    actor: Option<Actor>,
    plan: impl Fn(&ClusterState) -> Result<(Option<SpecificationEdit>, T), ApiError>,
) -> Result<(T, Vec<NodeName>), ApiError> {
    loop {
        let state = read_state(node).await?;
        let after = state.specification.revision;
        let (edit, planned) = plan(&state)?;
        let Some(edit) = edit else { return Ok((planned, Vec::new())) };
        let refusal = match revise(node, actor.clone(), &state, edit).await {
            Ok(revision) => return Ok((planned, lacking(node, &state, revision).await)),
            Err(refusal) => refusal,
        };
        // Scripts create tokens side by side: another revision in between is no reason to fail.
        if refusal.code != ErrorCode::Failed || read_state(node).await?.specification.revision == after {
            return Err(refusal);
        }
    }
}

fn plan(
    known: &[TokenRecord],
    request: &TokenRequest,
    now_ms: u64,
) -> Result<(SpecificationEdit, ChangedToken), String> {
    let (TokenRequest::Create { name, .. } | TokenRequest::Revoke { name, .. }) = request;
    check_name(name)?;
    let namesake = known.iter().find(|record| record.view.name == *name);
    let mut edit = SpecificationEdit::default();
    let TokenRequest::Create { role, expires_s, .. } = *request else {
        let record = namesake.ok_or_else(|| format!("there is no token {name}: see `trine token list`"))?;
        edit.records.extend([record.removal()]);
        edit.summary = format!("the token {name} was revoked");
        return Ok((edit, ChangedToken { view: record.view.clone(), token: None, away: Vec::new() }));
    };
    if namesake.is_some_and(|record| !record.view.has_expired(now_ms)) {
        return Err(format!(
            "the token {name} exists: use another name, or `trine token revoke {name}` first"
        ));
    }
    if expires_s.is_some_and(|seconds| !(1..=MAX_LIFETIME_S).contains(&seconds)) {
        return Err("a token lasts from 1 second to 100 years, or never expires".to_owned());
    }
    // An expired token stays while there is room, so that its holder learns why it fails.
    if known.len() >= MAX_TOKENS {
        let expired = known.iter().filter(|record| record.view.has_expired(now_ms));
        edit.records.extend(expired.map(TokenRecord::removal));
        if known.len() >= MAX_TOKENS + edit.records.len() {
            return Err(format!("a cluster keeps {MAX_TOKENS} tokens: revoke one first"));
        }
    }
    let expires_ms = expires_s.map(|seconds| now_ms + seconds * 1000);
    let view = TokenView { name: name.clone(), role, created_ms: now_ms, expires_ms };
    let token = format!("{TOKEN_PREFIX}{}", Alphanumeric.sample_string(&mut rand::rng(), SECRET_LENGTH));
    edit.records.extend([TokenRecord::new(view.clone(), &token).entry()]);
    edit.summary = format!("the token {name} was created, with the role {role}");
    Ok((edit, ChangedToken { view, token: Some(token), away: Vec::new() }))
}

/// Names appear in cookies, links and logs. The error does not repeat the name, which may be a pasted secret.
fn check_name(name: &str) -> Result<(), &'static str> {
    if name == "api_token" {
        return Err("api_token is the cluster's own token: `trine rotate token` replaces it");
    }
    if name.starts_with(TOKEN_PREFIX) && name.len() == TOKEN_PREFIX.len() + SECRET_LENGTH {
        return Err("this is a token, not its name: see `trine token list`");
    }
    let is_valid = name.len() <= 63
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.@".contains(c));
    is_valid.then_some(()).ok_or(
        "the name of a token begins with a letter or a digit, and has at most 63 of a-z, A-Z, 0-9, '-', '_', \
         '.' and '@'",
    )
}

/// The members that do not confirm in time that they have a revision.
async fn lacking(node: &Core, state: &ClusterState, revision: u64) -> Vec<NodeName> {
    let asked = state.members.keys().map(|member| async move {
        let has_it = if member == node.me() {
            await_revision(&*node.consensus, revision).await
        } else {
            node.peers.call(member, "cluster/await-revision", &revision, APPLY_TIMEOUT).await.unwrap_or(false)
        };
        (!has_it).then(|| member.clone())
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// Whether this node applies a revision in time.
pub(crate) async fn await_revision(consensus: &dyn Consensus, revision: u64) -> bool {
    let mut states = consensus.state();
    let applied = states.wait_for(|state| state.specification.revision >= revision);
    timeout(APPLY_TIMEOUT, applied).await.is_ok_and(|state| state.is_ok())
}

/// Names a token that expires within a week. One that was made for less than two weeks is meant to.
fn expiry(token: &TokenView, now_ms: u64) -> Option<String> {
    const WEEK_MS: u64 = 7 * 86_400_000;
    let end_ms = token.expires_ms.filter(|end| end.saturating_sub(token.created_ms) >= 2 * WEEK_MS)?;
    let left_ms = end_ms.checked_sub(now_ms).filter(|left| *left < WEEK_MS)?;
    Some(format!("{} (in {} h)", token.name, left_ms / 3_600_000))
}

pub(crate) fn token_finding(node: &Core) -> Option<trine_engine_core::Finding> {
    let (state, now_ms) = (node.state(), node.clock.wall_ms());
    let tokens = TokenRecord::all_of(&state.specification.records);
    let expiring = tokens.iter().filter_map(|token| expiry(&token.view, now_ms));
    trine_engine_core::Finding::urgent(
        "an API token expires",
        expiring.filter(|_| state.primary() == Some(node.me())).collect(),
        "The person or program that uses it is then refused.",
        "create a new one with `trine token create`, and revoke this one.",
    )
}

#[cfg(test)]
mod tests {
    use trine_api::TokenRole;

    use super::*;

    fn create(name: &str, expires_s: u64) -> TokenRequest {
        let (name, expires_s) = (name.to_owned(), Some(expires_s));
        TokenRequest::Create { name, role: TokenRole::Viewer, expires_s, dry_run: false }
    }

    #[test]
    fn a_lasting_token_is_announced_in_its_last_week() {
        let on_day = |day: u64, life: u64| {
            expiry(&plan(&[], &create("ci", life * 86_400), 0).unwrap().1.view, day * 86_400_000)
        };
        assert_eq!(on_day(24, 30).unwrap(), "ci (in 144 h)");
        assert_eq!([on_day(23, 30), on_day(31, 30), on_day(9, 10)], [None, None, None]);
    }

    #[test]
    fn only_a_hash_is_stored() {
        let (edit, changed) = plan(&[], &create("ann@example.org", 2), 500).unwrap();
        let token = changed.token.unwrap();
        assert_eq!(changed.view.expires_ms, Some(2500));
        assert!(!format!("{edit:?}").contains(&token));
        for name in ["", "a b", "a~b", "-a", "api_token", &token, &"a".repeat(64)] {
            assert!(plan(&[], &create(name, 1), 0).is_err(), "{name}");
        }
        assert!([0, u64::MAX].iter().all(|seconds| plan(&[], &create("a", *seconds), 0).is_err()));
    }

    #[test]
    fn only_an_expired_token_gives_up_its_name_and_its_place() {
        let full: Vec<_> =
            (0..MAX_TOKENS).map(|n| TokenRecord::retired(&format!("t{n}"), "x", "c", 0, 9)).collect();
        for name in ["t0", "new"] {
            assert!(plan(&full, &create(name, 1), 8).is_err());
            let (edit, _) = plan(&full, &create(name, 1), 9).unwrap();
            assert!(edit.records[&format!("token.{name}")].is_some());
        }
    }
}
