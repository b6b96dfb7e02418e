//! Converts the values of Apereo CAS properties to Castor settings.

use std::collections::BTreeMap;

use anyhow::bail;
use castor_url::Url;
use toml::Value;

/// Setting names and their values.
pub(super) type SettingList = Vec<(&'static str, Value)>;

/// Each imported setting with its value and the property that it came from.
pub(super) type ImportedSettings = BTreeMap<&'static str, (Value, String)>;

/// The settings for a value, which are none if it describes Castor's behavior, or why Castor has no equivalent.
pub(super) type MappingResult = anyhow::Result<SettingList>;

/// Why the value of a property cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ValueError {
    #[error("its placeholders are circular or nested too deeply")]
    PlaceholderLimit,
    #[error("a placeholder is not closed")]
    UnclosedPlaceholder,
    #[error("${{{0}}} is set outside this file")]
    UndefinedPlaceholder(String),
    #[error("it is too long")]
    TooLong,
    #[error(
        "is encrypted for Apereo CAS: replace it with the plain value, and import the file again"
    )]
    Encrypted,
    #[error("has a control character")]
    ControlCharacter,
    #[error("is not true or false")]
    NotBoolean,
    #[error("is not a duration")]
    NotDuration,
    #[error("means no limit, and Castor needs one")]
    Unlimited,
    #[error("is zero, which ends it at once in Apereo CAS; Castor needs a positive lifetime")]
    Zero,
}

pub(super) fn string_setting(key: &'static str, value: impl Into<String>) -> SettingList {
    vec![(key, Value::String(value.into()))]
}

pub(super) fn parse_bool(value: &str) -> Result<bool, ValueError> {
    match value.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Ok(true),
        "false" | "no" | "off" | "0" => Ok(false),
        _ => Err(ValueError::NotBoolean),
    }
}

pub(super) fn bypass_approval(value: &str) -> MappingResult {
    Ok(vec![(
        "oidc.ask_consent",
        Value::Boolean(!parse_bool(value)?),
    )])
}

/// Parses `PT8H`, `P14D`, Spring's `8h`, or a bare number of `unit_ms`.
pub(super) fn parse_duration_ms(value: &str, unit_ms: u64) -> Result<u64, ValueError> {
    if let Ok(number) = value.parse::<i64>() {
        let number = u64::try_from(number).map_err(|_| ValueError::Unlimited)?;
        return number.checked_mul(unit_ms).ok_or(ValueError::NotDuration);
    }
    let upper = value.to_ascii_uppercase();
    match upper.as_str() {
        "INFINITE" => return Err(ValueError::Unlimited),
        "NEVER" => return Ok(0),
        _ => {}
    }
    if let Some(iso) = upper.strip_prefix('P') {
        return parse_iso_duration(iso).ok_or(ValueError::NotDuration);
    }
    let digits = upper.bytes().take_while(u8::is_ascii_digit).count();
    let (number, unit) = upper
        .split_at_checked(digits)
        .ok_or(ValueError::NotDuration)?;
    let unit = match unit.trim() {
        "MS" => 1,
        "S" => 1_000,
        "M" => 60_000,
        "H" => 3_600_000,
        "D" => 86_400_000,
        _ => return Err(ValueError::NotDuration),
    };
    let number: u64 = number.parse().map_err(|_| ValueError::NotDuration)?;
    number.checked_mul(unit).ok_or(ValueError::NotDuration)
}

/// Parses the part of an ISO 8601 duration after the `P`, into milliseconds.
fn parse_iso_duration(iso: &str) -> Option<u64> {
    let (days, time) = iso.split_once('T').unwrap_or((iso, ""));
    let from_days = sum_components(days, &[('W', 604_800_000), ('D', 86_400_000)])?;
    let from_time = sum_components(time, &[('H', 3_600_000), ('M', 60_000), ('S', 1_000)])?;
    let has_parts = !days.is_empty() || !time.is_empty();
    has_parts
        .then(|| from_days.checked_add(from_time))
        .flatten()
}

fn sum_components(mut text: &str, units: &[(char, u64)]) -> Option<u64> {
    let mut sum = 0_u64;
    for (unit, ms) in units {
        if let Some((number, rest)) = text.split_once(*unit) {
            let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
            let thousandths: String = fraction.chars().chain("000".chars()).take(3).collect();
            let thousandths: u64 = thousandths.parse().ok()?;
            let whole: u64 = whole.parse().ok()?;
            let part = whole
                .checked_mul(*ms)?
                .checked_add(thousandths * ms / 1000)?;
            sum = sum.checked_add(part)?;
            text = rest;
        }
    }
    text.is_empty().then_some(sum)
}

