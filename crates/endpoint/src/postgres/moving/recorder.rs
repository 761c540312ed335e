//! Notes from a session's messages what its server can't be asked for.

use std::collections::BTreeMap;

use super::hints::{Hints, TextHints};
use super::lexer::contains;
use super::literals::{LiteralHistory, LiteralKind};
use super::login::HeardLogin;
use super::wire::{Parameters, length, split_string, values};
use crate::postgres::startup;
use crate::session_state::{SessionIdentity, Unmovable};

/// How many bytes of a message are kept. A longer text is searched in windows of this size.
pub(super) const WINDOW: usize = 64 << 10;
/// How many bytes at each end of a window are only context for the search.
pub(super) const MARGIN: usize = 4 << 10;
/// The maximum number of statements whose parameters name settings.
const MAX_SETTERS: usize = 1024;
/// The server reads only this many bytes of a statement's name.
pub(super) const MAX_STATEMENT_NAME: usize = 63;

/// The unnamed statement, which the server does not list.
#[derive(Default, PartialEq, Eq)]
pub(super) struct Unnamed {
    pub(super) exists: bool,
    text: Vec<u8>,
    is_too_long: bool,
    /// The server has refused or skipped a `Parse`, so it may have an earlier statement, or none.
    is_doubtful: bool,
    encoding_has_changed: bool,
    is_pending: bool,
    is_bound: bool,
    /// The client has once run an unnamed statement again in a later request.
    is_reused: bool,
}

impl Unnamed {
    /// Returns whether there is a sign that the client will use the statement.
    pub(super) fn is_needed(&self) -> bool {
        !self.is_bound || self.is_reused
    }

    /// Returns whether the client is about to run a statement that was too long to keep.
    pub(super) fn must_run_first(&self) -> bool {
        self.exists && self.is_too_long && !self.is_bound && !self.is_doubtful
    }
}

#[derive(PartialEq, Eq)]
pub(in crate::postgres) struct Recorder {
    pub(super) startup: Vec<u8>,
    pub(super) login: HeardLogin,
    pub(in crate::postgres) cancel_key: Vec<u8>,
    /// What the client has been told.
    pub(super) parameters: Parameters,
    pub(super) hints: Hints,
    pub(super) literals: [LiteralHistory; 2],
    pub(super) unnamed: Unnamed,
    /// The last statement, apart from a commit, was an insert.
    pub(super) has_just_inserted: bool,
    /// The session had a last value of a sequence before its move, and its server has not got this value.
    pub(super) owes_last_value: bool,
    /// The session's user at the end of the login.
    first_user: Option<Vec<u8>>,
    /// [`TextHints::name_parameters`] by statement.
    setters: BTreeMap<Vec<u8>, u64>,
    /// The number of `Parse` messages without a `ParseComplete`.
    open_parses: usize,
    /// The incomplete message of each side.
    from_client: Vec<u8>,
    from_server: Vec<u8>,
    /// `from_client` lacks the beginning of its message.
    is_continued: bool,
    /// The statement of the current `Parse`.
    statement: Vec<u8>,
}

impl Recorder {
    pub(super) fn new() -> Self {
        Self {
            startup: Vec::new(),
            login: HeardLogin::default(),
            cancel_key: Vec::new(),
            parameters: Parameters::new(),
            hints: Hints::default(),
            literals: LiteralKind::ALL.map(LiteralHistory::new),
            unnamed: Unnamed::default(),
            has_just_inserted: false,
            owes_last_value: false,
            first_user: None,
            setters: BTreeMap::new(),
            open_parses: 0,
            from_client: Vec::new(),
            from_server: Vec::new(),
            is_continued: false,
            statement: Vec::new(),
        }
    }

    pub(in crate::postgres) fn identity(&self) -> SessionIdentity {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let asked = |wanted: &str| {
            let found = startup::parameters(&self.startup).filter(|(name, _)| *name == wanted.as_bytes());
            found.last().map(|(_, value)| text(value)).filter(|value| !value.is_empty())
        };
        SessionIdentity {
            user: asked("user").unwrap_or_default(),
            database: asked("database").or_else(|| asked("user")).unwrap_or_default(),
            application: text(self.parameter("application_name")),
        }
    }

    fn parameter(&self, name: &str) -> &[u8] {
        self.parameters.get(name.as_bytes()).map(Vec::as_slice).unwrap_or_default()
    }

