//! The process that serves the files of a clone: `trine clone-files`, and its handle.
//!
//! The process is a child of `trine clone` or of the agent, and never outlives its parent. It answers with
//! one line when it has started, and with another when its standard input is closed. Any line but the
//! expected one is an error.

use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Stdio};
use std::thread::JoinHandle;
use std::{io, thread};

use rustix::process::{Signal, set_parent_process_death_signal};
use tokio_util::sync::CancellationToken;
use trine_clone::{CloneFolder, CloneServer, CloneStage};
use trine_engine_core::guard::own_program;

use crate::args::CloneFilesArgs;
use crate::failure::{CliResult, Failure, error_chain};
use crate::{log, print};

const MOUNTED: &str = "mounted";
/// The files are durable, and no longer mounted.
const DONE: &str = "done";

/// `trine clone-files`. The caller has started the log.
pub(crate) fn serve(args: &CloneFilesArgs) -> CliResult {
    // A killed parent can't end while one of its threads waits for this mount.
    set_parent_process_death_signal(Some(Signal::KILL))
        .map_err(|e| Failure::with_cause("can't start", &e))?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.map_err(|e| Failure::with_cause("can't start", &e))?;
    let stage = if args.preparing { CloneStage::Preparing } else { CloneStage::Running };
    let served = runtime.block_on(async {
        let folder = CloneFolder::of_node(&args.node_dir);
        let Some(server) = CloneServer::start(folder, stage, &args.at).await? else { return Ok(()) };
        print::line(MOUNTED);
        // This is not a thread of the runtime, so it may block.
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        server.stop().await
    });
    // A thread may wait for a store that hangs.
    runtime.shutdown_background();
    log::finish();
    print::line(served.map_or_else(|error| error_chain(&error).replace('\n', " "), |()| DONE.to_owned()));
    Ok(())
}

/// A process that serves the files of a clone.
pub(crate) struct CloneFiles {
    child: Child,
    last_line: JoinHandle<String>,
}

impl CloneFiles {
    /// Returns when the files are at `at`. `None`: they are an ordinary folder now. Cancels `ended` when the
    /// process ends. Only the main thread may call this, because the process ends with the calling thread.
    pub(crate) fn start(
        node_dir: &Path,
        stage: CloneStage,
        at: &Path,
        ended: CancellationToken,
    ) -> CliResult<Option<Self>> {
        let failed = |e: io::Error| Failure::with_cause("can't start the server of the clone's files", &e);
        let mut command = own_program::command(own_program::PATH);
        command.arg("clone-files").args([node_dir, at]);
        // fuser warns about each request that the kernel does by itself after a refusal.
        command.env(log::FILTER_VARIABLE, "info,fuser=off");
        if stage == CloneStage::Preparing {
            command.arg("--preparing").env(log::FILTER_VARIABLE, "warn,fuser=off");
        }
        // Ctrl-C must not end the mount before the database has stopped.
        command.process_group(0).current_dir("/").stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().map_err(failed)?;
        let output = child.stdout.take().ok_or_else(|| failed(io::ErrorKind::BrokenPipe.into()))?;
        let mut lines = BufReader::new(output).lines().map_while(Result::ok);
        let first = lines.next().unwrap_or_default();
        if first != MOUNTED {
            let _ = child.wait();
            return check_done(&first).map(|()| None);
        }
        let watch = move || {
            let _ended = ended.drop_guard();
            lines.next().unwrap_or_default()
        };
        let last_line = thread::Builder::new().name("clone".to_owned()).spawn(watch).map_err(failed)?;
        Ok(Some(Self { child, last_line }))
    }

    /// Ends the mount. Returns when the files are durable.
    pub(crate) fn stop(mut self) -> CliResult {
        // This closes the standard input first.
        let _ = self.child.wait();
        check_done(&self.last_line.join().unwrap_or_default())
    }
}

fn check_done(line: &str) -> CliResult {
    match line {
        DONE => Ok(()),
        "" => Err(Failure::failed("the server of the clone's files has ended")),
        error => Err(Failure::failed(error)),
    }
}
