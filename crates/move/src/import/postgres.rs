//! Restores a dump into PostgreSQL, with PostgreSQL's own programs.

use std::io::{self, BufRead, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;

use trine_engine_core::common::quoting::postgres::conninfo_value;

use crate::error::{MoveInError, MoveResult};

/// The first bytes of dumps that are not SQL text: the custom format (`pg_dump -Fc`), and the tar format
/// (`-Ft`).
const BINARY_FORMATS: [&[u8]; 2] = [b"PGDMP", b"toc.dat\0"];

/// The folder of PostgreSQL's programs, and how they connect to the database.
#[derive(Debug)]
pub(super) struct ClientPrograms {
    pub(super) bin_dir: Option<PathBuf>,
    pub(super) sockets: PathBuf,
    pub(super) port: u16,
    pub(super) password: String,
    pub(super) note: fn(&str),
}

impl ClientPrograms {
    fn program(&self, name: &str, database: &str, role: Option<&str>) -> Command {
        let path = self.bin_dir.as_ref().map_or_else(|| name.into(), |dir| dir.join(name));
        let mut command = Command::new(path);
        command.arg("-h").arg(&self.sockets).args([
            "-p",
            &self.port.to_string(),
            "-U",
            "trine",
            "-d",
            // A bare name with `=` would be read as a connection string.
            &format!("dbname={}", conninfo_value(database)),
        ]);
        command.env("PGPASSWORD", &self.password).env_remove("PGOPTIONS");
        if let Some(role) = role {
            command.env("PGOPTIONS", format!("-c role={}", role.replace('\\', "\\\\").replace(' ', "\\ ")));
        }
        command
    }
}

/// Restores a dump in the directory format (`pg_dump -Fd`).
pub(super) fn import_folder(
    programs: &ClientPrograms,
    database: &str,
    role: Option<&str>,
    folder: &Path,
) -> MoveResult<String> {
    let mut command = programs.program("pg_restore", database, role);
    command.arg("--exit-on-error").arg(folder).stdin(Stdio::null());
    run(command, io::empty(), programs.note)
}

/// Restores the dump `from`, in any format except the directory format.
pub(super) fn import(
    programs: &ClientPrograms,
    database: &str,
    role: Option<&str>,
    mut from: impl BufRead,
) -> MoveResult<String> {
    let begin = from.fill_buf().map_err(|e| MoveInError::with_cause("can't read the dump", &e))?;
    let mut command;
    if BINARY_FORMATS.iter().any(|b| begin.starts_with(b)) {
        command = programs.program("pg_restore", database, role);
        command.arg("--exit-on-error");
    } else {
        command = programs.program("psql", database, role);
        command.args(["-X", "-q", "-v", "ON_ERROR_STOP=1", "-f", "-"]).stdout(Stdio::null());
    }
    command.stdin(Stdio::piped());
    run(command, from, programs.note)
}

fn run(mut command: Command, mut from: impl io::Read, note: fn(&str)) -> MoveResult<String> {
    let name =
        Path::new(command.get_program()).file_name().unwrap_or_default().to_string_lossy().into_owned();
    let mut child = command.stderr(Stdio::piped()).spawn().map_err(|e| {
        MoveInError::with_cause(format!("can't start {name}"), &e)
            .hint("install PostgreSQL's client programs, or set engine.bin_dir to their directory")
    })?;
    let said = child.stderr.take();
    let listener = thread::spawn(move || {
        let mut errors = Vec::new();
        for line in said.into_iter().flat_map(|s| BufReader::new(s).lines()).map_while(Result::ok) {
            if line.to_ascii_lowercase().contains("error:") {
                errors.push(line);
            } else {
                note(&line);
            }
        }
        errors
    });
    // A program that has ended accepts no more input. Its own error says why it has ended.
    let given = child.stdin.take().map_or(Ok(0), |mut stdin| {
        let copied = io::copy(&mut from, &mut stdin)?;
        stdin.flush().map(|()| copied)
    });
    let ended = child.wait().map_err(|e| MoveInError::with_cause(format!("can't wait for {name}"), &e))?;
    let errors = listener.join().unwrap_or_default();
    if !ended.success() {
        let why = errors.first().cloned().unwrap_or_else(|| format!("{name} has ended with {ended}"));
        return Err(MoveInError::failed(why.replace("psql:<stdin>:", "line ")).hint(
            "everything before this error was restored: drop it before you try again. If a role is \
             missing: use --accounts-from, or \
             dump with \
             --no-owner --no-acl and restore with --role app",
        ));
    }
    given.map_err(|e| MoveInError::with_cause("can't read the dump", &e))?;
    Ok("the dump was restored".to_owned())
}
