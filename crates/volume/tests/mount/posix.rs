//! Calls whose results are compared with those in a plain directory.

use std::fs;
use std::io::Read;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};

use rustix::fs::{
    Access, AtFlags, CWD, FallocateFlags, FlockOperation, Gid, OFlags, Timespec, Timestamps, Uid, XattrFlags,
};
use rustix::io::Errno;

use crate::common::Pair;
use crate::recorder::{NEW, Recorder, compare, mode, read, write};

#[test]
fn opening() {
    let pair = Pair::new();
    compare("opening", &pair, |rec| {
        let fd = rec.open("a", NEW | OFlags::EXCL, 0o640).unwrap();
        rec.record("write", write(&fd, 0, b"hello"));
        rec.open("a", NEW | OFlags::EXCL, 0o600);
        rec.open("a", OFlags::RDONLY, 0);
        rec.open("missing", OFlags::RDWR, 0);
        rec.open("a/b", OFlags::RDWR, 0);
        rec.open("a/", OFlags::RDWR, 0);
        rec.open("new/", NEW, 0o600);
        rec.open("a", OFlags::DIRECTORY, 0);
        rec.open(".", OFlags::RDWR, 0);
        rec.open(".", NEW, 0o600);
        let only = rec.open("a", OFlags::WRONLY, 0).unwrap();
        rec.record("read of what is open for writing", read(&only, 0, 5));
        let only = rec.open("a", OFlags::RDONLY, 0).unwrap();
        rec.record("write of what is open for reading", write(&only, 0, b"x"));
        // Two descriptors that append do not overwrite each other's data.
        let appending = [(); 2].map(|()| rec.open("a", OFlags::WRONLY | OFlags::APPEND, 0).unwrap());
        for fd in appending.iter().cycle().take(4) {
            rec.record("append", rustix::io::write(fd, b"-and"));
        }
        rec.record("pwrite appends", write(&appending[0], 0, b"!"));
        rec.record_files();
        rec.open("a", OFlags::WRONLY | OFlags::TRUNC, 0);
        rec.record_files();
        symlink("a", rec.path("to-a")).unwrap();
        symlink("nowhere", rec.path("dangling")).unwrap();
        rec.open("to-a", OFlags::RDONLY | OFlags::NOFOLLOW, 0);
        rec.open("to-a", OFlags::PATH | OFlags::NOFOLLOW, 0);
        rec.open("dangling", OFlags::RDONLY, 0);
        rec.open("dangling", NEW | OFlags::EXCL, 0o600);
        rec.open("dangling", NEW, 0o600);
        rec.open("to-a", NEW | OFlags::TRUNC, 0o600);
        for mode in [0, 0o111, 0o777, 0o4755, 0o2755, 0o1777] {
            rec.open(&format!("mode-{mode:o}"), NEW, mode);
        }
        rec.open("read-only", OFlags::CREATE | OFlags::RDONLY, 0o400);
        rec.record("no bytes", write(&fd, 100, b""));
    });
}

