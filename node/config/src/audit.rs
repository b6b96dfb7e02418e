//! `[audit]`: the destination of the audit log.

use std::path::PathBuf;

use super::schema::{SettingReader, section};
use super::types::{AuditOutput, SyslogTarget};

section! {
    /// The [audit log](audit.md).
    pub struct AuditConfig("audit") {
        /// Destination of audit events.
        output: AuditOutput = "stdout", Reload;
        /// File for `audit.output = "file"`, created with mode 0640. To rotate it, rename it and
        /// send SIGHUP.
        file: Option<PathBuf> = "", Reload;
        /// Address for `audit.output = "syslog"`: `unix:PATH`, `udp:ADDRESS:PORT`, `tcp:HOST:PORT` or
        /// `tls:HOST:PORT`.
        syslog: SyslogTarget = "unix:/dev/log", Reload;
        /// PEM file with CA certificates to trust for `tls:`, in addition to the system's.
        ca_file: Option<PathBuf> = "", Reload;
        /// PEM file with this node's client certificate, if the collector requires one for `tls:`.
        certificate: Option<PathBuf> = "", Reload;
        /// PEM file with the private key of `audit.certificate`.
        key: Option<PathBuf> = "", Reload;
        /// Maximum number of events queued for a slow output or an unreachable collector. Further
        /// events are dropped and counted; requests are never blocked.
        queue: usize = "10000" in "100"..="1000000", Reload;
    }
}

impl AuditConfig {
    pub(super) fn validate(&self, reader: &mut SettingReader<'_>) {
        if self.output == AuditOutput::File && self.file.is_none() {
            reader.report("audit.file", "must be set when audit.output is \"file\"");
        }
        for (key, counterpart, value) in [
            ("audit.key", &self.certificate, &self.key),
            ("audit.certificate", &self.key, &self.certificate),
        ] {
            if counterpart.is_some() && value.is_none() {
                reader.report(
                    key,
                    "must be set, because a certificate and its key belong together",
                );
            }
        }
    }
}
