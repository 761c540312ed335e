//! Network namespaces, which stand for the networks of several machines, and the network faults that tests
//! cause.

use std::collections::BTreeMap;
use std::fs;
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};

use crate::cable::Cable;
use crate::process::{self, Process};

/// The prefix of the names of the tests' namespaces and control groups. The process id of the test run
/// follows, so that the leftovers of dead test runs can be recognised.
pub(crate) const PREFIX: &str = "trinetest";

/// Runs a command, and returns its output.
///
/// # Errors
/// The command can't be started, or fails. The error contains its standard error.
pub fn run(command: &mut Command) -> Result<String> {
    let output = command.stdin(Stdio::null()).output().with_context(|| format!("running {command:?}"))?;
    if !output.status.success() {
        let [printed, error] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        bail!("{command:?} failed ({}): {printed}{}", output.status, error.trim());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

pub(crate) fn ip(line: &str) -> Result<()> {
    run(Command::new("ip").args(line.split_whitespace())).map(drop)
}

/// Returns what the tests need and this machine lacks. Empty if nothing is missing.
#[must_use]
pub fn missing() -> Vec<String> {
    let mut missing = Vec::new();
    if !rustix::process::geteuid().is_root() {
        missing.push(
            "root (or a user namespace: scripts/hosts/as-root.sh makes one where the system allows it)"
                .into(),
        );
    }
    for (tool, package) in
        [("ip", "iproute2"), ("iptables", "iptables"), ("nsenter", "util-linux"), ("mount", "mount")]
    {
        if !on_path(tool) {
            missing.push(format!("the program {tool} (package {package})"));
        }
    }
    missing
}

/// Whether this program is installed.
#[must_use]
pub fn on_path(tool: &str) -> bool {
    let path = std::env::var("PATH").unwrap_or_default();
    path.split(':').chain(["/usr/sbin", "/sbin"]).any(|d| PathBuf::from(d).join(tool).is_file())
}

/// A network namespace. Dropping the value kills all processes in the namespace, and deletes the namespace.
#[derive(Debug)]
pub struct Namespace {
    /// `None`: the machine's own network, which outlives the value.
    name: Option<String>,
    /// The file that the commands see as `/etc/hosts`. `None`: the machine's own.
    hosts: Option<PathBuf>,
}

impl Namespace {
    /// Creates a namespace, and brings its loopback interface up.
    ///
    /// # Errors
    /// The system refuses.
    pub fn new(purpose: &str) -> Result<Self> {
        static NUMBER: AtomicU32 = AtomicU32::new(0);
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let name = format!("{PREFIX}-{}-{number}-{purpose}", process::own_id());
        ip(&format!("netns add {name}"))?;
        let made = Self { name: Some(name), hosts: None };
        ip(&format!("-n {} link set lo up", made.name()))?;
        Ok(made)
    }

    /// The machine's own network. It needs no privileges, and takes no faults.
    pub(crate) const HOST: Self = Self { name: None, hosts: None };

    /// The namespace's name.
    #[must_use]
    pub fn name(&self) -> &str {
        self.name.as_deref().expect("a test leaves the machine's own network alone")
    }

    fn path(&self) -> Option<PathBuf> {
        Some(PathBuf::from("/run/netns").join(self.name.as_ref()?))
    }

    /// A command that runs in this namespace. Only the network and the host names are separate: files are
    /// shared.
    #[must_use]
    pub fn command(&self, program: &std::ffi::OsStr) -> Command {
        let Some(path) = self.path() else { return Command::new(program) };
        let mut c = Command::new("nsenter");
        c.arg(format!("--net={}", path.display())).arg("--");
        if let Some(hosts) = &self.hosts {
            let run = "mount --bind \"$0\" /etc/hosts && exec \"$@\"";
            c.args(["unshare", "--mount", "sh", "-c", run]).arg(hosts);
        }
        c.arg(program);
        c
    }

    /// Runs a future in this namespace.
    ///
    /// # Errors
    /// The future fails.
    pub fn block_on<T: Send + 'static>(
        &self,
        what: impl AsyncFnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.enter(move || {
            tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(what())
        })
    }

    /// Runs a function in this namespace, in a thread of this process.
    ///
    /// # Errors
    /// The thread can't enter the namespace, or the function fails.
    pub fn enter<T: Send + 'static>(&self, what: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
        self.spawn(what).join().map_err(|_| anyhow::anyhow!("a thread in {:?} panicked", self.name))?
    }

    /// Like [`Self::enter`], but does not wait for the end of the function.
    pub fn spawn<T: Send + 'static>(
        &self,
        what: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> JoinHandle<Result<T>> {
        let path = self.path();
        std::thread::spawn(move || {
            let Some(path) = path else { return what() };
            let file = fs::File::open(&path).with_context(|| format!("opening {}", path.display()))?;
            let network = rustix::thread::LinkNameSpaceType::Network;
            rustix::thread::move_into_link_name_space(file.as_fd(), Some(network))
                .context("entering a network")?;
            what()
        })
    }

    /// The processes in this namespace.
    #[must_use]
    pub fn processes(&self) -> Vec<Process> {
        self.path().map(|path| processes_of(&path)).unwrap_or_default()
    }

    /// Kills all processes in this namespace, and waits until they are gone.
    pub fn kill_all(&self) {
        if let Some(path) = self.path() {
            kill_in(&path);
        }
    }

    fn iptables(&self, rule: &str) -> Result<()> {
        let line = format!("iptables -w {rule}");
        let mut parts = line.split_whitespace();
        let program = parts.next().unwrap_or_default();
        run(self.command(program.as_ref()).args(parts)).map(drop)
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        self.kill_all();
        if let Some(name) = &self.name {
            let _ = ip(&format!("netns del {name}"));
        }
    }
}