/// Uses the largest unit that represents the duration exactly.
pub(super) fn format_duration(ms: u64) -> String {
    let units = [
        ("d", 86_400_000),
        ("h", 3_600_000),
        ("m", 60_000),
        ("s", 1_000),
    ];
    let exact = units
        .iter()
        .find(|(_, unit)| ms > 0 && ms.is_multiple_of(*unit));
    exact.map_or_else(
        || format!("{ms}ms"),
        |(name, unit)| format!("{}{name}", ms / unit),
    )
}

/// Maps a lifetime that is given in seconds or as a duration.
fn lifetime(key: &'static str, value: &str) -> MappingResult {
    match parse_duration_ms(value, 1000)? {
        0 => bail!(ValueError::Zero),
        ms => Ok(string_setting(key, format_duration(ms))),
    }
}

pub(super) fn tgt_max_lifetime(value: &str) -> MappingResult {
    lifetime("tickets.tgt.max_life", value)
}

pub(super) fn tgt_idle(value: &str) -> MappingResult {
    lifetime("tickets.tgt.idle", value)
}

pub(super) fn access_token_lifetime(value: &str) -> MappingResult {
    lifetime("oidc.access_token_life", value)
}

pub(super) fn refresh_token_lifetime(value: &str) -> MappingResult {
    lifetime("oidc.refresh_token_life", value)
}

pub(super) fn remember_me_lifetime(value: &str) -> MappingResult {
    let mut settings = lifetime("tickets.remember_me.max_life", value)?;
    settings.extend(lifetime("tickets.remember_me.idle", value)?);
    Ok(settings)
}

pub(super) fn remember_me_enabled(value: &str) -> MappingResult {
    Ok(vec![(
        "tickets.remember_me.enabled",
        parse_bool(value)?.into(),
    )])
}

/// A negative age means that the cookie lasts until the browser closes, as it does in Castor.
pub(super) fn cookie_max_age(value: &str) -> MappingResult {
    match parse_duration_ms(value, 1000) {
        Err(ValueError::Unlimited) if value.starts_with('-') => Ok(Vec::new()),
        Ok(0) => bail!(
            "users now get into every service without entering their password again: set \
             ssoEnabled to false in the accessStrategy of each service definition"
        ),
        _ => lifetime("web.cookie.max_age", value),
    }
}

/// Apereo CAS binds the session cookie to both address and browser, or to neither.
pub(super) fn pin_to_session(value: &str) -> MappingResult {
    let pin = parse_bool(value)?;
    Ok(vec![
        ("web.cookie.pin_to_address", pin.into()),
        ("web.cookie.pin_to_user_agent", pin.into()),
    ])
}

/// With this policy, Apereo CAS refuses a login if the user already has a session.
pub(super) fn unique_principal(value: &str) -> MappingResult {
    if !parse_bool(value)? {
        return Ok(Vec::new());
    }
    let mut settings = string_setting("tickets.at_user_limit", "refuse");
    settings.push(("tickets.max_sessions_per_user", 1.into()));
    Ok(settings)
}

pub(super) fn st_lifetime(value: &str) -> MappingResult {
    lifetime("tickets.st.life", value)
}

pub(super) fn pt_lifetime(value: &str) -> MappingResult {
    lifetime("tickets.pt.life", value)
}

/// Maps the number of failures before a lockout. Zero or less disables throttling.
pub(super) fn throttle_threshold(value: &str) -> MappingResult {
    match value.parse::<i64>() {
        Ok(..=0) => Ok(vec![("authn.throttle.enabled", false.into())]),
        Ok(failures @ 1..=1000) => Ok(vec![("authn.throttle.user_failures", failures.into())]),
        Ok(_) => bail!("is more than 1000 failures"),
        Err(_) => bail!("is not a number"),
    }
}

/// Maps the period, in seconds, over which failures are counted. Zero or less disables
/// throttling.
pub(super) fn throttle_range(value: &str) -> MappingResult {
    match value.parse::<i64>() {
        Ok(..=0) => Ok(vec![("authn.throttle.enabled", false.into())]),
        Ok(seconds @ 1..=3600) => {
            // Raising the window to Castor's minimum only makes throttling stricter.
            let window = format_duration(seconds.max(60).unsigned_abs() * 1_000);
            Ok(string_setting("authn.throttle.window", window))
        }
        Ok(_) => bail!("is longer than 1h, the maximum of authn.throttle.window"),
        Err(_) => bail!("is not a number"),
    }
}

/// Maps the lockout duration, which in Apereo CAS is the same for the first and all later lockouts.
pub(super) fn throttle_lockout(value: &str) -> MappingResult {
    match parse_duration_ms(value, 1000)? {
        0 => bail!("Castor always locks out for at least authn.throttle.first_delay"),
        ms @ 1_000..=600_000 => Ok(vec![
            ("authn.throttle.first_delay", format_duration(ms).into()),
            ("authn.throttle.max_delay", format_duration(ms).into()),
        ]),
        _ => bail!("is not between 1s and 10m; set authn.throttle.first_delay and max_delay"),
    }
}

