//! Requests to the container daemon: pull images, create and remove containers, run a check in a container.

use std::collections::HashMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bollard::Docker;
use bollard::errors::Error;
use bollard::exec::{CreateExecOptions, StartExecResults};
use bollard::query_parameters::{
    CreateContainerOptionsBuilder, CreateImageOptionsBuilder, InspectImageOptions,
    ListContainersOptionsBuilder, RemoveContainerOptionsBuilder,
};
use futures::StreamExt;
use tokio::time::timeout;
use trine_engine_core::ContainerError;
use trine_engine_core::common::files::sync_dir;
use trine_engine_core::guard::blocking;
use trine_engine_core::guard::container::{ContainerProcesses, GuardedContainer, new_gate};

use super::credentials::credentials;
use super::{GATE_LABEL, labels};
use crate::container_holder::{HolderSpec, add_hint, connect, error_message};
use crate::container_spec::ContainerSpec;
use crate::spec::{DatabaseSpec, ListenAddress};
use crate::table::PullPolicy;

/// How long the daemon may take to answer a request that needs no work.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the daemon may take to create a container, in seconds: a disk may be busy.
const CREATE_TIMEOUT: u64 = 120;
/// How long pulling an image may take, in seconds.
const PULL_TIMEOUT: u64 = 3600;
/// The file in `run/` that lists the containers that were created.
pub(super) const RECORD: &str = "containers.json";
/// How much of a check's output is kept, in bytes.
const MAX_OUTPUT: usize = 64 << 10;

/// The containers of a node. At most one of them runs; earlier ones may have been left behind.
#[derive(Clone, Debug)]
pub(crate) struct Containers {
    spec: Arc<DatabaseSpec>,
    /// The file that lists the created containers. Each container is recorded before it is started, so the
    /// agent finds the container without the daemon.
    record: PathBuf,
    /// Whether the daemon was asked once for containers that are not in the record: the node's folder may
    /// have been emptied.
    daemon_asked: Arc<AtomicBool>,
}

impl Containers {
    pub(crate) fn new(spec: Arc<DatabaseSpec>, run: &Path) -> Self {
        Self { spec, record: run.join(RECORD), daemon_asked: Arc::default() }
    }

    /// The containers that may run on this node.
    pub(crate) fn recorded(&self) -> Vec<GuardedContainer> {
        read_record(&self.record)
    }

    fn write_record(&self, cages: &[GuardedContainer]) -> Result<(), ContainerError> {
        let failed = |source| ContainerError::File { action: "write", path: self.record.clone(), source };
        let fresh = self.record.with_extension("new");
        let text = serde_json::to_vec(cages).map_err(|e| failed(e.into()))?;
        fs::write(&fresh, text).and_then(|()| fs::File::open(&fresh)?.sync_all()).map_err(failed)?;
        fs::rename(&fresh, &self.record).map_err(failed)?;
        let folder = self.record.parent().unwrap_or(Path::new("/"));
        sync_dir(folder).map_err(|e| failed(std::io::Error::other(e.chain())))
    }

    /// Creates a container, pulls its image if necessary, and does not start the container. Removes what
    /// earlier containers have left. Returns what the guard needs to hold the container.
    pub(crate) async fn create(&self, c: &ContainerSpec) -> Result<HolderSpec, ContainerError> {
        let socket = socket(c.socket.as_deref())?;
        let docker = open(&socket, CREATE_TIMEOUT).await?;
        self.remove_leftovers(&docker)
            .await
            .map_err(|why| ContainerError::NoAnswer { socket: socket.clone(), why })?;
        if let ListenAddress::Tcp(at) = self.spec.listen {
            wait_port_free(at).await?;
        }
        // Podman would create an empty folder for a missing one.
        if let Some(missing) = c.mounts.iter().find(|b| !b.source.exists()) {
            return Err(ContainerError::MissingMountSource { folder: missing.source.clone() });
        }
        self.ensure_image(&docker, &socket, c).await?;
        let gate = new_gate(self.record.parent().unwrap_or(Path::new("/"))).map_err(|source| {
            ContainerError::File { action: "create a directory in", path: "/run/trine-gates".into(), source }
        })?;
        let options = CreateContainerOptionsBuilder::default().name(&c.name).build();
        let created = docker.create_container(Some(options), self.spec.create_request(c, &gate)).await;
        let id = match created {
            Ok(created) => created.id,
            Err(e) => {
                let _ = fs::remove_dir(&gate);
                return Err(ContainerError::Create { why: add_hint(&error_message(&e)) });
            }
        };
        let cage = GuardedContainer { id, gate };
        self.write_record(std::slice::from_ref(&cage))?;
        Ok(HolderSpec { socket, cage, data: (self.spec.placeholders.data.clone(), c.data_path.clone()) })
    }

