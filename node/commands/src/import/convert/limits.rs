//! Fits imported timeouts and throttling settings into Castor's limits, and notes the differences.

use toml::Value;

use super::{ConfigImport, ImportStatus, PropertyOutcome, format_settings, mapped_status};
use crate::import::old_names::current_name;
use crate::import::properties::{Placeholders, Property};
use crate::import::values;

/// Castor's defaults of `authn.throttle.user_failures` and `authn.throttle.window`.
const DEFAULT_THROTTLE_FAILURES: i64 = 5;
const DEFAULT_THROTTLE_WINDOW_MS: u64 = 15 * 60 * 1_000;

/// The default of `cas.tgc.remember-me-max-age`.
const DEFAULT_REMEMBER_ME_COOKIE_MS: u64 = 14 * 86_400_000;
/// The minimum of `tickets.remember_me.max_life`.
const MIN_REMEMBER_ME_MS: u64 = 3_600_000;

const THRESHOLD_NOTE: &str = "Apereo CAS refuses a login that comes sooner than range-seconds / threshold after a failed \
     one, whereas Castor allows this many failures at any speed before a lockout. Without \
     username-parameter, Apereo CAS limits an IP address across all users: for that, lower \
     authn.throttle.address_failures";

#[derive(Clone, Copy)]
struct DurationSetting {
    key: &'static str,
    default: &'static str,
}

impl ConfigImport {
    /// Adjusts the settings that limit each other, and notes how throttling differs.
    pub(super) fn fit_limits(&mut self, properties: &[Property], placeholders: &Placeholders<'_>) {
        self.clamp_idle_timeout();
        self.clamp_remember_me(properties, placeholders);

        self.clamp_throttle_delay();
        self.note_raised_throttle_window(properties, placeholders);
        self.note_weak_throttle();
        self.flag_throttle_threshold();
    }

    /// Limits remember-me sessions to the lifetime of their cookie, which Apereo CAS sets
    /// separately.
    fn clamp_remember_me(&mut self, properties: &[Property], placeholders: &Placeholders<'_>) {
        let is_cookie_age = |property: &&Property| {
            current_name(&property.canonical()) == "cas.tgc.remembermemaxage"
                && !property.value.is_empty()
        };
        let property = properties.iter().find(is_cookie_age);
        let age_ms = property.map_or(Ok(DEFAULT_REMEMBER_ME_COOKIE_MS), |property| {
            values::parse_duration_ms(placeholders.resolve(&property.value)?.trim(), 1000)
        });
        // Otherwise the rule for this property has asked for attention.
        let Ok(age_ms @ MIN_REMEMBER_ME_MS..) = age_ms else {
            return;
        };

        let mut mapped = Vec::new();
        for key in ["tickets.remember_me.max_life", "tickets.remember_me.idle"] {
            let setting = DurationSetting {
                key,
                default: "14d",
            };
            self.clamp_to(setting, age_ms, "cas.tgc.remember-me-max-age");
            mapped.extend(
                self.settings
                    .get(key)
                    .map(|(value, _)| (key, value.clone())),
            );
        }

        let is_row = |row: &&mut PropertyOutcome| property.is_some_and(|p| p.name == row.name);
        if let Some(row) = self.outcomes.iter_mut().find(is_row) {
            (row.status, row.note) = mapped_status(mapped);
        }
    }

    /// Asks for a review of the threshold, because Apereo CAS does not count failures.
    fn flag_throttle_threshold(&mut self) {
        for outcome in &mut self.outcomes {
            if let ImportStatus::Mapped(settings) = &outcome.status
                && settings
                    .iter()
                    .any(|(key, _)| *key == "authn.throttle.user_failures")
            {
                outcome.status = ImportStatus::NeedsReview(settings.clone());
                outcome.note = format!("{}. {THRESHOLD_NOTE}", outcome.note);
            }
        }
    }

