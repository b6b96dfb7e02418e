//! `[validation]`: the format of ticket validation responses.

use super::schema::section;

section! {
    /// Ticket validation responses.
    pub struct ValidationConfig("validation") {
        /// Whether single-valued attributes are arrays in JSON responses (`format=JSON`), as in
        /// Apereo CAS 6 and 7. With `false` they are plain values, as in the example in the CAS
        /// specification. XML responses are not affected.
        json_lists: bool = "true", Shared;
    }
}
