//! The store: base backups and the log of a cluster, in an object store or a directory outside the nodes.
//!
//! This crate knows no database and no consensus. A log is a sequence of bytes or of transactions, with a
//! [`LogHistory`]. A base backup is a tree of files. Below the store's URL, each cluster has these objects:
//!
//! | object | content |
//! |---|---|
//! | `store.json` | the [`Descriptor`]; the only object that is not encrypted |
//! | `epochs/EPOCH` | the history of the log of this epoch |
//! | `log/FROM-TO-EPOCH-TIME` | a piece of the log, with its [`Mark`]s |
//! | `parts/PIECE/UPLOAD-N` | a part of a transaction that is larger than a piece |
//! | `data/CHAIN/BASE/pack-N`, `…/index-N` | the blocks of a base backup, and their places in the files |
//! | `bases/BASE` | the [`Manifest`] of a base backup. It is written last: no manifest, no backup |
//! | `verified/BASE-TIME` | a [`BackupVerification`] |
//! | `damaged/…` | an empty note that a backup or a piece is damaged, or that log is unfit for a replay |
//! | `suspects/CLUSTER/NODE/FROM-TO` | an empty note that the node's copy may have been damaged then |
//! | `holds/NAME.ID` | a [`Hold`] |
//! | `boundaries/ID` | what lies before this boundary has expired |
//! | `access/EPOCH-N` | the [`AccessRules`] of a primary. Only the newest ones count |
//! | `claims/NUMBER`, `secrets/solo[-N]` | only in a group of one: who may lead, and the passwords |
//! | `sites/NUMBER`, `sites/visits/ID/N` | with sites or a replacement: a [`StoredClaim`], a [`SiteVisit`] |
//! | `place` | only until a group of one has served: its [`GroupPlace`] may get a new database |
//!
//! # Invariants
//! - No object is ever changed. An epoch has one primary, so its number and two offsets determine the bytes
//!   of a piece. Any number of nodes may ship the log at the same time, and no node needs a lock.
//! - A piece or a base backup counts only as far as the newest history contains its epoch. What a stale
//!   primary ships is never restored.
//! - Each object is authenticated together with its name. A damaged, swapped or renamed object is an error,
//!   never wrong data.
//! - Nothing is deleted before a boundary has taken it out of the [`Catalog`], or a longer piece has its log.

mod access;
mod audit;
mod base;
mod bucket;
mod catalog;
mod claims;
mod copy;
mod damage_notes;
mod descriptor;
mod error;
mod fetch;
#[doc(hidden)]
pub mod fuzzing;
mod inventory;
mod keyring;
mod log;
mod object_cache;
mod place;
mod retention;
mod sites;
mod store;
mod suspects;
mod verify;

pub use access::{AccessRules, PrimarySettings};
pub use audit::{StoreAuditor, StoreLoss};
pub use base::{BackupEntry, BackupLayout, FrameRun, StoredFrame};
pub use base::{BackupId, BaseWriter, CHUNK_BYTES, FileChunk, Manifest, NewBackup};
pub use bucket::{
    Bucket, BucketError, BucketFeatures, InvalidStoreUrl, ObjectInfo, StoreUrl, limit_hung_calls,
};
pub use catalog::{Catalog, RecoveryWindow, RestorePlan, RestorePoint, RestoreTarget};
pub use copy::StoreCopy;
pub use descriptor::{Descriptor, NewSeries};
pub use error::StoreError;
pub use fetch::{BackupFetch, BackupFetchError, FetchEvent, check_space, disk_usage, free_space};
pub use inventory::{BackupVerification, Hold, ReplayTime};
pub use keyring::{InvalidKeyFile, Keyring};
pub use log::{LogHistory, LogReader, LogTail, MAX_PIECE_BYTES, Mark, Marks, TailRead};
pub use log::{LoggedTransaction, MAX_PIECE_TRANSACTIONS, TransactionBatch, TransactionWriter};
pub use place::GroupPlace;
pub use retention::{BackupFate, Expiry, ExpiryPlan, HoldScope, NewHold, RetentionPeriod, RetentionPolicy};
pub use sites::{SiteAccess, SiteChain, SiteVisit, StoredClaim};
pub use store::Store;
pub use verify::StoreReport;
