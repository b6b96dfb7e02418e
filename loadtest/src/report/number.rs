//! Formats numbers for reports, such as `10,234`, `0.0417`, `1.5 M` and `1 min 5 s`.
//!
//! Values keep at least three significant digits. Only extreme values use an exponent.

use crate::run::UNKNOWN;

/// Formats a value for a table or tooltip.
pub fn format_value(number: f64) -> String {
    let magnitude = number.abs();
    if !number.is_finite() {
        return UNKNOWN.to_owned();
    }
    if magnitude >= 1e15 {
        return format!("{number:e}");
    }
    if number.fract() == 0.0 || magnitude >= 1_000.0 {
        return group_thousands(&format!("{number:.0}"));
    }
    let places = match magnitude {
        _ if magnitude >= 100.0 => 1,
        _ if magnitude >= 10.0 => 2,
        _ if magnitude >= 1.0 => 3,
        _ if magnitude >= 0.1 => 3,
        _ if magnitude >= 0.01 => 4,
        _ => 6,
    };
    let text = format!("{number:.places$}");
    let text = text.trim_end_matches('0').trim_end_matches('.');
    match text {
        "" | "-" | "-0" | "0" if magnitude > 0.0 => format!("{number:.2e}"),
        // Rounding may produce 1000, which needs a separator.
        text => group_thousands(text),
    }
}

pub fn format_count(number: u64) -> String {
    group_thousands(&number.to_string())
}

/// The label of a tick, when ticks are `step` apart.
pub fn format_tick(number: f64, step: f64) -> String {
    let (scaled, step, suffix) = match number.abs().max(step.abs()) {
        magnitude if magnitude >= 1e9 => (number / 1e9, step / 1e9, " G"),
        magnitude if magnitude >= 1e6 => (number / 1e6, step / 1e6, " M"),
        _ => (number, step, ""),
    };
    if scaled == 0.0 {
        return "0".to_owned();
    }
    // Use the fewest decimal places that represent the step exactly.
    let places = (0..6_usize)
        .find(|places| {
            let whole = step * 10_f64.powi(i32::try_from(*places).unwrap_or(6));
            (whole - whole.round()).abs() < 1e-6
        })
        .unwrap_or(6);
    format!("{}{suffix}", group_thousands(&format!("{scaled:.places$}")))
}

pub fn format_seconds(seconds: f64) -> String {
    if seconds < 60.0 {
        return format!("{} s", format_value((seconds * 10.0).round() / 10.0));
    }
    let whole = seconds.round();
    let (hours, minutes, rest) = (
        (whole / 3600.0).floor(),
        (whole % 3600.0 / 60.0).floor(),
        whole % 60.0,
    );
    let mut text = Vec::new();
    if hours > 0.0 {
        text.push(format!("{} h", format_value(hours)));
    }
    if minutes > 0.0 {
        text.push(format!("{minutes} min"));
    }
    if rest > 0.0 && hours == 0.0 {
        text.push(format!("{rest} s"));
    }
    text.join(" ")
}

fn group_thousands(digits: &str) -> String {
    let (sign, digits) = match digits.strip_prefix('-') {
        Some(digits) => ("-", digits),
        None => ("", digits),
    };
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let mut text = String::from(sign);
    for (index, digit) in whole.chars().enumerate() {
        if index > 0 && (whole.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    if !fraction.is_empty() {
        text.push('.');
        text.push_str(fraction);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_rounded_by_magnitude() {
        for (number, text) in [
            (0.0, "0"),
            (10_234.4, "10,234"),
            (1_000_000.0, "1,000,000"),
            (-1_234.0, "-1,234"),
            (123.46, "123.5"),
            (999.96, "1,000"),
            (-999.96, "-1,000"),
            (11.98, "11.98"),
            (1.5, "1.5"),
            (0.047_588, "0.0476"),
            (0.5343, "0.534"),
            (0.000_000_4, "4.00e-7"),
            (f64::NAN, UNKNOWN),
        ] {
            assert_eq!(format_value(number), text);
        }
    }

    #[test]
    fn tick_precision_follows_the_step() {
        assert_eq!(format_tick(2.5, 2.5), "2.5");
        assert_eq!(format_tick(5.0, 2.5), "5.0");
        assert_eq!(format_tick(12_000.0, 2_000.0), "12,000");
        assert_eq!(format_tick(1_500_000.0, 500_000.0), "1.5 M");
        assert_eq!(format_tick(0.0, 0.1), "0");
    }

    #[test]
    fn times_are_in_hours_minutes_and_seconds() {
        for (time, text) in [
            (0.25, "0.3 s"),
            (61.2, "1 min 1 s"),
            (7_260.0, "2 h 1 min"),
            (3_600.0, "1 h"),
        ] {
            assert_eq!(format_seconds(time), text);
        }
    }
}
