//! Derives the database's defaults from the size of the machine.

use std::collections::BTreeMap;

use trine_platform::{DiskRole, MachineSize};

use crate::{Config, EngineKind, PARAMETERS, Setting};

/// The key that says how much of its machine a database may count on.
pub const MACHINE_PERCENT: &str = "engine.machine_percent";
const PERCENT: Setting<u64> = Setting::number(MACHINE_PERCENT);

const STATISTICS: Setting<bool> = Setting::switch("engine.statistics");

const ENDPOINT_LIMIT: &str = "endpoint.max_connections";
const JOURNAL: &str = "volume.journal_mb";

const MIB: u64 = 1 << 20;

/// A default that is derived from the machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FittedValue {
    /// The key, such as `engine.parameters.shared_buffers`.
    pub key: String,
    /// The value, without quotes.
    pub value: String,
    /// How the value comes about, for people.
    pub formula: String,
    /// Whether a person has chosen another value, which counts instead.
    pub is_overridden: bool,
}

/// A node's part of its machine. Sizes are in MiB.
#[derive(Clone, Copy)]
struct Share {
    memory: u64,
    cores: u64,
    disk: u64,
}

/// The name of a setting, its value and its formula.
type Formula = (&'static str, String, String);

impl Share {
    fn of(machine: &MachineSize, percent: u64) -> Self {
        let part = |whole: u64| whole * percent / 100 / machine.nodes.max(1);
        let (memory, disk) = (part(machine.memory / MIB), part(machine.disk / MIB));
        Self { memory, cores: part(machine.cores).max(1), disk }
    }

    /// A part of `whole` within bounds, in MiB, and its formula.
    fn part((what, whole): (&str, u64), divisor: u64, least: u64, most: u64) -> (u64, String) {
        let bounds = match most {
            u64::MAX => format!("at least {least} MiB"),
            _ => format!("from {least} to {most} MiB"),
        };
        ((whole / divisor).clamp(least, most), format!("{whole} MiB of {what} / {divisor}, {bounds}"))
    }

    /// The steps are coarse, so that machines of about the same size admit the same clients.
    fn connections(self, least: u64) -> Formula {
        let gib = self.memory.div_ceil(1024).next_power_of_two();
        let formula = format!("100 for each GiB of memory, rounded up to {gib} GiB, from {least} to 5000");
        ("max_connections", (100 * gib).clamp(least, 5000).to_string(), formula)
    }

    fn postgres(self) -> Vec<Formula> {
        let (memory, disk) = (("memory", self.memory), ("disk", self.disk));
        let sizes = [
            ("shared_buffers", Self::part(memory, 4, 32, u64::MAX)),
            ("effective_cache_size", Self::part(memory, 2, 64, u64::MAX)),
            ("work_mem", Self::part(memory, 2048, 4, 64)),
            ("maintenance_work_mem", Self::part(memory, 32, 16, 2048)),
            ("max_wal_size", Self::part(disk, 20, 128, 16 << 10)),
            // A rewind needs the log from the beginning of a checkpoint, which is up to `max_wal_size` back.
            ("max_slot_wal_keep_size", Self::part(disk, 4, 512, u64::MAX)),
        ];
        let sizes = sizes.into_iter().map(|(name, (size, formula))| (name, format!("{size}MB"), formula));
        sizes.chain([self.connections(100)]).collect()
    }

    fn mysql(self, redo_log: &'static str, appliers: &[&'static str]) -> Vec<Formula> {
        // InnoDB would round up to whole chunks: 128 MiB for each of up to eight instances.
        let pool = self.memory.saturating_sub(1024) * 3 / 4;
        let pool = (pool - pool % if pool < 1024 { 128 } else { 1024 }).max(128);
        let of_pool = format!("({} MiB of memory - 1024 MiB) * 3 / 4, rounded down", self.memory);
        let smaller = std::cmp::min_by_key(("memory", self.memory), ("disk", self.disk), |(_, size)| *size);
        let (redo, of_redo) = Self::part(smaller, 8, 96, 4096);
        let of_cores = format!("one for each of {} cores, from 4 to 32", self.cores);
        let threads =
            appliers.iter().map(|name| (*name, self.cores.clamp(4, 32).to_string(), of_cores.clone()));
        let sizes = [
            ("innodb_buffer_pool_size", format!("{pool}M"), of_pool),
            (redo_log, format!("{redo}M"), of_redo),
        ];
        sizes.into_iter().chain([self.connections(500)]).chain(threads).collect()
    }
}

