//! `castor-loadtest`: reads the arguments and runs the command.

use std::process::ExitCode;

use castor_loadtest::cli;

// The baseline server of `bench ceiling` must use the same allocator as Castor.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    cli::main()
}