    /// Notes when the window was raised to Castor's minimum of one minute.
    fn note_raised_throttle_window(
        &mut self,
        properties: &[Property],
        placeholders: &Placeholders<'_>,
    ) {
        let mut properties = properties.iter();
        let window = properties.find(|item| {
            current_name(&item.canonical()) == "cas.authn.throttle.failure.rangeseconds"
        });
        let Some((window, line)) =
            window.map(|item| (placeholders.resolve(&item.value), item.line))
        else {
            return;
        };
        if let Ok(seconds @ 1..60) = window.unwrap_or_default().parse::<u64>()
            && let Some(row) = self.outcomes.iter_mut().find(|row| row.line == line)
        {
            row.note = format!(
                "{}; Apereo CAS has {seconds} s, but Castor's minimum is 1m",
                row.note
            );
        }
    }

    /// Limits the idle timeout to the maximum lifetime. Apereo CAS accepts a longer one, which has
    /// no effect.
    fn clamp_idle_timeout(&mut self) {
        self.clamp_duration(
            DurationSetting {
                key: "tickets.tgt.idle",
                default: "2h",
            },
            DurationSetting {
                key: "tickets.tgt.max_life",
                default: "8h",
            },
        );
    }

    /// Limits the lockout to the throttling window. Apereo CAS accepts a longer one, but Castor
    /// does not.
    fn clamp_throttle_delay(&mut self) {
        let window = DurationSetting {
            key: "authn.throttle.window",
            default: "15m",
        };
        for (key, default) in [
            ("authn.throttle.first_delay", "5s"),
            ("authn.throttle.max_delay", "5m"),
        ] {
            self.clamp_duration(DurationSetting { key, default }, window);
        }
    }

    /// Notes settings that allow more failed logins than Castor's defaults.
    fn note_weak_throttle(&mut self) {
        let defaults = format!(
            "weaker than Castor's default, {DEFAULT_THROTTLE_FAILURES} failures in {}; remove the setting \
             to use the default",
            values::format_duration(DEFAULT_THROTTLE_WINDOW_MS)
        );
        for outcome in &mut self.outcomes {
            let ImportStatus::Mapped(settings) = &outcome.status else {
                continue;
            };
            let weaker = settings.iter().any(|(key, value)| match *key {
                "authn.throttle.enabled" => value.as_bool() == Some(false),
                "authn.throttle.user_failures" => value
                    .as_integer()
                    .is_some_and(|n| n > DEFAULT_THROTTLE_FAILURES),
                "authn.throttle.window" => value.as_str().is_some_and(|window| {
                    values::parse_duration_ms(window, 1)
                        .is_ok_and(|ms| ms < DEFAULT_THROTTLE_WINDOW_MS)
                }),
                _ => false,
            });
            if weaker {
                outcome.note = format!("{}; {defaults}", outcome.note);
            }
        }
    }

    /// Limits `setting` to the value of `limit`.
    fn clamp_duration(&mut self, setting: DurationSetting, limit: DurationSetting) {
        self.clamp_to(setting, self.duration_ms(limit), limit.key);
    }

    fn duration_ms(&self, DurationSetting { key, default }: DurationSetting) -> u64 {
        let set = self.settings.get(key).and_then(|(value, _)| value.as_str());
        values::parse_duration_ms(set.unwrap_or(default), 1).unwrap_or(u64::MAX)
    }

    fn clamp_to(&mut self, setting: DurationSetting, max_ms: u64, limit_name: &str) {
        let key = setting.key;
        if self.duration_ms(setting) > max_ms {
            let value = Value::String(values::format_duration(max_ms));
            let reason = format!("no longer than {limit_name}");
            for outcome in &mut self.outcomes {
                let ImportStatus::Mapped(settings) = &mut outcome.status else {
                    continue;
                };
                if let Some((_, current)) = settings.iter_mut().find(|(current, _)| *current == key)
                {
                    *current = value.clone();
                    outcome.note = format!("{}; {reason}", format_settings(settings));
                }
            }
            self.settings.insert(key, (value, reason));
        }
    }
}
