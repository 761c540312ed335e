//! The host name that belongs to the data. Some databases name their files after the host, and start empty
//! under another name.

use std::collections::VecDeque;

use trine_description::DatabaseSpec;
use trine_engine_core::Finding;
use trine_engine_core::common::host_name::{can_be_set, own};
use trine_volume::{Ino, MountBackend, Op, Tree, Volume};

use super::root_attribute;

const ATTRIBUTE: &[u8] = b"trusted.trine.host-name";
/// How many levels of folders are searched for a host name.
const MAX_DEPTH: usize = 3;
/// How many folders, and how many names in each. The volume's state is locked meanwhile.
const MAX_NAMES: usize = 200;

/// The name under which the data was written, as far as it is known.
pub(super) fn of_data(tree: &Tree) -> Option<String> {
    let recorded = root_attribute::get(tree, ATTRIBUTE).and_then(|name| String::from_utf8(name).ok());
    recorded.or_else(|| in_file_names(tree, &own()))
}

pub(super) fn record<'a>(tree: &Tree, name: &'a str) -> Op<'a> {
    root_attribute::set(tree, ATTRIBUTE, name.as_bytes())
}

/// On a primary: returns the name for the database, and records it. Older data without a trace of its name
/// gets none: a wrong one would stay, whereas a switchover back to the former primary brings the right one.
pub(super) fn settle(volume: &Volume, spec: &DatabaseSpec) -> Option<String> {
    // Both names can be resolved without a name server.
    let for_new_data = || match spec.container {
        Some(_) => "trine".to_owned(),
        None if can_be_set() => "localhost".to_owned(),
        None => own(),
    };
    let name = spec.host_name().map(str::to_owned).or_else(|| {
        volume.with_tree(|tree| of_data(tree).or_else(|| (tree.len() == 1).then(for_new_data)))
    })?;
    if volume.with_tree(|tree| root_attribute::get(tree, ATTRIBUTE)).is_none_or(|old| old != name.as_bytes())
        && let Err(error) = volume.change(|tree| Ok((record(tree, &name), ())))
    {
        tracing::warn!(%error, name, "can't record the database's host name in the volume");
    }
    Some(name)
}

/// Finds the newest file that is named after a host. Such a name follows an `@` in the name of a folder, as
/// Erlang has it, or differs from `own` only in its numbers.
fn in_file_names(tree: &Tree, own: &str) -> Option<String> {
    let (mut found, mut folders) = (Vec::new(), VecDeque::from([(Ino::ROOT, 1)]));
    let own = own.split('.').next().unwrap_or(own);
    for _ in 0..MAX_NAMES {
        let Some((folder, depth)) = folders.pop_front() else { break };
        for (name, ino) in tree.get(folder)?.directory()?.entries.iter().take(MAX_NAMES) {
            let (name, inode) = (String::from_utf8_lossy(name), tree.get(*ino)?);
            if inode.is_directory() && depth < MAX_DEPTH {
                folders.push_back((*ino, depth + 1));
            }
            let is_host = |text: &&str| {
                text.starts_with(|c: char| c.is_ascii_alphabetic())
                    && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
            };
            let of_erlang = name.split_once('@').map(|(_, host)| host).filter(|_| inode.is_directory());
            let host = similar_part(&name, own).or(of_erlang.filter(is_host));
            found.extend(host.map(|host| (inode.mtime, host.to_owned())));
        }
    }
    let (_, newest) = found.iter().max_by_key(|(time, _)| (time.secs, time.nanos))?;
    // A database may add to the name: rabbit@db1-plugins.
    let begins = |host: &&String| newest.strip_prefix(*host).is_some_and(|rest| rest.starts_with('-'));
    Some(found.iter().map(|(_, host)| host).filter(begins).min().unwrap_or(newest).clone())
}

/// The whole words of `name` that differ from `host` only in their numbers.
fn similar_part<'a>(name: &'a str, host: &str) -> Option<&'a str> {
    let is_break = |c: char| !c.is_ascii_alphanumeric();
    let words = |text: &'a str| text.split(is_break).take(host.split(is_break).count());
    let shape = |word: &str| {
        let mut signs: Vec<char> = word.chars().map(|c| if c.is_ascii_digit() { '0' } else { c }).collect();
        signs.dedup_by(|a, b| (*a, *b) == ('0', '0'));
        signs
    };
    let starts = [0].into_iter().chain(name.match_indices(is_break).map(|(at, found)| at + found.len()));
    starts.filter(|_| host.contains(char::is_alphabetic)).find_map(|at| {
        let rest = name.get(at..)?;
        let part = rest.get(..words(rest).map(|word| word.len() + 1).sum::<usize>() - 1)?;
        (shape(part) == shape(host)).then_some(part)
    })
}

/// Says so if the database would see another name on another node.
pub(super) fn diagnose(volume: &Volume, spec: &DatabaseSpec) -> Option<Finding> {
    const WHY: &str = "A database that keeps the host name in its files may start empty, or not at all, on \
                       another node.";
    let name = spec.host_name().map(str::to_owned).or_else(|| volume.with_tree(of_data));
    match name {
        Some(name) if spec.container.is_none() && !can_be_set() && name != own() => Finding::warning(
            "this node can't give the database the host name of its data",
            vec![name],
            WHY,
            "run the agent as root, or with CAP_SYS_ADMIN.",
        ),
        None if volume.primary_epoch().is_some() && !spec.runs_as_preset() => Finding::note(
            "the host name under which the data was written is not known",
            vec![spec.name()],
            WHY,
            "set database.env.TRINE_HOST_NAME to a name under which the database has its data.",
        ),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use trine_volume::{FileKind, FileTime};

    use super::*;

    fn found(own: &str, folders: &[&str]) -> Option<String> {
        let mut tree = Tree::default();
        for (secs, name) in (1..).zip(folders) {
            let (parent, name, ino) = (Ino::ROOT, name.as_bytes().into(), tree.next());
            let (kind, at) = (FileKind::Directory, FileTime { secs, nanos: 0 });
            tree.apply(&Op::Make { parent, name, ino, kind, mode: 0o700, uid: 0, gid: 0, at }).unwrap();
        }
        in_file_names(&tree, own)
    }

    #[test]
    fn older_data_shows_the_name_of_its_last_host() {
        let rabbit = ["rabbit@oak", "rabbit@elm", "rabbit@elm-plugins-expand"];
        assert_eq!(found("ash", &rabbit).unwrap(), "elm");
        assert_eq!(found("db2.example.com", &["base", "store_db1.d"]).unwrap(), "db1");
        assert_eq!(found("ip-10-0-2-17", &["wal-ip-10-0-1-5-0001"]).unwrap(), "ip-10-0-1-5");
        assert_eq!(found("db2", &["db", "mydb1", "a@002db", "jo@example.com", "größe"]), None);
    }
}