#[test]
fn permissions_and_owners() {
    let pair = Pair::new();
    compare("permissions", &pair, |rec| {
        rec.file("a", b"abc");
        rec.dir("d");
        symlink("a", rec.path("l")).unwrap();
        for bits in [0, 0o7777, 0o4755, 0o2755, 0o2745, 0o1644, 0o644] {
            for name in ["a", "d"] {
                let changed = rustix::fs::chmodat(CWD, rec.path(name), mode(bits), AtFlags::empty());
                rec.record(format!("chmod {name} {bits:o}"), changed);
                rec.record_files();
            }
        }
        let own = |rec: &mut Recorder, name: &str, uid: Option<u32>, gid: Option<u32>, flags| {
            let (u, g) = (uid.map(Uid::from_raw), gid.map(Gid::from_raw));
            let changed = rustix::fs::chownat(CWD, rec.path(name), u, g, flags);
            rec.record(format!("chown {name} {uid:?} {gid:?}"), changed);
            rec.record_files();
        };
        for bits in [0o6755, 0o6745, 0o4644] {
            fs::set_permissions(rec.path("a"), fs::Permissions::from_mode(bits)).unwrap();
            own(rec, "a", Some(1000), None, AtFlags::empty());
            own(rec, "a", None, None, AtFlags::empty());
            own(rec, "a", None, Some(1001), AtFlags::empty());
        }
        own(rec, "l", Some(5), Some(6), AtFlags::SYMLINK_NOFOLLOW);
        own(rec, "l", Some(7), Some(8), AtFlags::empty());
        own(rec, "d", Some(7), Some(8), AtFlags::empty());
        own(rec, "missing", Some(7), Some(8), AtFlags::empty());
        // The set-user bit is removed when another user writes, truncates or reserves space.
        for (number, bits) in [0o6777, 0o6767, 0o2777].into_iter().enumerate() {
            for what in ["write", "truncate", "allocate", "open", "append"] {
                let name = format!("{what}{number}");
                rec.file(&name, b"program");
                fs::set_permissions(rec.path(&name), fs::Permissions::from_mode(bits)).unwrap();
                rec.as_nobody(|rec| {
                    let Some(fd) = rec.open(&name, OFlags::RDWR, 0) else { return };
                    match what {
                        "write" => rec.record(what, write(&fd, 0, b"virus")).map(|_| ()),
                        "truncate" => rec.record(what, rustix::fs::ftruncate(&fd, 3)),
                        "allocate" => {
                            rec.record(what, rustix::fs::fallocate(&fd, FallocateFlags::empty(), 0, 100))
                        }
                        "append" => rec.record(what, write(&fd, 7, b"virus")).map(|_| ()),
                        _ => rec.open(&name, OFlags::RDWR | OFlags::TRUNC, 0).map(|_| ()),
                    };
                    let seen = rustix::fs::fstat(&fd).map(|stat| format!("{:o}", stat.st_mode));
                    rec.record("seen", seen);
                });
                rec.record_files();
            }
        }
        // A write by root does not remove the bit.
        rec.file("root", b"program");
        fs::set_permissions(rec.path("root"), fs::Permissions::from_mode(0o6755)).unwrap();
        let fd = rec.open("root", OFlags::RDWR, 0).unwrap();
        rec.record("write", write(&fd, 0, b"x"));
    });
}

#[test]
fn other_users() {
    let pair = Pair::new();
    compare("others", &pair, |rec| {
        rec.file("secret", b"secret");
        fs::set_permissions(rec.path("secret"), fs::Permissions::from_mode(0o600)).unwrap();
        for (name, bits) in [("closed", 0o700), ("tmp", 0o1777), ("open", 0o777), ("group", 0o2777)] {
            rec.dir(name);
            rec.file(&format!("{name}/a"), b"a");
            fs::set_permissions(rec.path(name), fs::Permissions::from_mode(bits)).unwrap();
        }
        fs::set_permissions(rec.path("tmp/a"), fs::Permissions::from_mode(0o666)).unwrap();
        std::os::unix::fs::chown(rec.path("group"), Some(0), Some(1234)).unwrap();
        rec.as_nobody(|rec| {
            rec.open("secret", OFlags::RDONLY, 0);
            rec.open("closed/a", OFlags::RDONLY, 0);
            rec.open("new", NEW, 0o600);
            for name in ["tmp", "open", "closed", "group"] {
                rec.open(&format!("{name}/mine"), NEW, 0o644);
                rec.record("mkdir", rustix::fs::mkdir(rec.path(&format!("{name}/below")), mode(0o755)));
                rec.record(
                    "rename",
                    rustix::fs::rename(rec.path(&format!("{name}/a")), rec.path(&format!("{name}/b"))),
                );
                rec.record(
                    "over",
                    rustix::fs::rename(rec.path(&format!("{name}/mine")), rec.path(&format!("{name}/a"))),
                );
                rec.record("unlink", rustix::fs::unlink(rec.path(&format!("{name}/a"))));
                rec.record("chmod", rustix::fs::chmod(rec.path(&format!("{name}/a")), mode(0o777)));
                rec.open(&format!("{name}/sgid"), NEW, 0o2755);
            }
            let times = Timestamps {
                last_access: Timespec { tv_sec: 1, tv_nsec: 0 },
                last_modification: Timespec { tv_sec: 1, tv_nsec: 0 },
            };
            rec.record("times", rustix::fs::utimensat(CWD, rec.path("tmp/a"), &times, AtFlags::empty()));
            rec.record("access", rustix::fs::access(rec.path("secret"), Access::READ_OK));
            rec.record(
                "truncate",
                fs::File::options()
                    .write(true)
                    .open(rec.path("secret"))
                    .map(|_| ())
                    .map_err(|e| Errno::from_io_error(&e).unwrap()),
            );
            rec.record(
                "xattr",
                rustix::fs::setxattr(rec.path("secret"), "user.a", b"1", XattrFlags::empty()),
            );
            rec.record(
                "trusted",
                rustix::fs::setxattr(rec.path("open/mine"), "trusted.a", b"1", XattrFlags::empty()),
            );
        });
        rec.record("access", rustix::fs::access(rec.path("secret"), Access::READ_OK | Access::WRITE_OK));
        rec.record("execute", rustix::fs::access(rec.path("secret"), Access::EXEC_OK));
    });
}

