//! The sessions of a view.

use std::io;

use tokio::sync::watch;
use tokio_util::io::InspectReader;
use trine_description::Instance;
use trine_platform::BoxStream;
use trine_protocol::Position;

/// Opens sessions with the database of one view. A session stays with this database.
#[derive(Clone, Debug)]
pub(super) struct SessionSource {
    /// The end of the log that the sessions see.
    pub(super) position: Position,
    instance: Instance,
    /// The view drains until all clones of this receiver are dropped.
    in_use: watch::Receiver<()>,
}

impl SessionSource {
    pub(super) fn new(position: Position, instance: Instance, in_use: watch::Receiver<()>) -> Self {
        Self { position, instance, in_use }
    }

    pub(super) async fn connect(self) -> io::Result<BoxStream> {
        let stream = self.instance.connect().await?;
        let in_use = self.in_use;
        // The closure keeps the receiver for as long as the session lasts.
        Ok(Box::new(InspectReader::new(stream, move |_| {
            let _kept = &in_use;
        })))
    }

    /// The database's first process.
    pub(super) fn pid(&self) -> Option<u32> {
        self.instance.pids().map(|(_, database)| database)
    }
}