fn processes_of(path: &std::path::Path) -> Vec<Process> {
    let Ok(ours) = fs::metadata(path) else { return Vec::new() };
    process::all()
        .into_iter()
        .filter(|p| {
            fs::metadata(format!("/proc/{}/ns/net", p.pid))
                .is_ok_and(|m| (m.dev(), m.ino()) == (ours.dev(), ours.ino()))
        })
        .collect()
}

fn kill_in(path: &std::path::Path) {
    let _ = crate::wait::wait_until("the namespace's processes to end", Duration::from_secs(10), || {
        let there: Vec<Process> = processes_of(path).into_iter().filter(|p| p.state != 'Z').collect();
        process::kill_all(&there)?;
        Ok(there.is_empty())
    });
}

/// Whether a test run that has ended gave this name.
pub(crate) fn is_stale(name: &str) -> bool {
    let maker = name.strip_prefix(PREFIX).and_then(|rest| rest.split('-').nth(1)?.parse().ok());
    maker.is_some_and(|maker| !Process::alive(maker))
}

/// Removes the namespaces that killed test runs have left, with all processes in them.
pub fn remove_stale() {
    let Ok(entries) = fs::read_dir("/run/netns") else { return };
    for name in entries.flatten().filter_map(|e| e.file_name().into_string().ok()) {
        if is_stale(&name) {
            kill_in(&PathBuf::from("/run/netns").join(&name));
            let _ = ip(&format!("netns del {name}"));
        }
    }
}

/// Machines on one switch. Each machine is a namespace.
#[derive(Debug)]
pub struct Switch {
    /// The links with a delay. Of several between the same machines, the last one carries the packets.
    cables: Mutex<Vec<Cable>>,
    /// The namespace and the address of each machine, by the machine's name.
    machines: BTreeMap<String, (Namespace, String)>,
    /// The namespace of the bridge. Dropped last.
    hub: Namespace,
}

impl Switch {
    /// Creates a switch with these machines: (name, address in 10.77.0.0/24 or fd77::/64).
    ///
    /// # Errors
    /// The system refuses.
    pub fn new(machines: &[(String, String)]) -> Result<Self> {
        let hub = Namespace::new("hub")?;
        ip(&format!("-n {} link add br0 type bridge", hub.name()))?;
        ip(&format!("-n {} link set br0 up", hub.name()))?;
        let mut switch = Self { cables: Mutex::default(), machines: BTreeMap::new(), hub };
        machines.iter().try_for_each(|(name, address)| switch.plug_in(name, address))?;
        Ok(switch)
    }