#[test]
fn times() {
    let pair = Pair::new();
    compare("times", &pair, |rec| {
        const OMIT: i64 = 0x3fff_fffe;
        rec.file("a", b"abc");
        rec.dir("d");
        symlink("a", rec.path("l")).unwrap();
        let set = |rec: &mut Recorder, name: &str, atime: (i64, i64), mtime: (i64, i64), flags| {
            let time = |(tv_sec, tv_nsec)| Timespec { tv_sec, tv_nsec };
            let times = Timestamps { last_access: time(atime), last_modification: time(mtime) };
            rec.record(
                format!("{atime:?} {mtime:?}"),
                rustix::fs::utimensat(CWD, rec.path(name), &times, flags),
            );
            let meta = fs::symlink_metadata(rec.path(name)).unwrap();
            rec.note((name, meta.atime(), meta.atime_nsec(), meta.mtime(), meta.mtime_nsec()));
        };
        for name in ["a", "d", "l"] {
            let flags = AtFlags::SYMLINK_NOFOLLOW;
            set(rec, name, (1, 2), (3, 4), flags);
            set(rec, name, (0, OMIT), (1_600_000_000, 999_999_999), flags);
            set(rec, name, (1_700_000_000, 5), (0, OMIT), flags);
            set(rec, name, (-5, 500_000_000), (-1, 0), flags);
            set(rec, name, (0, OMIT), (0, OMIT), flags);
            set(rec, name, (7, 0), (8, 1_000_000_000), flags);
        }
        set(rec, "a", (100, 0), (100, 0), AtFlags::empty());
        let mtime = |rec: &Recorder, name: &str| fs::symlink_metadata(rec.path(name)).unwrap().mtime();
        let recent = |rec: &mut Recorder, name: &str| {
            let mtime = mtime(rec, name);
            rec.note((name, mtime > 1_600_000_000));
        };
        // A read does not change the time of the last change, but a write does. A time that is set after a
        // write stays, even if the data is written back later.
        fs::read(rec.path("a")).unwrap();
        let meta = fs::metadata(rec.path("a")).unwrap();
        rec.note((meta.atime() == 100 || meta.atime() > 1_600_000_000, meta.mtime()));
        let fd = rec.open("a", OFlags::RDWR, 0).unwrap();
        recent(rec, "a");
        rec.record("write", write(&fd, 0, b"x"));
        recent(rec, "a");
        set(rec, "a", (100, 0), (100, 0), AtFlags::empty());
        rec.record("sync", rustix::fs::fsync(&fd));
        drop(fd);
        let then = mtime(rec, "a");
        rec.note(then);
        rec.record(
            "truncate",
            fs::File::options().write(true).open(rec.path("a")).unwrap().set_len(1).map_err(|_| Errno::IO),
        );
        recent(rec, "a");
        for what in ["make", "rename", "unlink"] {
            set(rec, "d", (100, 0), (100, 0), AtFlags::empty());
            match what {
                "make" => rec.file("d/x", b""),
                "rename" => fs::rename(rec.path("d/x"), rec.path("d/y")).unwrap(),
                _ => fs::remove_file(rec.path("d/y")).unwrap(),
            }
            recent(rec, "d");
        }
    });
}