/// The other names with which a person chooses the same thing.
fn rivals(name: &str) -> &'static [&'static str] {
    match name {
        "innodb_buffer_pool_size" => &["innodb_dedicated_server"],
        "innodb_redo_log_capacity" => &["innodb_dedicated_server", "innodb_log_file_size"],
        "slave_parallel_threads" => &["slave_parallel_workers"],
        "slave_domain_parallel_threads" => &["slave_parallel_threads", "slave_parallel_workers"],
        "replica_parallel_workers" => &["slave_parallel_workers"],
        _ => &[],
    }
}

fn plain(name: &str) -> String {
    name.to_ascii_lowercase().replace('-', "_").trim_start_matches("loose_").to_owned()
}

impl Config {
    /// The machine that the defaults are derived from. `None`: it was not measured.
    #[must_use]
    pub const fn machine(&self) -> Option<&MachineSize> {
        self.source.machine.as_ref()
    }

    /// The same configuration on this machine. Blocks, because it looks at the disk of the log.
    #[must_use]
    pub fn on_this_machine(self) -> Self {
        let log = self.disk(DiskRole::Log).unwrap_or_else(|| self.data_home());
        self.with_machine(MachineSize::read(&log))
    }

    /// The same configuration on a machine of this size.
    #[must_use]
    pub fn with_machine(mut self, machine: MachineSize) -> Self {
        self.source.machine = Some(machine);
        for fitted in self.fitted().into_iter().filter(|fitted| !fitted.is_overridden) {
            match (fitted.key.as_str(), fitted.value.parse::<usize>(), &mut self.volume) {
                (ENDPOINT_LIMIT, Ok(limit), _) => self.endpoint.max_connections = limit,
                (JOURNAL, Ok(size), Some(volume)) => volume.journal_bytes = size as u64 * MIB,
                _ => {}
            }
        }
        self
    }

    /// Whether the defaults follow the machine.
    #[must_use]
    pub fn is_fitted(&self) -> bool {
        self.get(PERCENT) > 0
    }

    /// Whether the file or the specification has a value for this key.
    #[must_use]
    pub fn is_chosen(&self, key: &str) -> bool {
        self.is_in_file(key) || self.specified().contains_key(key)
    }

    /// The defaults that are derived from the machine.
    #[must_use]
    pub fn fitted(&self) -> Vec<FittedValue> {
        self.fitted_to(self.get(PERCENT))
    }

    /// What [`fitted`](Self::fitted) would be with this share of the machine.
    #[must_use]
    pub fn fitted_to(&self, percent: u64) -> Vec<FittedValue> {
        let Some(share) = self.machine().filter(|_| percent > 0).map(|machine| Share::of(machine, percent))
        else {
            return Vec::new();
        };
        let of_key = |key: &str, value: u64, formula: String| FittedValue {
            key: key.to_owned(),
            value: value.to_string(),
            formula,
            is_overridden: self.is_chosen(key),
        };
        let formulas = match self.engine.kind {
            EngineKind::Postgres => share.postgres(),
            EngineKind::MariaDb => share
                .mysql("innodb_log_file_size", &["slave_parallel_threads", "slave_domain_parallel_threads"]),
            // MySQL has this setting since 8.0.30.
            EngineKind::MySql => share.mysql("loose_innodb_redo_log_capacity", &["replica_parallel_workers"]),
            EngineKind::Volume => {
                let (size, formula) = Share::part(("disk", share.disk), 16, 256, 1 << 20);
                return vec![of_key(JOURNAL, size, formula)];
            }
        };
        let own: BTreeMap<_, _> = self.engine.parameters.iter().map(|(name, v)| (plain(name), v)).collect();
        let derived =
            formulas.iter().find(|(name, ..)| *name == "max_connections").map(|(_, value, _)| value);
        let clients = own.get("max_connections").copied().or(derived).and_then(|n| n.trim().parse().ok());
        let formula = "the database's max_connections, from 1000 to 100000".to_owned();
        let endpoint = of_key(ENDPOINT_LIMIT, clients.unwrap_or(0).clamp(1000, 100_000), formula);
        let of_parameter = |(name, value, formula): Formula| {
            let name_itself = plain(name);
            let mut names = rivals(&name_itself).iter().copied().chain([name_itself.as_str()]);
            let is_overridden = names.any(|name| own.contains_key(name));
            FittedValue { key: format!("{PARAMETERS}{name}"), value, formula, is_overridden }
        };
        formulas.into_iter().map(of_parameter).chain([endpoint]).collect()
    }

