//! Reads a counter that a running program exports as a symbol, with one system call.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;

use elf::ElfStream;
use elf::endian::AnyEndian;

/// The key of the program's entry point in a process's auxiliary vector.
const AT_ENTRY: u64 = 9;

/// A variable of 64 bits in another process.
#[derive(Debug)]
pub(super) struct ExportedCounter {
    memory: File,
    address: u64,
}

impl ExportedCounter {
    /// Finds the variable `name` of `process`. Needs the right to trace the process, but never stops it.
    pub(super) fn open(process: u32, name: &str) -> io::Result<Self> {
        let file = |name: &str| format!("/proc/{process}/{name}");
        let missing = || io::Error::other(format!("the program does not export {name}"));
        let memory = File::open(file("mem"))?;
        let program = ElfStream::<AnyEndian, _>::open_stream(File::open(file("exe"))?);
        let mut program = program.map_err(io::Error::other)?;
        let entry = program.ehdr.e_entry;
        let (symbols, names) =
            program.dynamic_symbol_table().map_err(io::Error::other)?.ok_or_else(missing)?;
        let mut counters = symbols.iter().filter(|symbol| symbol.st_size == 8 && !symbol.is_undefined());
        let symbol = counters.find(|symbol| names.get(symbol.st_name as usize).is_ok_and(|n| n == name));
        // The kernel has moved the whole program by as much as its entry point.
        let vector = fs::read(file("auxv"))?;
        let (pairs, _) = vector.as_chunks::<8>().0.as_chunks::<2>();
        let moved = pairs.iter().find(|[key, _]| u64::from_ne_bytes(*key) == AT_ENTRY);
        let ([_, moved], symbol) = moved.zip(symbol).ok_or_else(missing)?;
        let address = u64::from_ne_bytes(*moved).wrapping_sub(entry).wrapping_add(symbol.st_value);
        Ok(Self { memory, address })
    }

    /// `None`: the process has ended.
    pub(super) fn read(&self) -> Option<u64> {
        let mut bytes = [0; 8];
        self.memory.read_exact_at(&mut bytes, self.address).ok().map(|()| u64::from_ne_bytes(bytes))
    }
}