    /// Adds a machine. One of this name that is there already gets the new address.
    ///
    /// # Errors
    /// The system refuses.
    pub fn plug_in(&mut self, name: &str, address: &str) -> Result<()> {
        if let Some((_, known)) = self.machines.get_mut(name) {
            address.clone_into(known);
            return self.change_address(name, address);
        }
        let (hub, ns) = (self.hub.name(), Namespace::new(name)?);
        ip(&format!("-n {hub} link add name p-{name} type veth peer name eth0 netns {}", ns.name()))?;
        ip(&format!("-n {hub} link set p-{name} master br0 up"))?;
        // Without `nodad`, the address could not be used for a second.
        let network = if address.contains(':') { "64 nodad" } else { "24" };
        ip(&format!("-n {} addr add {address}/{network} dev eth0", ns.name()))?;
        ip(&format!("-n {} link set eth0 up", ns.name()))?;
        self.machines.insert(name.to_owned(), (ns, address.to_owned()));
        Ok(())
    }

    /// Lets the commands of all machines see this file as `/etc/hosts`. Changes of the file count at once.
    pub fn set_hosts(&mut self, file: &std::path::Path) {
        for (namespace, _) in self.machines.values_mut() {
            namespace.hosts = Some(file.to_owned());
        }
    }

    /// Gives a machine another address in 10.77.0.0/24. The old address no longer exists.
    ///
    /// # Errors
    /// The system refuses.
    pub fn change_address(&self, machine: &str, address: &str) -> Result<()> {
        let name = self.namespace(machine).name();
        ip(&format!("-n {name} addr flush dev eth0"))?;
        ip(&format!("-n {name} addr add {address}/24 dev eth0"))
    }

    fn get(&self, machine: &str) -> &(Namespace, String) {
        self.machines.get(machine).unwrap_or_else(|| panic!("no machine is called {machine}"))
    }

    /// A machine's namespace.
    #[must_use]
    pub fn namespace(&self, machine: &str) -> &Namespace {
        &self.get(machine).0
    }

    /// Drops all packets from `from` to `to`. The packets are dropped at the receiver, so the sender notices
    /// nothing.
    ///
    /// # Errors
    /// iptables refuses.
    pub fn cut_one_way(&self, from: &str, to: &str) -> Result<()> {
        self.filter(from, to, "-j DROP")
    }

    /// Applies a rule of iptables to the packets from `from`, when they arrive at `to`.
    pub(crate) fn filter(&self, from: &str, to: &str, rule: &str) -> Result<()> {
        self.get(to).0.iptables(&format!("-A INPUT -s {} {rule}", self.get(from).1))
    }

    /// Drops all packets between two machines.
    ///
    /// # Errors
    /// iptables refuses.
    pub fn cut_pair(&self, a: &str, b: &str) -> Result<()> {
        self.cut_one_way(a, b)?;
        self.cut_one_way(b, a)
    }

    /// Cuts a machine off from all others, as if its cable were pulled.
    ///
    /// # Errors
    /// iptables refuses.
    pub fn cut(&self, machine: &str) -> Result<()> {
        self.others(machine).try_for_each(|other| self.cut_pair(machine, other))
    }

    /// Drops all packets to this machine. The machine can still send.
    ///
    /// # Errors
    /// iptables refuses.
    pub fn drop_incoming(&self, machine: &str) -> Result<()> {
        self.others(machine).try_for_each(|other| self.cut_one_way(other, machine))
    }

    /// Drops all packets from this machine. The machine can still receive.
    ///
    /// # Errors
    /// iptables refuses.
    pub fn drop_outgoing(&self, machine: &str) -> Result<()> {
        self.others(machine).try_for_each(|other| self.cut_one_way(machine, other))
    }

