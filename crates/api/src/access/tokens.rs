//! The tokens that count now. They are looked up for each request, so a change needs no restart.

use std::sync::Arc;

use subtle::ConstantTimeEq;
use trine_platform::Clock;

use super::replica_token;
use super::signer::Signer;
use super::token_record::{TokenRecord, hash};
use crate::{Control, ServerConfig, TokenRole, TokenView};

/// Ends the token's name in a session or a login code.
const NAME_END: char = '~';

/// Whose token a caller has shown, or has logged in with.
#[derive(Clone, Debug)]
pub(crate) enum Holder {
    /// The `api_token`.
    Cluster,
    Named(TokenRecord),
}

impl Holder {
    pub(crate) fn role(&self) -> TokenRole {
        self.view().map_or(TokenRole::Admin, |token| token.role)
    }

    pub(crate) fn name(&self) -> Option<&str> {
        self.view().map(|token| token.name.as_str())
    }

    pub(crate) fn view(&self) -> Option<&TokenView> {
        match self {
            Self::Cluster => None,
            Self::Named(record) => Some(&record.view),
        }
    }

    /// A signature covers the token's hash, so a new token with an old name revives no session.
    fn bind(&self, purpose: &str) -> String {
        match self {
            Self::Cluster => purpose.to_owned(),
            Self::Named(record) => format!("{purpose} {}", record.hash),
        }
    }
}

pub(crate) struct Tokens {
    control: Arc<dyn Control>,
    /// Counts unless the agent names another one.
    first_token: String,
    cluster_id: String,
    clock: Arc<dyn Clock>,
}

impl Tokens {
    pub(super) fn new(control: Arc<dyn Control>, config: &ServerConfig) -> Self {
        let (first_token, cluster_id) = (config.token.clone(), config.cluster_id.clone());
        Self { control, first_token, cluster_id, clock: Arc::clone(&config.clock) }
    }

    pub(super) fn holder_of(&self, shown: &[u8]) -> Option<Holder> {
        if shown.ct_eq(self.cluster_token().as_bytes()).into() {
            return Some(Holder::Cluster);
        }
        // The time that a comparison of hashes takes says nothing about a token.
        let shown = hash(shown);
        self.find_valid(|record| record.hash == shown)
    }

    /// The name of the token, if it has expired.
    pub(crate) fn expired_name(&self, shown: &[u8]) -> Option<String> {
        let shown = hash(shown);
        let token = self.control.named_tokens().into_iter().find(|record| record.hash == shown)?.view;
        token.has_expired(self.clock.wall_ms()).then_some(token.name)
    }

    pub(crate) fn replica_token(&self) -> String {
        replica_token(&self.cluster_token(), &self.cluster_id)
    }

    pub(crate) fn is_replica_token(&self, shown: &[u8]) -> bool {
        let former = Some(hash(shown));
        shown.ct_eq(self.replica_token().as_bytes()).into()
            || self.find_valid(|record| record.replica_hash == former).is_some()
    }

    /// Signs a text that counts only as long as the holder's token does.
    pub(super) fn seal(&self, holder: &Holder, purpose: &str, text: &str) -> String {
        let name = holder.name().map(|name| format!("{name}{NAME_END}")).unwrap_or_default();
        name + &self.signer().seal(&holder.bind(purpose), text)
    }

    pub(super) fn open<'a>(&self, purpose: &str, sealed: &'a str) -> Option<(Holder, &'a str)> {
        let (holder, sealed) = match sealed.split_once(NAME_END) {
            Some((name, sealed)) => (self.find_valid(|record| record.view.name == name)?, sealed),
            None => (Holder::Cluster, sealed),
        };
        let text = self.signer().open(&holder.bind(purpose), sealed)?;
        Some((holder, text))
    }

    fn find_valid(&self, is_it: impl Fn(&TokenRecord) -> bool) -> Option<Holder> {
        let (mut all, now_ms) = (self.control.named_tokens().into_iter(), self.clock.wall_ms());
        all.find(|record| is_it(record) && !record.view.has_expired(now_ms)).map(Holder::Named)
    }

    fn cluster_token(&self) -> String {
        self.control.cluster_token().unwrap_or_else(|| self.first_token.clone())
    }

    fn signer(&self) -> Signer {
        Signer::new(&self.cluster_token(), &self.cluster_id)
    }
}
