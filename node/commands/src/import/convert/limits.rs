//! Fits imported timeouts and throttling settings into Castor's limits, and notes the differences.

use toml::Value;

use super::{ConfigImport, ImportStatus, format_settings};
use crate::import::old_names::current_name;
use crate::import::properties::{Placeholders, Property};
use crate::import::values;

/// Castor's defaults of `authn.throttle.user_failures` and `authn.throttle.window`.
const DEFAULT_THROTTLE_FAILURES: i64 = 5;
const DEFAULT_THROTTLE_WINDOW_MS: u64 = 15 * 60 * 1_000;

#[derive(Clone, Copy)]
struct DurationSetting {
    key: &'static str,
    default: &'static str,
}

impl ConfigImport {
    /// Notes when the window was raised to Castor's minimum of one minute.
    pub(super) fn note_raised_throttle_window(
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
    pub(super) fn clamp_idle_timeout(&mut self) {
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
    pub(super) fn clamp_throttle_delay(&mut self) {
        self.clamp_duration(
            DurationSetting {
                key: "authn.throttle.max_delay",
                default: "5m",
            },
            DurationSetting {
                key: "authn.throttle.window",
                default: "15m",
            },
        );
    }

    /// Notes settings that allow more failed logins than Castor's defaults.
    pub(super) fn note_weak_throttle(&mut self) {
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
        let ms = |DurationSetting { key, default }| {
            let set = self.settings.get(key).and_then(|(value, _)| value.as_str());
            values::parse_duration_ms(set.unwrap_or(default), 1).unwrap_or(u64::MAX)
        };
        let (key, max) = (setting.key, ms(limit));
        if ms(setting) > max {
            let value = Value::String(values::format_duration(max));
            let reason = format!("no longer than {}", limit.key);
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