    /// Removes this node's containers from the daemon, and deletes the record. Call this after all recorded
    /// containers have ended. If the daemon does not answer, it keeps the containers until the next start.
    pub(crate) async fn remove_all(&self, c: &ContainerSpec) {
        if !self.record.exists() && self.daemon_asked.swap(true, Ordering::Relaxed) {
            return;
        }
        let work = async {
            let socket = socket(c.socket.as_deref()).map_err(|e| e.to_string())?;
            let docker = open(&socket, REQUEST_TIMEOUT.as_secs()).await.map_err(|e| e.to_string())?;
            self.remove_leftovers(&docker).await
        };
        if let Err(why) =
            timeout(REQUEST_TIMEOUT * 2, work).await.unwrap_or_else(|late| Err(late.to_string()))
        {
            // A standby's machine needs no daemon as long as no container was started there.
            if self.record.exists() {
                tracing::warn!(why, "can't remove the old container; it is removed before the next start");
            }
            return;
        }
        let _ = fs::remove_file(&self.record);
    }

    /// Ends and removes all containers with the labels of this node, whoever started them. Containers of
    /// others are not touched.
    async fn remove_leftovers(&self, docker: &Docker) -> Result<(), String> {
        let of_this_node = labels(&self.spec.placeholders).map(|(k, v)| format!("{k}={v}")).to_vec();
        let filters = HashMap::from([("label".to_owned(), of_this_node)]);
        let options = ListContainersOptionsBuilder::default().all(true).filters(&filters).build();
        for found in docker.list_containers(Some(options)).await.map_err(|e| error_message(&e))? {
            let Some(id) = found.id else { continue };
            let gate = found.labels.and_then(|mut l| l.remove(GATE_LABEL)).map(PathBuf::from);
            let gate = gate.filter(|g| g.parent().is_some_and(|p| p.ends_with("trine-gates")));
            let processes = ContainerProcesses::new(GuardedContainer {
                id: id.clone(),
                gate: gate.unwrap_or_else(|| "/run/trine-gates/none".into()),
            });
            match blocking(move || processes.terminate(REQUEST_TIMEOUT)).await {
                Ok(0) => {}
                Ok(count) => tracing::warn!(container = id, count, "ended the processes of an old container"),
                Err(left) => return Err(format!("processes {left:?} of the container {id} can't be ended")),
            }
            let options = RemoveContainerOptionsBuilder::default().force(true).v(true).build();
            match docker.remove_container(&id, Some(options)).await {
                // The container is already removed, or is being removed.
                Ok(()) | Err(Error::DockerResponseServerError { status_code: 404 | 409, .. }) => {}
                Err(e) => return Err(error_message(&e)),
            }
        }
        Ok(())
    }

