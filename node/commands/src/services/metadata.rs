//! Says which SAML applications cannot be served, because the metadata that their definition names is not there.

use castor_services::RegisteredService;
use castor_services::saml::MetadataSource;
use castor_util::clock::Clock;

/// What is wrong with the metadata of a definition. Nothing, if only a server could tell.
pub(crate) fn problem(service: &RegisteredService) -> Option<String> {
    let terms = service
        .saml
        .as_ref()
        .filter(|_| service.access.is_enabled())?;
    let entity_id = &service.service_id;
    let why = if entity_id.contains(['*', '+', '?', '[', '(', '|', '^', '$', '\\']) {
        // For many applications: nobody knows which ones should be in a file, but the file has to be there.
        terms.metadata.sources.iter().find_map(missing)
    } else {
        castor_metadata::problem(service, entity_id, Clock::system().timestamp())
    };
    why.map(|why| format!("its metadata cannot be used, so all logins are refused: {why}"))
}

fn missing(source: &MetadataSource) -> Option<String> {
    let MetadataSource::Path(path) = source else {
        return None;
    };
    let error = std::fs::metadata(path).err()?;
    Some(format!("{}: {error}", path.display()))
}
