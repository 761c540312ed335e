//! Calls on names whose results are compared with those in a plain directory.

use std::fs;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::symlink;
use std::os::unix::net::{UnixListener, UnixStream};

use rustix::fs::{CWD, FileType, Mode, OFlags, RenameFlags, makedev};

use crate::common::Pair;
use crate::recorder::{NEW, Recorder, compare, mode, read, write};

#[test]
fn every_rename() {
    let pair = Pair::new();
    const KINDS: [&str; 7] = ["file", "empty", "full", "link", "fifo", "missing", "twin"];
    fn make(rec: &Recorder, name: &str, kind: &str) {
        match kind {
            "file" => rec.file(name, name.as_bytes()),
            "empty" => rec.dir(name),
            "full" => {
                rec.dir(name);
                rec.file(&format!("{name}/inside"), b"inside");
                rec.dir(&format!("{name}/below"));
            }
            "link" => symlink("target", rec.path(name)).unwrap(),
            "fifo" => rustix::fs::mknodat(CWD, rec.path(name), FileType::Fifo, mode(0o600), 0).unwrap(),
            // Another name for the file `twin`.
            "twin" => drop(fs::hard_link(rec.path("twin"), rec.path(name))),
            _ => {}
        }
    }
    for flags in [RenameFlags::empty(), RenameFlags::NOREPLACE, RenameFlags::EXCHANGE] {
        compare(&format!("rename-{}", flags.bits()), &pair, |rec| {
            rec.file("twin", b"twin");
            for (a, from) in KINDS.iter().enumerate() {
                for (b, to) in KINDS.iter().enumerate() {
                    for apart in [false, true] {
                        let top = format!("{a}{b}{apart}");
                        rec.dir(&top);
                        rec.dir(&format!("{top}/other"));
                        let source = format!("{top}/source");
                        let target =
                            if apart { format!("{top}/other/target") } else { format!("{top}/target") };
                        make(rec, &source, from);
                        make(rec, &target, to);
                        let result =
                            rustix::fs::renameat_with(CWD, rec.path(&source), CWD, rec.path(&target), flags);
                        rec.record(format!("{from} to {to} {apart}"), result);
                    }
                }
            }
            rec.record_files();
            rec.dir("d");
            rec.dir("d/e");
            rec.dir("d/e/f");
            for (from, to) in
                [("d", "d"), ("d", "d/x"), ("d", "d/e/x"), ("d/e/f", "d"), ("d/e", "d/e/f"), ("d", "d/e/f")]
            {
                let result = rustix::fs::renameat_with(CWD, rec.path(from), CWD, rec.path(to), flags);
                rec.record(format!("{from} to {to}"), result);
            }
            for (from, to) in
                [(".", "x"), ("d/.", "x"), ("d/..", "x"), ("d/e/f", "."), ("d/e/f", "d/.."), ("twin/", "x")]
            {
                let result = rustix::fs::renameat_with(CWD, rec.path(from), CWD, rec.path(to), flags);
                rec.record(format!("{from} to {to}"), result);
            }
        });
    }
}