    /// Drops all packets to and from this TCP port between the machine and all others. Other packets pass.
    ///
    /// # Errors
    /// iptables refuses.
    pub fn cut_port(&self, machine: &str, port: u16) -> Result<()> {
        for at in self.machines.keys() {
            let sources: Vec<&str> =
                if at == machine { self.others(machine).collect() } else { vec![machine] };
            for from in sources {
                for side in ["--sport", "--dport"] {
                    let from = &self.get(from).1;
                    self.get(at).0.iptables(&format!("-A INPUT -s {from} -p tcp {side} {port} -j DROP"))?;
                }
            }
        }
        Ok(())
    }

    /// Drops `per_mille` of 1000 packets that the machine sends or receives, at random.
    ///
    /// # Errors
    /// iptables refuses.
    pub fn lose_packets(&self, machine: &str, per_mille: u32) -> Result<()> {
        self.others(machine).try_for_each(|other| self.lose_between(machine, other, per_mille))
    }

    /// Drops `per_mille` of 1000 packets between two machines, at random.
    ///
    /// # Errors
    /// iptables refuses.
    pub fn lose_between(&self, a: &str, b: &str, per_mille: u32) -> Result<()> {
        let probability = f64::from(per_mille) / 1000.0;
        let lose = format!("-m statistic --mode random --probability {probability} -j DROP");
        self.get(a).0.iptables(&format!("-A INPUT -s {} {lose}", self.get(b).1))?;
        self.get(b).0.iptables(&format!("-A INPUT -s {} {lose}", self.get(a).1))
    }

    /// The number of packets that were dropped since the last [`Self::heal`].
    ///
    /// # Errors
    /// iptables refuses.
    pub fn dropped_packets(&self) -> Result<u64> {
        Ok(self.drop_counters()?.iter().flatten().sum())
    }

    /// For each machine, the packets that each of its rules has dropped or rejected, the oldest rule first.
    pub(crate) fn drop_counters(&self) -> Result<Vec<Vec<u64>>> {
        let mut counters = Vec::new();
        for (namespace, _) in self.machines.values() {
            let rules = run(namespace.command("iptables".as_ref()).args(["-w", "-nvxL", "INPUT"]))?;
            let rules = rules.lines().filter(|rule| rule.contains("DROP") || rule.contains("REJECT"));
            counters.push(rules.filter_map(|r| r.split_whitespace().next()?.parse::<u64>().ok()).collect());
        }
        Ok(counters)
    }

    /// Delays all packets that the machine sends or receives, as [`Self::delay_between`] does.
    ///
    /// # Errors
    /// The system refuses.
    pub fn delay(&self, machine: &str, one_way: Duration, jitter: Duration) -> Result<()> {
        self.others(machine).try_for_each(|other| self.delay_between(machine, other, one_way, jitter))
    }

    /// Delays each packet between two machines by `one_way` and a random part of `jitter`.
    ///
    /// # Errors
    /// The system refuses.
    pub fn delay_between(&self, a: &str, b: &str, one_way: Duration, jitter: Duration) -> Result<()> {
        let cable = Cable::lay([self.get(a), self.get(b)], one_way, jitter)?;
        self.cables.lock().unwrap().push(cable);
        Ok(())
    }

    /// Lets only `a_second` large packets (more than 1000 bytes) per second pass from one machine to another,
    /// and drops the others. Small packets always pass: heartbeats and acknowledgements, but not much data.
    ///
    /// # Errors
    /// iptables refuses.
    pub fn limit_large_packets(&self, from: &str, to: &str, a_second: u32) -> Result<()> {
        let large = format!("-s {} -m length --length 1001:", self.get(from).1);
        let to = &self.get(to).0;
        to.iptables(&format!(
            "-A INPUT {large} -m limit --limit {a_second}/second --limit-burst 1 -j ACCEPT"
        ))?;
        to.iptables(&format!("-A INPUT {large} -j DROP"))
    }

    /// Ends all network faults: all packets pass again.
    ///
    /// # Errors
    /// iptables refuses.
    pub fn heal(&self) -> Result<()> {
        self.cables.lock().unwrap().clear();
        self.machines.values().try_for_each(|(ns, _)| ns.iptables("-F INPUT"))
    }

    fn others<'a>(&'a self, machine: &'a str) -> impl Iterator<Item = &'a str> {
        self.machines.keys().map(String::as_str).filter(move |m| *m != machine)
    }
}