pub(super) fn follow_redirects(value: &str) -> MappingResult {
    Ok(vec![(
        "logout.follow_service_redirects",
        parse_bool(value)?.into(),
    )])
}

pub(super) fn confirm_logout(value: &str) -> MappingResult {
    Ok(vec![("logout.confirm", parse_bool(value)?.into())])
}

pub(super) fn logout_url(value: &str) -> MappingResult {
    Ok(string_setting("logout.redirect_url", value))
}

pub(super) fn slo_disabled(value: &str) -> MappingResult {
    Ok(vec![(
        "logout.notify_services",
        (!parse_bool(value)?).into(),
    )])
}

pub(super) fn saml_issuer(value: &str) -> MappingResult {
    Ok(string_setting("saml.issuer", value))
}

pub(super) fn saml_namespace(value: &str) -> MappingResult {
    Ok(string_setting("saml.attribute_namespace", value))
}

pub(super) fn same_site(value: &str) -> MappingResult {
    match value.to_ascii_lowercase().as_str() {
        policy @ ("none" | "lax" | "strict") => Ok(string_setting("web.cookie.same_site", policy)),
        _ => bail!("must be none, lax or strict in Castor"),
    }
}

pub(super) fn services_folder(value: &str) -> MappingResult {
    let path = value.strip_prefix("file:").unwrap_or(value);
    // `file:///etc` and `file:/etc` name the same folder.
    let path = format!("/{}", path.trim_start_matches('/'));
    if value.contains("classpath:") || path == "/" {
        bail!("is inside Apereo's archive: copy the files and set services.folder");
    }
    if !value.starts_with("file:") && !value.starts_with('/') {
        bail!("is not a folder on this machine; set services.folder");
    }
    Ok(string_setting("services.folder", path))
}

pub(super) fn port(value: &str) -> MappingResult {
    match value.parse::<u16>() {
        Ok(port) if port > 0 => Ok(string_setting("http.listen", format!("127.0.0.1:{port}"))),
        _ => bail!("is not a fixed port"),
    }
}

pub(super) fn context_path(value: &str) -> MappingResult {
    Ok(string_setting("http.prefix", trim_trailing_slash(value)))
}

/// Keeps the slash of the root path.
fn trim_trailing_slash(path: &str) -> &str {
    match path.trim_end_matches('/') {
        "" => "/",
        path => path,
    }
}

/// Maps a URL such as `https://sso.example.org/cas` to the public URL and the path prefix.
pub(super) fn server_prefix(value: &str) -> MappingResult {
    let without_scheme = Url::parse(value).map_or(value, |url| url.without_scheme());
    let path = trim_trailing_slash(
        without_scheme
            .find('/')
            .and_then(|index| without_scheme.get(index..))
            .unwrap_or_default(),
    );
    let url = value.trim_end_matches('/');
    let mut settings = string_setting("http.prefix", path);
    settings.extend(string_setting(
        "http.public_url",
        if path == "/" {
            format!("{url}/")
        } else {
            url.to_owned()
        },
    ));
    Ok(settings)
}

/// Reports the attributes that Apereo CAS releases to every service.
pub(super) fn default_released_attributes(value: &str) -> MappingResult {
    let names: Vec<&str> = value
        .split(',')
        .map(str::trim)
        .filter(|name| !name.is_empty())
        .collect();
    match names.as_slice() {
        [] => Ok(Vec::new()),
        names => bail!(
            "Apereo CAS releases {} to every service: add that to the attributeReleasePolicy of \
             each service definition",
            names.join(", ")
        ),
    }
}

/// The users of these handlers move to the users file, which takes over the name.
pub(super) fn users_file_name(value: &str) -> MappingResult {
    Ok(string_setting("authn.file.name", value))
}

pub(super) fn totp_issuer(value: &str) -> MappingResult {
    Ok(string_setting("factors.issuer", value))
}

pub(super) fn key_host(value: &str) -> MappingResult {
    Ok(string_setting("factors.key_host", value))
}

pub(super) fn oidc_issuer(value: &str) -> MappingResult {
    Ok(string_setting("oidc.issuer", value))
}

pub(super) fn entity_id(value: &str) -> MappingResult {
    Ok(string_setting("saml.entity_id", value))
}

fn millis_setting(key: &'static str, value: &str) -> MappingResult {
    Ok(string_setting(
        key,
        format_duration(parse_duration_ms(value, 1)?),
    ))
}

pub(super) fn connect_timeout(value: &str) -> MappingResult {
    millis_setting("outbound.connect_timeout", value)
}

pub(super) fn read_timeout(value: &str) -> MappingResult {
    millis_setting("outbound.timeout", value)
}
