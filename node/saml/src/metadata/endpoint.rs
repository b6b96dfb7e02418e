//! Where messages to a service go. Only its metadata decides that: a stranger may have written the request.

use super::{MetadataError, ServiceProvider};
use crate::address;
use crate::binding::{PAOS, POST, REDIRECT, normalize};
use crate::xml::{Element, parse_bool};
use castor_url::Url;

/// An `AssertionConsumerService`: takes responses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AssertionConsumer {
    /// Requests can name it by this number; `None` if the metadata has none.
    pub index: Option<u16>,
    /// `None` if the metadata does not say it.
    pub is_default: Option<bool>,
    /// A URN such as [`POST`].
    pub binding: String,
    pub location: String,
}

/// Takes other messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SamlEndpoint {
    /// A URN such as [`POST`].
    pub binding: String,
    pub location: String,
    /// Where answers go instead.
    pub response_location: Option<String>,
}

/// What a request says about the way of its response. Unset fields leave it to the metadata.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestedAcs<'a> {
    /// `AssertionConsumerServiceIndex`
    pub index: Option<u16>,
    /// `AssertionConsumerServiceURL`
    pub url: Option<&'a str>,
    /// `ProtocolBinding`
    pub binding: Option<&'a str>,
}

/// Why there is no place for a message.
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
    /// Chooses where a response goes. Its binding is always [`POST`].
    ///
    /// Index and URL must be [those](address::is_same_url) of one entry. Otherwise the standard has an order: the first default
    /// entry, the first that does not say that it is none, the first.
    ///
    /// # Errors
    ///
    /// [`EndpointSelectionError::UnknownAcs`]: show an error page, and send the browser nowhere. [`EndpointSelectionError::UnsupportedBinding`]: the answer
    /// `UnsupportedBinding` goes to the endpoint that an empty wish gets, if there is one.
    pub fn select_acs(
        &self,
        requested: RequestedAcs<'_>,
    ) -> Result<&AssertionConsumer, EndpointSelectionError> {
        self.find_acs(requested, POST)?
            .ok_or(EndpointSelectionError::UnsupportedBinding)
    }

    /// The same for a client that is no browser, and takes the response to an entry with the binding [`PAOS`].
    ///
    /// # Errors
    ///
    /// [`EndpointSelectionError::UnknownAcs`] and [`EndpointSelectionError::NoPaosAcs`].
    pub fn select_ecp_acs(
        &self,
        requested: RequestedAcs<'_>,
    ) -> Result<&AssertionConsumer, EndpointSelectionError> {
        self.find_acs(requested, PAOS)?
            .ok_or(EndpointSelectionError::NoPaosAcs)
    }

    /// The preferred entry with this binding among those that the request names.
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

    /// Chooses where logout messages go: the preferred binding if the service has it, or else HTTP-Redirect before
    /// HTTP-POST, because some services refuse a posted answer.
    ///
    /// # Errors
    ///
    /// [`EndpointSelectionError::NoLogoutService`]: the service cannot be told.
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
    /// Whether responses can be sent there at all.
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

    /// Where the answer to a message from here goes.
    pub fn response_url(&self) -> &str {
        self.response_location.as_deref().unwrap_or(&self.location)
    }
}

/// The place of an entry by its `isDefault`. Of several in one place, the first counts.
pub(super) fn default_rank(is_default: Option<bool>) -> u8 {
    match is_default {
        Some(true) => 0,
        None => 1,
        Some(false) => 2,
    }
}

/// Checks a URL that a browser will be sent to: `javascript:` would run as our own page.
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