    async fn ensure_image(
        &self,
        docker: &Docker,
        socket: &Path,
        c: &ContainerSpec,
    ) -> Result<(), ContainerError> {
        let image = c.image.clone();
        let there = match docker.inspect_image(&image, None::<InspectImageOptions>).await {
            Ok(_) => true,
            Err(Error::DockerResponseServerError { status_code: 404, .. }) => false,
            Err(e) => {
                return Err(ContainerError::NoAnswer { socket: socket.to_owned(), why: error_message(&e) });
            }
        };
        match (c.pull, there) {
            (PullPolicy::Never, false) => return Err(ContainerError::NoImage { image }),
            (PullPolicy::Never | PullPolicy::Missing, true) => return Ok(()),
            (PullPolicy::Always, _) | (PullPolicy::Missing, false) => {}
        }
        tracing::info!(image, "pulling the image");
        let who = match &c.registry {
            Some(registry) => Some(credentials(registry, &image).await?),
            None => None,
        };
        let docker = open(socket, PULL_TIMEOUT).await?;
        // Without a tag the daemon would pull all tags.
        let last = image.rsplit('/').next().unwrap_or(&image);
        let full = if last.contains([':', '@']) { image.clone() } else { format!("{image}:latest") };
        let options = CreateImageOptionsBuilder::default().from_image(&full).build();
        let mut steps = std::pin::pin!(docker.create_image(Some(options), None, who));
        while let Some(step) = steps.next().await {
            step.map_err(|e| ContainerError::Pull { image: image.clone(), why: error_message(&e) })?;
        }
        Ok(())
    }
}

/// Describes the image that the next start would use. `None`: the image is not on this machine yet, or the
/// daemon does not answer.
pub(crate) async fn image_id(c: &ContainerSpec) -> Option<String> {
    let docker = open(&socket(c.socket.as_deref()).ok()?, REQUEST_TIMEOUT.as_secs()).await.ok()?;
    let found = timeout(REQUEST_TIMEOUT, docker.inspect_image(&c.image, None::<InspectImageOptions>))
        .await
        .ok()?
        .ok()?;
    found.id.map(|id| format!("image {} with the id {id}", c.image))
}

/// Reads the containers that are recorded in `file`.
pub(super) fn read_record(file: &Path) -> Vec<GuardedContainer> {
    serde_json::from_slice(&fs::read(file).unwrap_or_default()).unwrap_or_default()
}

/// Runs a program in the container. Returns its exit code and its output. The caller sets the deadline.
pub(crate) async fn exec_in_container(
    c: &ContainerSpec,
    words: Vec<String>,
) -> Result<(i64, String), String> {
    let socket = socket(c.socket.as_deref()).map_err(|e| e.to_string())?;
    let docker = connect(&socket, CREATE_TIMEOUT).await.map_err(|e| error_message(&e))?;
    let options = CreateExecOptions {
        attach_stdout: Some(true),
        attach_stderr: Some(true),
        cmd: Some(words),
        ..Default::default()
    };
    let made = docker.create_exec(&c.name, options).await.map_err(|e| error_message(&e))?;
    let mut text = Vec::new();
    if let StartExecResults::Attached { mut output, .. } =
        docker.start_exec(&made.id, None).await.map_err(|e| error_message(&e))?
    {
        while let Some(Ok(piece)) = output.next().await {
            let piece = piece.into_bytes();
            let room = MAX_OUTPUT.saturating_sub(text.len()).min(piece.len());
            text.extend_from_slice(piece.get(..room).unwrap_or_default());
        }
    }
    let ended = docker.inspect_exec(&made.id).await.map_err(|e| error_message(&e))?;
    Ok((ended.exit_code.unwrap_or(-1), String::from_utf8_lossy(&text).into_owned()))
}