    pub(in crate::postgres) fn obstacle(&self) -> Option<Unmovable> {
        if self.login == HeardLogin::Unrepeatable {
            Some(Unmovable::Login)
        } else if self
            .first_user
            .as_deref()
            .is_some_and(|user| user != self.parameter("session_authorization"))
        {
            Some(Unmovable::Authorization)
        } else {
            self.hints.obstacle
        }
    }

    /// The text of the unnamed statement, if it would give the same statement again.
    pub(super) fn unnamed_text(&self) -> Option<&[u8]> {
        let Unnamed { text, is_too_long, is_doubtful, encoding_has_changed, .. } = &self.unnamed;
        let has_changed = (*encoding_has_changed && !text.is_ascii())
            || self
                .literals
                .iter()
                .any(|history| history.changed_since_unnamed && history.kind.may_be_in(text));
        (!is_too_long && !is_doubtful && !has_changed).then_some(text.as_slice())
    }

    /// Reads a piece of the body of a client's message. The startup packet has the kind 0.
    pub(in crate::postgres) fn on_client_piece(&mut self, kind: u8, mut piece: &[u8], is_last: bool) {
        if !matches!(kind, 0 | b'p' | b'Q' | b'P' | b'B' | b'C' | b'F') {
            return;
        }
        if is_last && self.from_client.is_empty() && piece.len() <= WINDOW {
            return self.on_window(kind, piece, true);
        }
        let mut window = std::mem::take(&mut self.from_client);
        while window.len() + piece.len() > WINDOW {
            let (now, later) = piece.split_at(WINDOW - window.len());
            window.extend_from_slice(now);
            self.on_window(kind, &window, false);
            window.drain(..WINDOW - 2 * MARGIN);
            piece = later;
        }
        window.extend_from_slice(piece);
        if is_last {
            self.on_window(kind, &window, true);
        } else {
            self.from_client = window;
        }
    }

    fn on_window(&mut self, kind: u8, body: &[u8], is_last: bool) {
        let is_continued = std::mem::replace(&mut self.is_continued, !is_last);
        match kind {
            b'Q' | b'P' if is_continued => self.on_text(kind, body, MARGIN, is_last),
            _ if is_continued => {}
            b'Q' => {
                self.unnamed.exists = false;
                self.on_text(kind, split_string(body).0, 0, is_last);
            }
            b'P' => self.on_parse(body, is_last),
            b'B' => self.on_bind(split_string(body).1),
            b'C' => {
                if let Some((name, _)) = body.strip_prefix(b"S").map(split_name) {
                    self.unnamed.exists &= !name.is_empty();
                    self.setters.remove(name);
                }
            }
            // Drivers call the built-in functions for large objects in this way. The two single numbers are
            // `setseed` and `set_config`.
            b'F' if matches!(
                body.first_chunk().copied().map(u32::from_be_bytes),
                Some(1599 | 2078 | 16384..)
            ) =>
            {
                self.hints.block(Unmovable::HiddenState);
            }
            b'p' => self.login.record(body),
            0 if self.startup.is_empty() => self.startup = [length(body.len() + 4).as_slice(), body].concat(),
            _ => {}
        }
    }

    fn on_parse(&mut self, body: &[u8], is_last: bool) {
        let (name, rest) = split_name(body);
        let (text, types) = split_string(rest);
        self.open_parses = self.open_parses.saturating_add(1);
        name.clone_into(&mut self.statement);
        if name.is_empty() {
            let mut kept = std::mem::take(&mut self.unnamed.text);
            text.clone_into(&mut kept);
            kept.shrink_to(MARGIN);
            self.unnamed = Unnamed {
                exists: true,
                text: kept,
                is_too_long: types.is_empty(),
                is_pending: true,
                is_reused: self.unnamed.is_reused,
                ..Unnamed::default()
            };
            self.literals.iter_mut().for_each(|history| history.changed_since_unnamed = false);
            self.setters.remove(name);
        }
        self.on_text(b'P', text, 0, is_last || !types.is_empty());
    }