#[test]
fn content() {
    let pair = Pair::new();
    compare("content", &pair, |rec| {
        let fd = rec.open("a", NEW, 0o600).unwrap();
        rec.record("write", write(&fd, 100_000, b"end"));
        rec.record("hole", read(&fd, 50_000, 10));
        rec.record("over the end", read(&fd, 99_998, 100));
        rec.record("beyond", read(&fd, 200_000, 100));
        for size in [50_000, 120_000, 0, 10, 4096, 4097, 10] {
            rec.record("cut", rustix::fs::ftruncate(&fd, size));
            rec.record("end", read(&fd, size.saturating_sub(5), 10));
            rec.record("write", write(&fd, size / 2, b"middle"));
            rec.record_files();
        }
        rec.record("negative", rustix::fs::ftruncate(&fd, u64::MAX));
        let dir = rec.open(".", OFlags::DIRECTORY, 0).unwrap();
        rec.record("directory", rustix::fs::ftruncate(&dir, 1));
        rec.record(
            "vectors",
            rustix::io::pwritev(&fd, &[std::io::IoSlice::new(b"one"), std::io::IoSlice::new(b"two")], 7),
        );
        rec.record("seek", rustix::fs::seek(&fd, rustix::fs::SeekFrom::End(-3)));
        let mut buffer = [0; 8];
        rec.record("read", rustix::io::read(&fd, &mut buffer));
        rec.note(buffer);
        // Copies from one file to another.
        rec.file("from", &[7; 100_000]);
        let from = rec.open("from", OFlags::RDONLY, 0).unwrap();
        let to = rec.open("to", NEW, 0o600).unwrap();
        rec.record("sendfile", rustix::fs::sendfile(&to, &from, Some(&mut 5), 50_000));
        rec.record("copy", rustix::fs::copy_file_range(&from, Some(&mut 0), &to, Some(&mut 70_000), 10_000));
        rec.record_files();
        rec.record("append", rustix::fs::fcntl_setfl(&to, OFlags::APPEND));
        rec.record("write", rustix::io::write(&to, b"at the end"));
    });
    compare("allocate", &pair, |rec| {
        let fd = rec.open("a", NEW, 0o600).unwrap();
        rec.record("write", write(&fd, 0, &[5; 20_000]));
        let (keep, hole, zero) =
            (FallocateFlags::KEEP_SIZE, FallocateFlags::PUNCH_HOLE, FallocateFlags::ZERO_RANGE);
        for (flags, offset, len) in [
            (FallocateFlags::empty(), 10_000, 20_000),
            (keep, 0, 100_000),
            (hole | keep, 1000, 3000),
            (hole | keep, 29_000, 100_000),
            (zero, 5000, 100),
            (zero, 39_990, 100),
            (zero | keep, 40_000, 5000),
            (zero | keep, 1, 2),
            (hole, 0, 10),
            (FallocateFlags::empty(), 0, 0),
            (hole | keep | zero, 0, 10),
        ] {
            rec.record(format!("{flags:?} {offset} {len}"), rustix::fs::fallocate(&fd, flags, offset, len));
            rec.record_files();
            rec.record("write", write(&fd, offset, b"after it"));
        }
        let only = rec.open("a", OFlags::RDONLY, 0).unwrap();
        rec.record("not for writing", rustix::fs::fallocate(&only, keep, 0, 10));
    });
}

#[test]
fn extended_attributes() {
    let pair = Pair::new();
    compare("xattrs", &pair, |rec| {
        rec.file("a", b"a");
        rec.dir("d");
        symlink("a", rec.path("l")).unwrap();
        let set = |rec: &mut Recorder, name: &str, key: &str, value: &[u8], flags: XattrFlags| {
            rec.record(
                format!("set {name} {key} {flags:?}"),
                rustix::fs::lsetxattr(rec.path(name), key, value, flags),
            );
        };
        for name in ["a", "d", "l", "missing"] {
            set(rec, name, "user.one", b"1", XattrFlags::REPLACE);
            set(rec, name, "user.one", b"1", XattrFlags::CREATE);
            set(rec, name, "user.one", b"11", XattrFlags::CREATE);
            set(rec, name, "user.one", b"111", XattrFlags::REPLACE);
            set(rec, name, "user.two", b"", XattrFlags::empty());
            set(rec, name, "trusted.three", &[3; 1000], XattrFlags::empty());
            set(rec, name, "user.", b"1", XattrFlags::empty());
            set(rec, name, "nonsense", b"1", XattrFlags::empty());
            set(rec, name, "other.a", b"1", XattrFlags::empty());
            set(rec, name, &format!("user.{}", "x".repeat(250)), b"1", XattrFlags::empty());
            set(rec, name, &format!("user.{}", "x".repeat(251)), b"1", XattrFlags::empty());
            set(rec, name, "user.big", &[1; 65537], XattrFlags::empty());
            for key in ["user.one", "user.two", "trusted.three", "user.none", "nonsense"] {
                for room in [0, 2, 5000] {
                    let mut value = vec![0; room];
                    let got = rustix::fs::lgetxattr(rec.path(name), key, &mut *value);
                    rec.record(format!("get {name} {key} {room}"), got);
                    rec.note(value.iter().map(|b| u64::from(*b)).sum::<u64>());
                }
            }
            let mut names = vec![0; 10_000];
            let listed = rustix::fs::llistxattr(rec.path(name), &mut *names);
            if let Some(len) = rec.record("list", listed) {
                let mut names: Vec<_> = names[..len].split(|b| *b == 0).collect();
                names.sort_unstable();
                rec.note(names);
            }
            rec.record("no room", rustix::fs::llistxattr(rec.path(name), &mut [0; 3][..]));
            for key in ["user.one", "user.one", "trusted.three", "user.", "nonsense"] {
                rec.record("remove", rustix::fs::lremovexattr(rec.path(name), key));
            }
        }
    });
}

