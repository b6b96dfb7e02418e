//! Where messages to a service go. Only its metadata decides that: a stranger may have written the request.

use super::{Error, ServiceProvider};
use crate::address;
use crate::binding::{PAOS, POST, REDIRECT, normalize};
use crate::xml::{Element, truth};
use castor_url::Url;

/// An `AssertionConsumerService`: takes responses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Consumer {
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
pub struct Endpoint {
    /// A URN such as [`POST`].
    pub binding: String,
    pub location: String,
    /// Where answers go instead.
    pub response_location: Option<String>,
}

/// What a request says about the way of its response. Unset fields leave it to the metadata.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Wish<'a> {
    /// `AssertionConsumerServiceIndex`
    pub index: Option<u16>,
    /// `AssertionConsumerServiceURL`
    pub url: Option<&'a str>,
    /// `ProtocolBinding`
    pub binding: Option<&'a str>,
}

/// Why there is no place for a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoEndpoint {
    #[error(
        "the service's metadata has no AssertionConsumerService with the index or URL of the request"
    )]
    Unknown,
    #[error("the SP requests a response binding other than HTTP-POST, which is not supported")]
    Binding,
    #[error(
        "the service's metadata has no AssertionConsumerService with the binding PAOS, so only \
         browsers can log in to it"
    )]
    Client,
    #[error("the service's metadata has no SingleLogoutService for HTTP-Redirect or HTTP-POST")]
    Logout,
}

impl ServiceProvider {
    /// Chooses where a response goes. Its binding is always [`POST`].
    ///
    /// Index and URL must be [those](address::is_same) of one entry. Otherwise the standard has an order: the first default
    /// entry, the first that does not say that it is none, the first.
    ///
    /// # Errors
    ///
    /// [`NoEndpoint::Unknown`]: show an error page, and send the browser nowhere. [`NoEndpoint::Binding`]: the answer
    /// `UnsupportedBinding` goes to the endpoint that an empty wish gets, if there is one.
    pub fn consumer(&self, wish: Wish<'_>) -> Result<&Consumer, NoEndpoint> {
        self.choose(wish, POST)?.ok_or(NoEndpoint::Binding)
    }

    /// The same for a client that is no browser, and takes the response to an entry with the binding [`PAOS`].
    ///
    /// # Errors
    ///
    /// [`NoEndpoint::Unknown`] and [`NoEndpoint::Client`].
    pub fn client_consumer(&self, wish: Wish<'_>) -> Result<&Consumer, NoEndpoint> {
        self.choose(wish, PAOS)?.ok_or(NoEndpoint::Client)
    }

    /// The preferred entry with this binding among those that the request names.
    fn choose(&self, wish: Wish<'_>, binding: &str) -> Result<Option<&Consumer>, NoEndpoint> {
        let named = self.consumers.iter().filter(|consumer| {
            wish.index.is_none_or(|index| consumer.index == Some(index))
                && wish
                    .url
                    .is_none_or(|url| address::is_same(url, &consumer.location))
        });
        if named.clone().next().is_none() {
            return Err(NoEndpoint::Unknown);
        }
        let is_wanted = wish.binding.is_none_or(|wanted| wanted == binding);
        let fitting = named.filter(|consumer| is_wanted && consumer.binding == binding);
        Ok(fitting.min_by_key(|consumer| order(consumer.is_default)))
    }

    /// Chooses where logout messages go: the preferred binding if the service has it, or else HTTP-Redirect before
    /// HTTP-POST, because some services refuse a posted answer.
    ///
    /// # Errors
    ///
    /// [`NoEndpoint::Logout`]: the service cannot be told.
    pub fn logout_service(&self, preferred: Option<&str>) -> Result<&Endpoint, NoEndpoint> {
        let mut bindings = preferred.into_iter().chain([REDIRECT, POST]);
        bindings
            .find_map(|b| self.logout_services.iter().find(|s| s.binding == b))
            .ok_or(NoEndpoint::Logout)
    }
}

impl Consumer {
    /// Whether responses can be sent there at all.
    pub(super) fn takes_responses(&self) -> bool {
        [POST, PAOS].contains(&self.binding.as_str())
    }

    pub(super) fn read(element: &Element) -> Result<Self, Error> {
        let endpoint = Endpoint::read(element)?;
        let index = element.attribute("index");
        Ok(Self {
            index: index.and_then(|index| index.trim().parse().ok()),
            is_default: element.attribute("isDefault").and_then(truth),
            binding: endpoint.binding,
            location: endpoint.location,
        })
    }
}

impl Endpoint {
    pub(super) fn read(element: &Element) -> Result<Self, Error> {
        let response = element.value("ResponseLocation");
        Ok(Self {
            binding: normalize(element.required_attribute("Binding")?),
            location: url(element.required_attribute("Location")?, "Location")?,
            response_location: response.map(|u| url(u, "ResponseLocation")).transpose()?,
        })
    }

    /// Where the answer to a message from here goes.
    pub fn for_responses(&self) -> &str {
        self.response_location.as_deref().unwrap_or(&self.location)
    }
}

/// The place of an entry by its `isDefault`. Of several in one place, the first counts.
pub(super) fn order(is_default: Option<bool>) -> u8 {
    match is_default {
        Some(true) => 0,
        None => 1,
        Some(false) => 2,
    }
}

/// Checks a URL that a browser will be sent to: `javascript:` would run as our own page.
pub(super) fn url(text: &str, name: &'static str) -> Result<String, Error> {
    let text = text.trim();
    if Url::parse_web(text).is_some()
        && !text.contains(|c: char| c.is_whitespace() || c.is_control())
    {
        Ok(text.to_owned())
    } else {
        Err(Error::Url(name))
    }
}
