//! The `castor` binary.

use castor_commands::EntryPoints;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    if let Some(revision) = option_env!("CASTOR_REVISION").or(option_env!("CASTOR_COMMIT")) {
        castor_ops::metrics::set_revision(revision);
    }
    if option_env!("CASTOR_BUILD") == Some("profiled") {
        castor_ops::metrics::mark_pgo_build();
    }
    castor_commands::main(EntryPoints {
        serve: castor_node::serve::run,
        demo: castor_demo::main,
    })
}
