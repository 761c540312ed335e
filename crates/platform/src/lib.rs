//! The interface to the machine: clock, network, disk and threads. The agent uses the machine through this
//! crate, so that the same agent runs on a real machine and in the simulator.

mod allocator;
mod blocking;
mod box_future;
mod clock;
mod cpu_meter;
#[cfg(test)]
#[path = "../../../tests/support/deaf_socket.rs"]
mod deaf_socket;
mod disk;
mod disk_layout;
mod error_text;
#[doc(hidden)]
pub mod fuzzing;
mod host_address;
mod hung_threads;
mod killed_process;
mod local_stream;
mod log_rotation;
mod machine_size;
mod missing_file;
mod monitored_stream;
mod mount_table;
mod move_to_runtime;
mod network;
mod panics;
mod patience;
mod peer_liveness;
mod pending_connections;
mod priority;
mod private_files;
mod program;
mod rate_limited_log;
mod relay_threads;
mod resolver;
mod tcp_info;
mod text_file;
mod tls;

pub use allocator::release_large_buffers;
pub use blocking::Blocking;
pub use box_future::BoxFuture;
pub use clock::{BootClock, Clock};
pub use cpu_meter::CpuMeter;
pub use disk::{Disk, DiskError, FileDisk, FreeSpace};
pub use disk_layout::{DiskRole, KnownDisk, data_home, log_disk, temp_disk};
pub use error_text::{error_chain, shorten, strip_os_error_codes};
pub use host_address::{HostAddress, HostPort, InvalidHostAddress};
pub use hung_threads::wait_until_hung;
pub use killed_process::free_memory_of_killed;
pub use local_stream::LocalStream;
pub use log_rotation::{MAX_LOG_SIZE, bytes_added, rotate_log, rotate_open_log};
pub use machine_size::{MachineSize, cpu_limit, largest_process, memory_in_use};
pub use missing_file::if_found;
pub use monitored_stream::MonitoredStream;
pub use mount_table::{MountEntry, mount_table};
pub use move_to_runtime::MoveToRuntime;
pub use network::{BoxStream, Listener, Network, Stream, TcpNetwork, expect_keepalive};
pub use panics::{catch_panic, is_panic_contained};
pub use patience::{patient, set_patience};
pub use pending_connections::{PendingConnection, PendingConnections, network_of};
pub use priority::{GrantedPriority, ThreadPriority, ordinary_nice, set_thread_priority};
pub use private_files::{make_private, protect_node_folder};
pub use program::{ConfiguredProgram, Pipe, ProgramError, RunningProgram, run_program};
pub use rate_limited_log::RateLimitedLog;
pub use relay_threads::{LostWork, RelaySlot, RelayThreads};
pub use resolver::Resolver;
pub use text_file::{decode_file, ini_sections, pem_certificates, pem_key};
pub use tls::{server_verifier, tls_provider, tls_server_provider};