/// Waits until no other program uses the port, for up to 5 s. Otherwise that program would be mistaken for
/// the database, or the daemon would report the conflict late. The daemon's proxy for the previous container
/// may keep the port for a moment, with Podman for a second or longer.
async fn wait_port_free(at: SocketAddr) -> Result<(), ContainerError> {
    const ATTEMPTS: u32 = 100;
    for attempt in 1.. {
        match std::net::TcpListener::bind(at) {
            Ok(_) => break,
            Err(source) if attempt == ATTEMPTS => return Err(ContainerError::Port { at, source }),
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
    Ok(())
}

async fn open(socket: &Path, patience: u64) -> Result<Docker, ContainerError> {
    let silent = |why: String| ContainerError::NoAnswer { socket: socket.to_owned(), why };
    let opened = timeout(REQUEST_TIMEOUT, connect(socket, patience)).await;
    let docker = opened
        .map_err(|_| silent(format!("no answer within {REQUEST_TIMEOUT:?}")))?
        .map_err(|e| silent(error_message(&e)))?;
    let me = rustix::process::geteuid();
    let owner = fs::metadata(socket).map(|m| std::os::unix::fs::MetadataExt::uid(&m));
    if me.is_root() || owner.is_ok_and(|o| o == me.as_raw()) {
        return Ok(docker);
    }
    Err(ContainerError::OtherUser { socket: socket.to_owned() })
}

/// Finds the daemon's socket: the configured one, or else the default socket of Docker or of Podman.
fn socket(set: Option<&Path>) -> Result<PathBuf, ContainerError> {
    let usual = || {
        let runtime = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from);
        let podman =
            runtime.into_iter().chain(["/run".into()]).map(|r: PathBuf| r.join("podman/podman.sock"));
        [PathBuf::from("/var/run/docker.sock")].into_iter().chain(podman).collect()
    };
    let candidates: Vec<PathBuf> = set.map_or_else(usual, |s| vec![s.to_owned()]);
    let tried = candidates.iter().map(|p| p.display().to_string()).collect::<Vec<_>>().join(", ");
    candidates.into_iter().find(|p| p.exists()).ok_or(ContainerError::NoSocket { tried })
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE;
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::UnixListener;
    use tokio::sync::mpsc;

    use super::*;
    use crate::{DatabaseTable, Placeholders};

    /// A daemon that agrees to everything, and reports the logins that it gets.
    async fn daemon(listener: UnixListener, logins: mpsc::UnboundedSender<String>) {
        while let Ok((mut stream, _)) = listener.accept().await {
            let (read, mut write) = stream.split();
            let mut lines = BufReader::new(read).lines();
            while let Some(line) = lines.next_line().await.unwrap().filter(|line| !line.is_empty()) {
                if let Some(login) = line.strip_prefix("x-registry-auth: ") {
                    logins.send(login.to_owned()).unwrap();
                }
            }
            let answer = "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 22\r\n\r\n\
                          {\"ApiVersion\":\"1.41\"}\n";
            write.write_all(answer.as_bytes()).await.unwrap();
        }
    }

    #[tokio::test]
    async fn the_daemon_can_read_any_password() {
        let dir = tempfile::tempdir().unwrap();
        let (socket, file) = (dir.path().join("daemon.sock"), dir.path().join("password"));
        let (report, mut logins) = mpsc::unbounded_channel();
        tokio::spawn(daemon(UnixListener::bind(&socket).unwrap(), report));
        let table = format!(
            "image = 'example.org/db:1'\nport = 5000\npull = 'always'\n\
             registry = {{ username = 'u', password_file = {file:?} }}"
        );
        let description = DatabaseTable::parse(&table).unwrap().check_values().unwrap().complete().unwrap();
        let placeholders = Placeholders::new(dir.path(), "127.0.0.1".parse().unwrap(), 6500, "pw");
        let spec = description.resolve(placeholders).unwrap();
        let container = spec.container.clone().unwrap();
        let containers = Containers::new(Arc::new(spec), dir.path());
        let docker = open(&socket, CREATE_TIMEOUT).await.unwrap();
        for special in "~?>ÿß€密🔑 \"\\:".chars() {
            for position in 0..=3 {
                let mut password = "abc".to_owned();
                password.insert(position, special);
                fs::write(&file, format!("{password}\n")).unwrap();
                containers.ensure_image(&docker, &socket, &container).await.unwrap();
                let login = URL_SAFE.decode(logins.try_recv().unwrap()).expect(&password);
                let login: serde_json::Value = serde_json::from_slice(&login).unwrap();
                assert_eq!(login["password"], password);
            }
        }
    }
}