#[test]
fn locks_and_programs() {
    let pair = Pair::new();
    compare("locks", &pair, |rec| {
        rec.file("a", b"abc");
        let [one, two] = [(); 2].map(|()| rec.open("a", OFlags::RDWR, 0).unwrap());
        rec.record("lock", rustix::fs::flock(&one, FlockOperation::NonBlockingLockExclusive));
        rec.record("taken", rustix::fs::flock(&two, FlockOperation::NonBlockingLockShared));
        rec.record("unlock", rustix::fs::flock(&one, FlockOperation::Unlock));
        rec.record("free", rustix::fs::flock(&two, FlockOperation::NonBlockingLockShared));
        rec.record("shared", rustix::fs::flock(&one, FlockOperation::NonBlockingLockShared));
        rec.record("upgrade", rustix::fs::flock(&one, FlockOperation::NonBlockingLockExclusive));
        rec.record("record", rustix::fs::fcntl_lock(&one, FlockOperation::NonBlockingLockExclusive));
        // Another process can't get the lock, and prints the error number.
        let path = rec.path("a");
        let python = "import fcntl,sys\nf=open(sys.argv[1],'r+')\ntry:\n \
            fcntl.lockf(f,fcntl.LOCK_EX|fcntl.LOCK_NB)\nexcept OSError as e: print(e.errno)";
        let told = std::process::Command::new("python3").args(["-c", python]).arg(&path).output();
        rec.note(told.map(|told| String::from_utf8_lossy(&told.stdout).into_owned()).unwrap_or_default());
        fs::copy("/bin/true", rec.path("true")).unwrap();
        rec.io(
            "run",
            std::process::Command::new(rec.path("true")).status().map(|status| assert!(status.success())),
        );
    });
}

#[test]
fn what_it_can_not_do_it_says() {
    let pair = Pair::new();
    let at = pair.volume();
    let unnamed = rustix::fs::open(&at, OFlags::TMPFILE | OFlags::RDWR, mode(0o600));
    assert_eq!(unnamed.unwrap_err(), Errno::OPNOTSUPP);
    let fd = rustix::fs::open(at.join("a"), NEW, mode(0o600)).unwrap();
    write(&fd, 0, &[1; 8192]).unwrap();
    for flags in [FallocateFlags::COLLAPSE_RANGE, FallocateFlags::INSERT_RANGE, FallocateFlags::UNSHARE_RANGE]
    {
        assert_eq!(rustix::fs::fallocate(&fd, flags, 0, 4096), Err(Errno::OPNOTSUPP));
    }
    let acl =
        rustix::fs::setxattr(at.join("a"), "system.posix_acl_access", b"\x02\0\0\0", XattrFlags::empty());
    assert_eq!(acl, Err(Errno::OPNOTSUPP));
    assert_eq!(rustix::fs::seek(&fd, rustix::fs::SeekFrom::Hole(0)), Ok(8192));
    assert_eq!(rustix::fs::ftruncate(&fd, i64::MAX as u64), Ok(()));
    let room = rustix::fs::statvfs(&at).unwrap();
    assert_eq!((room.f_blocks * room.f_frsize, room.f_bavail * room.f_frsize), (1 << 30, 1 << 29));
    let mut text = String::new();
    fs::File::open("/proc/self/mountinfo").unwrap().read_to_string(&mut text).unwrap();
    let line = text.lines().find(|line| line.contains(at.to_str().unwrap())).unwrap();
    for option in ["nosuid", "nodev", "noatime", "fuse.trine trine", "default_permissions", "allow_other"] {
        assert!(line.contains(option), "{line}");
    }
}