#[test]
fn names_and_links() {
    let pair = Pair::new();
    compare("names", &pair, |rec| {
        rec.file("a", b"abc");
        rec.dir("d");
        let link = |rec: &mut Recorder, from: &str, to: &str| {
            rec.record(format!("link {from} {to}"), rustix::fs::link(rec.path(from), rec.path(to)));
        };
        symlink("a", rec.path("l")).unwrap();
        for (from, to) in [
            ("a", "b"),
            ("a", "d/a"),
            ("a", "b"),
            ("d", "e"),
            ("l", "m"),
            ("x", "y"),
            ("a", "x/y"),
            ("a", "b/c"),
        ] {
            link(rec, from, to);
        }
        rec.record_files();
        for name in ["a", "a", "d", "missing", "b/c", "d/", "l"] {
            rec.record(format!("unlink {name}"), rustix::fs::unlink(rec.path(name)));
        }
        rec.record_files();
        for name in ["d", "b", "missing", "d/.", "d/..", "."] {
            rec.record(format!("rmdir {name}"), rustix::fs::rmdir(rec.path(name)));
        }
        for name in ["d", "e", "e/", "e", "b", "x/y", "b/c", "."] {
            rec.record(format!("mkdir {name}"), rustix::fs::mkdir(rec.path(name), mode(0o751)));
        }
        let (long, longer) = ("n".repeat(255), "n".repeat(256));
        for name in [&long, &longer] {
            rec.record_outcome("create", rustix::fs::open(rec.path(name), NEW, mode(0o600)));
            rec.record("unlink", rustix::fs::unlink(rec.path(name)));
            rec.record("mkdir", rustix::fs::mkdir(rec.path(name), mode(0o700)));
            rec.record("rmdir", rustix::fs::rmdir(rec.path(name)));
            rec.record("symlink", rustix::fs::symlink("x", rec.path(name)));
            rec.record("unlink", rustix::fs::unlink(rec.path(name)));
            link(rec, "b", name);
            rec.record("unlink", rustix::fs::unlink(rec.path(name)));
            rec.record("rename", rustix::fs::rename(rec.path("b"), rec.path(name)));
            rec.record("back", rustix::fs::rename(rec.path(name), rec.path("b")));
            rec.record_outcome("stat", rustix::fs::stat(rec.path(name)));
        }
        for len in [1, 100, 4095, 4096] {
            let target = "t".repeat(len);
            rec.record(
                format!("symlink of {len}"),
                rustix::fs::symlink(&*target, rec.path(&format!("long{len}"))),
            );
        }
        rec.record("symlink to nothing", rustix::fs::symlink("", rec.path("nothing")));
        for (from, to) in [("loop1", "loop2"), ("loop2", "loop1"), ("self", "self")] {
            symlink(to, rec.path(from)).unwrap();
            rec.record_outcome("follow", rustix::fs::stat(rec.path(from)));
            rec.open(from, OFlags::RDONLY, 0);
        }
        // Names can contain any bytes.
        let odd = std::os::unix::ffi::OsStrExt::from_bytes(b"\xff\x01 \n");
        let odd: &std::ffi::OsStr = odd;
        rec.io("odd", fs::write(rec.dir.join(odd), b"odd"));
    });
    compare("nodes", &pair, |rec| {
        for (name, kind, device) in [
            ("fifo", FileType::Fifo, 0),
            ("socket", FileType::Socket, 0),
            ("char", FileType::CharacterDevice, makedev(5, 300)),
            ("block", FileType::BlockDevice, makedev(300, 7)),
            ("file", FileType::RegularFile, 0),
            ("dir", FileType::Directory, 0),
        ] {
            rec.record(name, rustix::fs::mknodat(CWD, rec.path(name), kind, mode(0o640), device));
            rec.record(name, rustix::fs::mknodat(CWD, rec.path(name), kind, mode(0o640), device));
        }
        rec.open("fifo", OFlags::WRONLY | OFlags::NONBLOCK, 0);
        let reader = rec.open("fifo", OFlags::RDONLY | OFlags::NONBLOCK, 0).unwrap();
        let writer = rec.open("fifo", OFlags::WRONLY, 0).unwrap();
        rec.record("through the pipe", rustix::io::write(&writer, b"abc"));
        let mut buffer = [0; 10];
        rec.record("out of the pipe", rustix::io::read(&reader, &mut buffer));
        rec.open("socket", OFlags::RDONLY, 0);
        let listener = rec.io("bind", UnixListener::bind(rec.path("listens"))).unwrap();
        rec.io("bind again", UnixListener::bind(rec.path("listens")));
        rec.io("connect", UnixStream::connect(rec.path("listens")));
        rec.io("connect to nobody", UnixStream::connect(rec.path("socket")));
        drop(listener);
    });
}

