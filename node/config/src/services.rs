//! `[services]`: the service registry.

use std::path::PathBuf;

use super::schema::section;

section! {
    /// The service registry.
    pub struct ServicesConfig("services") {
        /// Directory with [service definitions](services.md) in the JSON format of Apereo CAS.
        /// Changes to the files take effect without a restart.
        folder: PathBuf = "/etc/castor/services", Restart;
    }
}
