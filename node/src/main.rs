//! The program `castor`.

use castor_commands::Programs;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    if let Some(revision) = option_env!("CASTOR_REVISION").or(option_env!("CASTOR_COMMIT")) {
        castor_ops::metrics::built_from(revision);
    }
    if option_env!("CASTOR_BUILD") == Some("profiled") {
        castor_ops::metrics::built_by_profile();
    }
    castor_commands::main(Programs {
        serve: castor_node::serve::run,
        demo: castor_demo::main,
    })
}
