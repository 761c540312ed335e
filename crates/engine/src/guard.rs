//! The command `trine guard`.

use std::process::ExitCode;

use trine_description::container_holder;
use trine_engine_core::guard::own_program;

/// Runs a [guard](trine_engine_core::guard::main) to its end, or the holder of a container. `args` are the
/// arguments after `guard`.
pub fn main(args: impl IntoIterator<Item = String>) -> ExitCode {
    own_program::restore_name();
    let mut args = args.into_iter().peekable();
    if args.next_if(|word| word == container_holder::ARGUMENT).is_some() {
        return container_holder::main();
    }
    trine_engine_core::guard::main(args)
}
