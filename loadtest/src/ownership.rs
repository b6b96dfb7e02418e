//! Prevents accidental load on remote servers by requiring `--i-own-this-target`.

use std::net::ToSocketAddrs as _;

use anyhow::{Context as _, bail};
use http::Uri;

/// Accepts a loopback target, or any target if ownership was `confirmed`.
///
/// # Errors
/// Fails if the host cannot be resolved or has an address outside loopback.
pub fn check_target_allowed(url: &str, confirmed: bool) -> anyhow::Result<()> {
    let parsed: Uri = url
        .parse()
        .with_context(|| format!("{url:?} is not a URL"))?;
    let host = parsed
        .host()
        .with_context(|| format!("{url:?} has no host"))?;
    if confirmed {
        return Ok(());
    }
    let bare_host = host.trim_start_matches('[').trim_end_matches(']');
    let mut addresses = (bare_host, 0)
        .to_socket_addrs()
        .with_context(|| format!("cannot find an address of {bare_host}"))?;
    if let Some(remote) = addresses.find(|address| !address.ip().is_loopback()) {
        bail!(
            "{url} is not on this machine ({}). Put load only on servers of your own, and confirm that with \
             --i-own-this-target",
            remote.ip()
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remote_target_requires_confirmation() {
        assert!(check_target_allowed("https://127.0.0.1:1/cas", false).is_ok());
        assert!(check_target_allowed("https://[::1]:1/cas", false).is_ok());
        let error = check_target_allowed("https://192.0.2.1/cas", false).unwrap_err();
        assert!(error.to_string().contains("--i-own-this-target"));
        assert!(check_target_allowed("https://192.0.2.1/cas", true).is_ok());
        assert!(check_target_allowed("/cas", true).is_err());
    }
}
