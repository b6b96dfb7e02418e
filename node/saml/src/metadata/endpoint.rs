//! Selects the endpoint for a message to an SP. Only endpoints in the metadata are used, because
//! requests are untrusted.

use super::{MetadataError, ServiceProvider};
use crate::address;
use crate::binding::{PAOS, POST, REDIRECT, normalize};
use crate::xml::{Element, parse_bool};
use castor_url::Url;

/// An `AssertionConsumerService` (ACS), the SP endpoint that receives responses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AssertionConsumer {
    /// The index by which requests can select this endpoint.
    pub index: Option<u16>,
    /// `None` if the metadata has no `isDefault`.
    pub is_default: Option<bool>,
    /// A URN such as [`POST`].
    pub binding: String,
    pub location: String,
}

/// A single sign-on or single logout endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SamlEndpoint {
    /// A URN such as [`POST`].
    pub binding: String,
    pub location: String,
    /// Overrides `location` for responses.
    pub response_location: Option<String>,
}

/// The ACS that a request asks for. An unset field matches any endpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestedAcs<'a> {
    /// `AssertionConsumerServiceIndex`
    pub index: Option<u16>,
    /// `AssertionConsumerServiceURL`
    pub url: Option<&'a str>,
    /// `ProtocolBinding`
    pub binding: Option<&'a str>,
}

/// Why an SP has no suitable endpoint for a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EndpointSelectionError {
    #[error(
        "the service's metadata has no AssertionConsumerService with the index or URL of the request"
    )]
    UnknownAcs,
    #[error("the SP requests a response binding other than HTTP-POST, which is not supported")]
    UnsupportedBinding,
    #[error(
        "the service's metadata has no AssertionConsumerService with the binding PAOS, so only \
         browsers can log in to it"
    )]
    NoPaosAcs,
    #[error("the service's metadata has no SingleLogoutService for HTTP-Redirect or HTTP-POST")]
    NoLogoutService,
}

impl ServiceProvider {
    /// Selects the ACS for a response with the [`POST`] binding.
    ///
    /// A requested index and URL must [match](address::is_same_url) the same entry. Among several
    /// candidates, the standard prefers the first with `isDefault="true"`, then the first without
    /// `isDefault`, then the first.
    ///
    /// # Errors
    ///
    /// On [`EndpointSelectionError::UnknownAcs`], show an error page and do not redirect. On
    /// [`EndpointSelectionError::UnsupportedBinding`], send the status `UnsupportedBinding` to the
    /// default ACS, if there is one.
    pub fn select_acs(
        &self,
        requested: RequestedAcs<'_>,
    ) -> Result<&AssertionConsumer, EndpointSelectionError> {
        self.find_acs(requested, POST)?
            .ok_or(EndpointSelectionError::UnsupportedBinding)
    }

    /// Selects the ACS for an ECP client, which needs the [`PAOS`] binding.
    ///
    /// # Errors
    ///
    /// [`EndpointSelectionError::UnknownAcs`] or [`EndpointSelectionError::NoPaosAcs`].
    pub fn select_ecp_acs(
        &self,
        requested: RequestedAcs<'_>,
    ) -> Result<&AssertionConsumer, EndpointSelectionError> {
        self.find_acs(requested, PAOS)?
            .ok_or(EndpointSelectionError::NoPaosAcs)
    }

    /// Returns the preferred entry with this binding among those that match the request.
    fn find_acs(
        &self,
        requested: RequestedAcs<'_>,
        binding: &str,
    ) -> Result<Option<&AssertionConsumer>, EndpointSelectionError> {
        let matching = self.consumers.iter().filter(|consumer| {
            requested
                .index
                .is_none_or(|index| consumer.index == Some(index))
                && requested
                    .url
                    .is_none_or(|url| address::is_same_url(url, &consumer.location))
        });
        if matching.clone().next().is_none() {
            return Err(EndpointSelectionError::UnknownAcs);
        }
        let binding_matches = requested.binding.is_none_or(|uri| uri == binding);
        let candidates = matching.filter(|consumer| binding_matches && consumer.binding == binding);
        Ok(candidates.min_by_key(|consumer| default_rank(consumer.is_default)))
    }

    /// Selects the endpoint for logout messages. Tries the preferred binding, then HTTP-Redirect,
    /// and HTTP-POST last, because some SPs reject a posted response.
    ///
    /// # Errors
    ///
    /// [`EndpointSelectionError::NoLogoutService`] if the SP has no such endpoint.
    pub fn logout_service(
        &self,
        preferred: Option<&str>,
    ) -> Result<&SamlEndpoint, EndpointSelectionError> {
        let mut bindings = preferred.into_iter().chain([REDIRECT, POST]);
        bindings
            .find_map(|b| self.logout_services.iter().find(|s| s.binding == b))
            .ok_or(EndpointSelectionError::NoLogoutService)
    }
}

impl AssertionConsumer {
    pub(super) fn has_supported_binding(&self) -> bool {
        [POST, PAOS].contains(&self.binding.as_str())
    }

    pub(super) fn parse(element: &Element) -> Result<Self, MetadataError> {
        let endpoint = SamlEndpoint::parse(element)?;
        let index = element.attribute("index");
        Ok(Self {
            index: index.and_then(|index| index.trim().parse().ok()),
            is_default: element.attribute("isDefault").and_then(parse_bool),
            binding: endpoint.binding,
            location: endpoint.location,
        })
    }
}

impl SamlEndpoint {
    pub(super) fn parse(element: &Element) -> Result<Self, MetadataError> {
        let response = element.trimmed_attribute("ResponseLocation");
        Ok(Self {
            binding: normalize(element.required_attribute("Binding")?),
            location: parse_web_url(element.required_attribute("Location")?, "Location")?,
            response_location: response
                .map(|u| parse_web_url(u, "ResponseLocation"))
                .transpose()?,
        })
    }

    /// Returns the URL to send responses to.
    pub fn response_url(&self) -> &str {
        self.response_location.as_deref().unwrap_or(&self.location)
    }
}

/// Ranks an entry by its `isDefault` attribute. The first entry with the lowest rank is the
/// default.
pub(super) fn default_rank(is_default: Option<bool>) -> u8 {
    match is_default {
        Some(true) => 0,
        None => 1,
        Some(false) => 2,
    }
}

/// Validates a URL that browsers will be sent to. A `javascript:` URL would run in our origin.
pub(super) fn parse_web_url(text: &str, name: &'static str) -> Result<String, MetadataError> {
    let text = text.trim();
    if Url::parse_web(text).is_some()
        && !text.contains(|c: char| c.is_whitespace() || c.is_control())
    {
        Ok(text.to_owned())
    } else {
        Err(MetadataError::InvalidUrl(name))
    }
}
