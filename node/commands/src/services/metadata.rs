//! Detects SAML service definitions whose metadata is missing or unusable.

use castor_services::RegisteredService;
use castor_services::saml::MetadataSource;
use castor_util::clock::Clock;

/// Returns `None` if the metadata is usable, or could only be checked by contacting a server.
pub(crate) fn find_problem(service: &RegisteredService) -> Option<String> {
    let saml = service
        .saml
        .as_ref()
        .filter(|_| service.access.is_enabled())?;
    let entity_id = &service.service_id;
    let reason = if entity_id.contains(['*', '+', '?', '[', '(', '|', '^', '$', '\\']) {
        // With a pattern, the expected entity ids are unknown. Only check that the files exist.
        saml.metadata.sources.iter().find_map(missing_file_error)
    } else {
        castor_metadata::check_metadata(service, entity_id, Clock::system().timestamp())
    };
    reason.map(|reason| format!("its metadata cannot be used, so all logins are refused: {reason}"))
}

fn missing_file_error(source: &MetadataSource) -> Option<String> {
    let MetadataSource::Path(path) = source else {
        return None;
    };
    let error = std::fs::metadata(path).err()?;
    Some(format!("{}: {error}", path.display()))
}
