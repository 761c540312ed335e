//! The problems that tasks have raised. Everything else follows from the row of a problem's kind.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use trine_protocol::{AlarmKind, Problem};

/// What raises a problem. Each source has at most one problem, and ends only its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::From)]
pub(crate) enum ProblemSource {
    /// A clone can't fetch its missing data.
    Clone,
    /// The claims of the sites can't be read, or are of no use.
    Site,
    /// The transaction log takes too much of the disk, and can't be removed.
    HeldLog,
    /// The disk for temporary files is full.
    TempDisk,
    /// The kernel has recently killed the database for lack of memory.
    MemoryKill,
    /// The files for the clients' TLS can't be used.
    ClientTls,
    /// The certificate of `endpoint.cert_file` expires.
    #[from(skip)]
    ClientCertificate(AlarmKind),
    #[from]
    Store(StoreTask),
    /// The only source of this kind, or the usual one.
    #[from]
    Kind(AlarmKind),
}

/// The tasks of the store, the most important first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StoreTask {
    Connection,
    Loss,
    Coordinator,
    Shipper,
    Backup,
    Damage,
    Clock,
    Verification,
    Expiry,
    AccessRules,
}

impl ProblemSource {
    pub(crate) fn is_store(self) -> bool {
        matches!(self, Self::Store(_))
    }

    fn kind(self) -> AlarmKind {
        match self {
            Self::Clone | Self::Site | Self::Store(_) => AlarmKind::Store,
            Self::HeldLog | Self::TempDisk => AlarmKind::DiskSpace,
            Self::MemoryKill => AlarmKind::Memory,
            Self::ClientTls => AlarmKind::CertificateFiles,
            Self::ClientCertificate(kind) | Self::Kind(kind) => kind,
        }
    }
}

/// The text of each present problem.
#[derive(Debug, Default)]
pub(crate) struct RaisedProblems(Mutex<BTreeMap<ProblemSource, String>>);

impl RaisedProblems {
    /// Raises the problem of a source, or ends it. Returns whether anything has changed.
    pub(crate) fn set(&self, source: impl Into<ProblemSource>, text: Option<String>) -> bool {
        let source = source.into();
        let before = match text.clone() {
            Some(text) => self.0.lock().insert(source, text),
            None => self.0.lock().remove(&source),
        };
        if let (ProblemSource::Store(_), None, Some(problem)) = (source, &before, &text) {
            tracing::error!(problem, "the backups need attention");
        }
        before != text
    }

    pub(crate) fn get(&self, source: impl Into<ProblemSource>) -> Option<String> {
        self.0.lock().get(&source.into()).cloned()
    }

    /// The present problems of the chosen sources, in the order of [`ProblemSource`].
    pub(crate) fn of(&self, is_chosen: fn(ProblemSource) -> bool) -> Vec<Problem> {
        let all = self.0.lock();
        let chosen = all.iter().filter(|(source, _)| is_chosen(**source));
        chosen.map(|(source, text)| Problem::new(source.kind(), text)).collect()
    }
}