    /// The derived parameters of the database that nobody has set, by their names.
    #[must_use]
    pub fn fitted_parameters(&self) -> BTreeMap<String, String> {
        let free = self.fitted().into_iter().filter(|fitted| !fitted.is_overridden);
        let statistics = match self.engine.kind {
            // Such statements may have passwords in them.
            EngineKind::Postgres => Some(("pg_stat_statements.track_utility", "off")),
            EngineKind::MariaDb => Some(("performance_schema", "ON")),
            EngineKind::MySql | EngineKind::Volume => None,
        };
        // PostgreSQL's engine takes its default as the order to load the library.
        let is_free =
            |name: &str| name.contains('.') || self.engine.parameters.keys().all(|own| plain(own) != name);
        let statistics = statistics.filter(|(name, _)| self.get(STATISTICS) && is_free(name));
        free.filter_map(|fitted| Some((fitted.key.strip_prefix(PARAMETERS)?.to_owned(), fitted.value)))
            .chain(statistics.map(|(name, value)| (name.to_owned(), value.to_owned())))
            .collect()
    }

    /// The buffers of a replay beside the running database, in bytes. `None`: the database's own default.
    #[must_use]
    pub fn replay_memory(&self) -> Option<u64> {
        let share = Share::of(self.machine().filter(|_| self.is_fitted())?, self.get(PERCENT));
        Some((share.memory / 16).clamp(128, 4096) * MIB)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use trine_protocol::NodeSpecification;

    use super::*;

    const GIB: u64 = 1 << 30;

    fn on(kind: &str, more: &str, machine: MachineSize) -> Config {
        let text = format!(
            "cluster = 'a'\ncluster_id = 'a'\nnode = 'n1'\ndir = '/n1'\nengine.kind = '{kind}'\n{more}\n\
             [[members]]\nname = 'n1'\nzone = 'a'\naddress = '10.0.0.1'"
        );
        Config::parse(Path::new("trine.toml"), &text).unwrap().with_machine(machine)
    }

    fn values(config: &Config) -> String {
        Vec::from_iter(config.fitted_parameters().iter().map(|(name, v)| format!("{name}={v}"))).join(" ")
    }

    const ALL: &str = "engine.machine_percent = 100";

    #[test]
    fn a_large_machine_gets_large_values_and_its_endpoints_follow() {
        let large = MachineSize::new(64 * GIB, 16, 1024 * GIB);
        let postgres = on("postgres", ALL, large.clone());
        assert_eq!(
            values(&postgres),
            "effective_cache_size=32768MB maintenance_work_mem=2048MB max_connections=5000 \
             max_slot_wal_keep_size=262144MB max_wal_size=16384MB shared_buffers=16384MB work_mem=32MB"
        );
        assert_eq!(postgres.endpoint.max_connections, 5000);
        assert_eq!(
            values(&on("mysql", ALL, large)),
            "innodb_buffer_pool_size=48128M loose_innodb_redo_log_capacity=4096M max_connections=5000 \
             replica_parallel_workers=16"
        );
    }

    #[test]
    fn a_small_or_shared_machine_keeps_room() {
        let small = on("mariadb", ALL, MachineSize::new(GIB / 2, 1, 10 * GIB)).fitted_parameters();
        assert_eq!([&small["innodb_buffer_pool_size"], &small["innodb_log_file_size"]], ["128M", "96M"]);
        let of = |more, machine| values(&on("postgres", more, machine));
        let (whole, quarter) =
            (MachineSize::new(8 * GIB, 8, 80 * GIB), MachineSize::new(2 * GIB, 2, 20 * GIB));
        assert_eq!(of(ALL, whole.clone().shared_by(4)), of(ALL, quarter.clone()));
        assert_eq!(of("engine.machine_percent = 25", whole), of(ALL, quarter));
    }

    #[test]
    fn a_persons_value_wins_in_any_spelling() {
        let own = "[engine.parameters]\nMax-Connections = 7000\ninnodb_dedicated_server = 'ON'";
        let config = on("mysql", &format!("{ALL}\n{own}"), MachineSize::new(8 * GIB, 2, 80 * GIB));
        assert_eq!(
            (&*values(&config), config.endpoint.max_connections),
            ("replica_parallel_workers=4", 7000)
        );
        let values = [(ENDPOINT_LIMIT.to_owned(), "1000".to_owned())].into();
        let specified = config.with_specification(&NodeSpecification { values, ..Default::default() });
        assert_eq!(specified.unwrap().endpoint.max_connections, 1000);
    }

    #[test]
    fn an_existing_cluster_keeps_its_values_until_it_opts_in() {
        let config = on("postgres", "", MachineSize::new(16 * GIB, 4, 100 * GIB));
        assert_eq!((config.fitted(), config.replay_memory()), (Vec::new(), None));
        let values = [(MACHINE_PERCENT.to_owned(), "100".to_owned())].into();
        let fitted = config.with_specification(&NodeSpecification { values, ..Default::default() }).unwrap();
        assert_eq!(fitted.fitted_parameters()["shared_buffers"], "4096MB");
        assert_eq!(fitted.endpoint.max_connections, 1600);
    }
}