#[test]
fn files_without_a_name() {
    let pair = Pair::new();
    compare("orphans", &pair, |rec| {
        rec.file("a", b"abc");
        rec.file("b", b"b");
        let fd = rec.open("a", OFlags::RDWR, 0).unwrap();
        let second = rec.open("a", OFlags::RDONLY, 0).unwrap();
        rec.record("unlink", rustix::fs::unlink(rec.path("a")));
        rec.record("read", read(&fd, 0, 10));
        rec.record("write", write(&fd, 3, b"def"));
        rec.record("cut", rustix::fs::ftruncate(&fd, 5));
        rec.record("mode", rustix::fs::fchmod(&fd, mode(0o600)));
        rec.record("sync", rustix::fs::fsync(&fd));
        let stat =
            |fd: &OwnedFd| rustix::fs::fstat(fd).map(|stat| (stat.st_nlink, stat.st_size, stat.st_mode));
        rec.record("stat", stat(&fd));
        drop(fd);
        rec.record("read", read(&second, 0, 10));
        rec.record("stat", stat(&second));
        let again = rustix::fs::open(
            format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&second)),
            OFlags::RDWR,
            Mode::empty(),
        );
        let again = rec.record_outcome("again", again).unwrap();
        drop(second);
        rec.record("write", write(&again, 0, b"xyz"));
        rec.record("read", read(&again, 0, 10));
        let over = rec.open("b", OFlags::RDWR, 0).unwrap();
        rec.file("c", b"c");
        rec.record("over", rustix::fs::rename(rec.path("c"), rec.path("b")));
        rec.record("read", read(&over, 0, 10));
        rec.record("stat", stat(&over));
        // Files that are held without being open, and a pipe.
        symlink("a", rec.path("l")).unwrap();
        rec.file("p", b"p");
        rustix::fs::mknodat(CWD, rec.path("fifo"), FileType::Fifo, mode(0o600), 0).unwrap();
        for (name, flags) in [
            ("l", OFlags::PATH | OFlags::NOFOLLOW),
            ("p", OFlags::PATH),
            ("fifo", OFlags::RDONLY | OFlags::NONBLOCK),
        ] {
            let held = rec.open(name, flags, 0).unwrap();
            rec.record("unlink", rustix::fs::unlink(rec.path(name)));
            rec.record(name, stat(&held));
        }
        // A directory that is in use.
        rec.dir("d");
        let dir = rec.open("d", OFlags::DIRECTORY, 0).unwrap();
        rec.record("rmdir", rustix::fs::rmdir(rec.path("d")));
        rec.record("stat", rustix::fs::fstat(&dir).map(|stat| (stat.st_nlink, stat.st_mode)));
        rec.record_outcome("create", rustix::fs::openat(&dir, "x", NEW, mode(0o600)));
        rec.record("mkdir", rustix::fs::mkdirat(&dir, "x", mode(0o600)));
        rec.record("list", rustix::fs::Dir::read_from(&dir).map(|dir| dir.count()));
        rec.record("sync", rustix::fs::fsync(&dir));
        rec.dir("e");
        rec.dir("f");
        let dir = rec.open("f", OFlags::DIRECTORY, 0).unwrap();
        rec.record("replace", rustix::fs::rename(rec.path("e"), rec.path("f")));
        rec.record("stat", rustix::fs::fstat(&dir).map(|stat| (stat.st_nlink, stat.st_mode)));
    });
    // In the end only one file has content. The removal of the others can take a moment.
    for _ in 0..100 {
        if pair.backend.contents() == 1 {
            return;
        }
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
    panic!("{} files have content", pair.backend.contents());
}

#[test]
fn directories_are_read_whole_while_they_change() {
    let pair = Pair::new();
    let at = pair.volume().join("many");
    fs::create_dir(&at).unwrap();
    for number in 0..2000 {
        fs::write(at.join(format!("stays{number}")), b"").unwrap();
        fs::write(at.join(format!("goes{number}")), b"").unwrap();
    }
    let mut names = Vec::new();
    for (number, entry) in fs::read_dir(&at).unwrap().enumerate() {
        let entry = entry.unwrap();
        names.push(entry.file_name().into_string().unwrap());
        if number < 2000 {
            fs::remove_file(at.join(format!("goes{number}"))).unwrap();
            fs::write(at.join(format!("comes{number}")), b"").unwrap();
            fs::rename(at.join(format!("comes{number}")), at.join(format!("moves{number}"))).unwrap();
        }
    }
    let mut stays: Vec<_> = names.iter().filter(|name| name.starts_with("stays")).collect();
    assert_eq!(stays.len(), 2000);
    stays.dedup();
    assert_eq!(stays.len(), 2000);
    names.sort_unstable();
    let before = names.len();
    names.dedup();
    assert_eq!(names.len(), before);
    // Reading from the start again shows the current entries.
    let dir = rustix::fs::open(&at, OFlags::DIRECTORY, Mode::empty()).unwrap();
    let mut reading = rustix::fs::Dir::read_from(dir.as_fd()).unwrap();
    assert_eq!(reading.by_ref().count(), 4002);
    fs::write(at.join("late"), b"").unwrap();
    reading.rewind();
    assert_eq!(reading.by_ref().count(), 4003);
    drop((reading, dir));
    fs::remove_dir_all(&at).unwrap();
    pair.backend.check();
    pair.mount.close().unwrap();
}
