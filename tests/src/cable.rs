//! A link with a delay between two network namespaces. Not every kernel has netem, so threads of the test
//! carry the packets between two TUN devices. The devices and their routes end with the test's process.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, PipeReader, PipeWriter, Read as _, Write as _};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context as _, Result};
use rand::rngs::ChaCha8Rng;
use rand::{Rng as _, SeedableRng as _};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::ioctl::{Opcode, Updater, ioctl, opcode};
use trine_platform::{ThreadPriority, set_thread_priority};

use crate::namespace::{Namespace, ip};
use crate::wait::now_ns;

/// The size of a packet, as between the zones of a cloud. Smaller ones would cost more processor time.
const MTU: usize = 9000;

/// While the value exists, the packets between two machines take this link.
#[derive(Debug)]
pub(crate) struct Cable {
    /// The threads end when this is closed.
    plug: Option<PipeWriter>,
    threads: Vec<JoinHandle<()>>,
}

impl Cable {
    /// Connects two machines, each of which is a namespace and its address.
    pub(crate) fn lay(ends: [&(Namespace, String); 2], one_way: Duration, jitter: Duration) -> Result<Self> {
        let devices = [ends[0].0.enter(create_device)?, ends[1].0.enter(create_device)?];
        let (unplugged, plug) = io::pipe()?;
        let mut cable = Self { plug: Some(plug), threads: Vec::new() };
        for (here, there) in [(0, 1), (1, 0)] {
            let (namespace, device) = (ends[here].0.name(), &devices[here].1);
            ip(&format!("-n {namespace} link set {device} mtu {MTU} txqueuelen 10000 up"))?;
            // Without an address, a filter of reverse paths drops all until both routes exist.
            ip(&format!("-n {namespace} addr add {} dev {device}", ends[here].1))?;
            let (from, to) = (devices[here].0.try_clone()?, devices[there].0.try_clone()?);
            let unplugged = unplugged.try_clone()?;
            cable.threads.push(thread::spawn(move || {
                if let Err(e) = carry(from, to, &unplugged, one_way, jitter) {
                    eprintln!("a link with a delay is broken: {e:#}");
                }
            }));
        }
        for (here, there) in [(0, 1), (1, 0)] {
            let (namespace, device) = (ends[here].0.name(), &devices[here].1);
            ip(&format!("-n {namespace} route replace {} dev {device}", ends[there].1))?;
        }
        Ok(cable)
    }
}

impl Drop for Cable {
    fn drop(&mut self) {
        self.plug = None;
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}

/// Creates a TUN device in this thread's namespace, and returns it with its name.
fn create_device() -> Result<(File, String)> {
    const TUNSETIFF: Opcode = opcode::write::<i32>(b'T', 202);
    const IFF_TUN_NO_PI: u16 = 0x1001;
    let file = File::options().read(true).write(true).open("/dev/net/tun").context("opening /dev/net/tun")?;
    // A `struct ifreq`: 16 bytes for the name, which the kernel chooses, and then the flags.
    let mut request = [0_u8; 40];
    request[16..18].copy_from_slice(&IFF_TUN_NO_PI.to_ne_bytes());
    #[allow(unsafe_code)]
    // SAFETY: this call reads and writes one `struct ifreq`, which has at most 40 bytes.
    let created = unsafe { ioctl(&file, Updater::<TUNSETIFF, _>::new(&mut request)) };
    created.context("creating a TUN device")?;
    Ok((file, std::ffi::CStr::from_bytes_until_nul(&request)?.to_str()?.to_owned()))
}

/// Carries the packets of one direction. None overtakes another, because TCP would take that for a loss.
fn carry(
    mut from: File,
    mut to: File,
    unplugged: &PipeReader,
    one_way: Duration,
    jitter: Duration,
) -> Result<()> {
    // With a normal priority, the load of the machine would add milliseconds.
    let _ = set_thread_priority(ThreadPriority::Control);
    let (one_way, jitter) = (u64::try_from(one_way.as_nanos())?, u64::try_from(jitter.as_nanos())?);
    let mut random = ChaCha8Rng::seed_from_u64(now_ns());
    let mut under_way: VecDeque<(u64, Vec<u8>)> = VecDeque::new();
    let mut buffer = [0; MTU];
    loop {
        while let Some((_, packet)) = under_way.front().filter(|(due, _)| *due <= now_ns()) {
            // A device that is down loses the packet.
            let _ = to.write_all(packet);
            under_way.pop_front();
        }
        let wait = under_way.front().map(|(due, _)| Duration::from_nanos(due.saturating_sub(now_ns())));
        let mut watched = [PollFd::new(&from, PollFlags::IN), PollFd::new(unplugged, PollFlags::IN)];
        let wait = wait.map(Timespec::try_from).transpose()?;
        rustix::io::retry_on_intr(|| poll(&mut watched, wait.as_ref()))?;
        let [has_packet, is_unplugged] = watched.map(|fd| !fd.revents().is_empty());
        if is_unplugged {
            return Ok(());
        }
        if has_packet {
            let length = from.read(&mut buffer)?;
            let due = now_ns() + one_way + random.next_u64() % (jitter + 1);
            under_way.push_back((due, buffer[..length].to_vec()));
        }
    }
}
