//! Sets the scheduling priority of this process's threads.

use std::sync::OnceLock;

use rustix::process::{Resource, Rlimit, getrlimit, setpriority_process, setrlimit};

/// How long a thread with real-time priority may run without waiting, in microseconds. After that time the
/// kernel ends the process. The work of these threads takes milliseconds, and a thread in an endless loop
/// would take a processor from the database. So these threads do nothing that strangers can ask for without
/// end, such as accepting connections.
const REAL_TIME_LIMIT_US: u64 = 5_000_000;

/// With this nice value, a thread of normal priority gets as much processor time as 28 sessions.
const YIELDING_NICE: i32 = 15;

/// The kind of work that a thread does, which decides its priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ThreadPriority {
    /// Ends a database whose lease is over. No other priority is higher.
    Guard,
    /// Renews leases, answers renewals and fences. This is little work, but a delay can cause a failover.
    Heartbeat,
    /// Makes decisions and reports. A delay makes a failover longer. With real-time priority, heartbeats run
    /// first, even on a machine with one processor.
    Control,
    /// Carries out decisions on the database. The priority is higher than normal, but never real-time,
    /// because this work may take long.
    Work,
    /// Transfers the clients' data. The priority is normal: with a higher one the threads would only
    /// interrupt the database.
    Relay,
}

/// The priority that the kernel has granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GrantedPriority {
    /// Real-time priority. The thread runs before all threads without real-time priority, whatever the load
    /// and whatever their process group.
    RealTime,
    /// A nice value: the thread gets a larger share of the processor than other threads of its session. On a
    /// fully loaded machine the thread can still be late.
    Nice,
    /// Normal priority, as requested.
    Normal,
    /// Normal priority, although more was requested. An ordinary user without `RLIMIT_RTPRIO` or
    /// `CAP_SYS_NICE` gets no more.
    Refused,
}

/// Sets the priority of the calling thread. Threads and programs that this thread starts later do not inherit
/// real-time priority. They do inherit a nice value, if the kernel has granted only that.
///
/// A nice value alone is not enough for the threads that renew leases. If the kernel schedules by session
/// (`sched_autogroup`), nice values only count among the threads of the same session.
pub fn set_thread_priority(priority: ThreadPriority) -> GrantedPriority {
    let (real_time, nice) = match priority {
        ThreadPriority::Guard | ThreadPriority::Heartbeat => (2, -15),
        ThreadPriority::Control => (1, -10),
        ThreadPriority::Work => {
            return if setpriority_process(None, -10).is_ok() {
                GrantedPriority::Nice
            } else {
                GrantedPriority::Refused
            };
        }
        ThreadPriority::Relay => {
            let _ = setpriority_process(None, ordinary_nice());
            return GrantedPriority::Normal;
        }
    };
    limit_real_time();
    if set_scheduler(libc::SCHED_RR, real_time) {
        GrantedPriority::RealTime
    } else if setpriority_process(None, nice).is_ok() {
        GrantedPriority::Nice
    } else {
        GrantedPriority::Refused
    }
}

/// The nice value of the database, its tools and the relay. Where the heartbeat can't get a higher priority,
/// as in a container, they take a lower one: that needs no right.
pub fn ordinary_nice() -> i32 {
    static IS_REFUSED: OnceLock<bool> = OnceLock::new();
    let ask = || {
        let asked = std::thread::Builder::new().spawn(|| set_thread_priority(ThreadPriority::Heartbeat));
        asked.is_ok_and(|thread| thread.join().is_ok_and(|granted| granted == GrantedPriority::Refused))
    };
    if *IS_REFUSED.get_or_init(ask) { YIELDING_NICE } else { 0 }
}

fn limit_real_time() {
    let limit = getrlimit(Resource::Rttime);
    let current = limit.maximum.map_or(REAL_TIME_LIMIT_US, |most| most.min(REAL_TIME_LIMIT_US));
    let _ = setrlimit(Resource::Rttime, Rlimit { current: Some(current), maximum: limit.maximum });
}

/// Lets the calling thread compute for longer than [`REAL_TIME_LIMIT_US`].
pub(crate) fn leave_real_time() {
    set_scheduler(libc::SCHED_OTHER, 0);
}

#[allow(unsafe_code)]
fn set_scheduler(policy: i32, priority: i32) -> bool {
    // SAFETY: a `sched_param` of zero bytes is valid.
    let mut wanted: libc::sched_param = unsafe { std::mem::zeroed() };
    wanted.sched_priority = priority;
    let policy = policy | libc::SCHED_RESET_ON_FORK;
    // This calls the system call directly, because musl's function of the same name always fails.
    // SAFETY: the call reads `wanted` and keeps no reference. 0 means the calling thread.
    unsafe { libc::syscall(libc::SYS_sched_setscheduler, 0, policy, std::ptr::from_ref(&wanted)) == 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What the kernel reports of the calling thread. `field` counts from the field after the name.
    fn stat(field: usize) -> String {
        let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
        stat.rsplit(')').next().unwrap().split_whitespace().nth(field).unwrap().to_owned()
    }

    /// The scheduling policy and the nice value of the calling thread.
    fn shown() -> (String, String) {
        (stat(38), stat(16))
    }

    mod slow {
        use super::*;

        #[test]
        #[ignore = "make test-all runs it"]
        fn a_heartbeat_comes_before_decisions() {
            let [heartbeat, control] = [ThreadPriority::Heartbeat, ThreadPriority::Control].map(|priority| {
                let rank = move || (set_thread_priority(priority), stat(37).parse::<i32>().unwrap());
                std::thread::spawn(rank).join().unwrap()
            });
            assert_eq!(
                heartbeat.0,
                GrantedPriority::RealTime,
                "this needs the right to real-time priorities"
            );
            assert!(heartbeat.1 > control.1, "{heartbeat:?}, {control:?}");
        }
    }

    #[test]
    fn memory_is_freed_without_real_time_priority() {
        let free = || {
            set_thread_priority(ThreadPriority::Guard);
            crate::free_memory_of_killed(std::io::stdin());
            shown().0
        };
        assert_eq!(std::thread::spawn(free).join().unwrap(), libc::SCHED_OTHER.to_string());
    }

    #[test]
    fn what_a_ranked_thread_starts_begins_as_usual() {
        std::thread::spawn(|| {
            let granted = set_thread_priority(ThreadPriority::Control);
            let policy = shown().0;
            assert_eq!(
                policy == libc::SCHED_RR.to_string(),
                granted == GrantedPriority::RealTime,
                "{granted:?}: {policy}"
            );
            if granted == GrantedPriority::RealTime {
                let child = std::thread::spawn(shown).join().unwrap();
                assert_eq!(child, ("0".to_owned(), "0".to_owned()));
            }
            assert_eq!(
                std::thread::spawn(|| (set_thread_priority(ThreadPriority::Relay), shown().1))
                    .join()
                    .unwrap(),
                (GrantedPriority::Normal, ordinary_nice().to_string())
            );
        })
        .join()
        .unwrap();
    }
}