    fn on_text(&mut self, kind: u8, text: &[u8], from: usize, is_last: bool) {
        if self.hints.obstacle.is_some() {
            return;
        }
        let mut found = TextHints { has_parameters: kind == b'P', ..TextHints::default() };
        self.hints.scan(text, from..text.len().saturating_sub(if is_last { 0 } else { MARGIN }), &mut found);
        // `EXECUTE` gives a statement its parameters without a `Bind`.
        if self.setters.keys().any(|name| !name.is_empty()) && contains(text, "execute ") {
            self.hints.block(Unmovable::Setting);
        }
        if found.name_parameters != 0 {
            // If the name is in use, the server keeps the earlier statement.
            *self.setters.entry(self.statement.clone()).or_default() |= found.name_parameters;
            if self.setters.len() > MAX_SETTERS {
                self.hints.block(Unmovable::TooLarge);
            }
        }
        if found.prepares || (kind == b'P' && !self.statement.is_empty()) {
            for history in &mut self.literals {
                if from > 0 || !is_last || history.kind.may_be_in(text) {
                    history.on_prepare();
                }
            }
        }
    }

    /// `body` begins with the name of the statement.
    fn on_bind(&mut self, body: &[u8]) {
        let (name, rest) = split_name(body);
        if name.is_empty() {
            self.unnamed.is_reused |= self.unnamed.is_bound && !self.unnamed.is_pending;
            self.unnamed.is_bound = true;
        }
        let Some(mut wanted) = self.setters.get(name).copied() else { return };
        let formats = rest.first_chunk().copied().map_or(0, u16::from_be_bytes);
        for value in values(rest.get(2 + 2 * usize::from(formats)..).unwrap_or_default()) {
            if wanted & 1 == 1 {
                self.hints.add_setting(value.unwrap_or_default());
            }
            wanted >>= 1;
        }
        if wanted != 0 {
            self.hints.block(Unmovable::Setting);
        }
    }

    /// Reads a piece of the body of a server's message.
    #[inline]
    pub(in crate::postgres) fn on_server_piece(&mut self, kind: u8, piece: &[u8], is_last: bool) {
        match kind {
            b'1' if is_last => self.open_parses = self.open_parses.saturating_sub(1),
            b'R' | b'K' | b'S' | b'C' => self.collect(kind, piece, is_last),
            b'Z' if self.first_user.is_none() => {
                self.first_user = Some(self.parameter("session_authorization").to_vec());
                self.literals.iter_mut().for_each(|history| history.on_login(&self.parameters));
            }
            _ => {}
        }
    }

    fn collect(&mut self, kind: u8, piece: &[u8], is_last: bool) {
        self.from_server.extend(piece.iter().take(WINDOW - self.from_server.len()));
        if !is_last {
            return;
        }
        if kind == b'C' {
            let is = |tag: &str| self.from_server.starts_with(tag.as_bytes());
            self.has_just_inserted = is("INSERT") || (self.has_just_inserted && is("COMMIT"));
            self.owes_last_value &= !is("DISCARD ALL") && !is("DISCARD SEQ");
            return self.from_server.clear();
        }
        let body = std::mem::take(&mut self.from_server);
        match kind {
            _ if body.len() == WINDOW => self.hints.block(Unmovable::TooLarge),
            b'R' => self.login.on_request(&body),
            b'K' => self.cancel_key = body,
            _ => {
                let (name, rest) = split_string(&body);
                self.on_parameter(name, split_string(rest).0);
            }
        }
    }

    /// Notes a value that the client is told. Returns whether it is new.
    pub(super) fn on_parameter(&mut self, name: &[u8], value: &[u8]) -> bool {
        let is_new = self.parameters.insert(name.to_vec(), value.to_vec()).as_deref() != Some(value);
        if is_new && self.first_user.is_some() {
            self.literals.iter_mut().for_each(|history| history.on_parameters(&self.parameters));
            self.unnamed.encoding_has_changed |= name == b"client_encoding";
        }
        is_new
    }

    /// Notes that the server has answered all requests.
    pub(in crate::postgres) fn on_answered(&mut self) {
        self.unnamed.is_doubtful |= self.unnamed.is_pending && self.open_parses > 0;
        (self.unnamed.is_pending, self.open_parses) = (false, 0);
        self.literals.iter_mut().for_each(|history| history.is_pending = false);
    }
}

fn split_name(bytes: &[u8]) -> (&[u8], &[u8]) {
    let (name, rest) = split_string(bytes);
    (name.get(..MAX_STATEMENT_NAME).unwrap_or(name), rest)
}
