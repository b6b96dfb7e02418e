//! Writes the fields of spans directly as JSON.
//!
//! Every request has a span, but few requests log a line. The library's formatter collects the
//! fields in a map, and parses its own JSON whenever a field is added, which costs more than all
//! other logging of a request. Here, a field that is recorded twice appears twice, and the last
//! value applies.

use std::fmt::{self, Debug};

use castor_proto::text::all_bytes;
use castor_util::formatting::needs_json_escape;
use serde_json::Value;
use tracing::field::{Field, Visit};
use tracing::span::Record;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::FormattedFields;
use tracing_subscriber::fmt::format::Writer;

/// Writes fields as one JSON object.
#[derive(Debug, Default)]
pub(super) struct JsonFields;

impl<'writer> FormatFields<'writer> for JsonFields {
    fn format_fields<R: RecordFields>(
        &self,
        mut writer: Writer<'writer>,
        fields: R,
    ) -> fmt::Result {
        // Build the object first, because the writer's buffer would otherwise be reallocated many
        // times.
        let mut object = String::with_capacity(256);
        object.push('{');
        fields.record(&mut JsonVisitor { out: &mut object });
        object.push('}');
        writer.write_str(&object)
    }

    fn add_fields(
        &self,
        current: &'writer mut FormattedFields<Self>,
        fields: &Record<'_>,
    ) -> fmt::Result {
        if current.fields.pop().is_none() {
            current.fields.push('{');
        }
        fields.record(&mut JsonVisitor {
            out: &mut current.fields,
        });
        current.fields.push('}');
        Ok(())
    }
}

struct JsonVisitor<'a> {
    out: &'a mut String,
}

impl JsonVisitor<'_> {
    /// Writes a key, and returns the buffer for its value.
    fn write_key(&mut self, field: &Field) -> &mut String {
        if !self.out.ends_with('{') {
            self.out.push(',');
        }
        // The names of fields are identifiers in our code, which may be raw ones (`r#type`).
        let name = field.name();
        self.out.push('"');
        self.out.push_str(name.strip_prefix("r#").unwrap_or(name));
        self.out.push_str("\":");
        self.out
    }

    fn record_json(&mut self, field: &Field, value: impl Into<Value>) {
        self.write_key(field).push_str(&value.into().to_string());
    }
}

impl Visit for JsonVisitor<'_> {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.record_json(field, format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        if !all_bytes(value, |byte| !needs_json_escape(byte)) {
            return self.record_json(field, value);
        }
        let out = self.write_key(field);
        out.push('"');
        out.push_str(value);
        out.push('"');
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.record_json(field, value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.record_json(field, value);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.record_json(field, value);
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.record_json(field, value);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use tracing_subscriber::layer::SubscriberExt as _;

    use crate::logging::format_layer;
    use castor_config::types::LogFormat;

    #[derive(Clone, Default)]
    struct LogBuffer(Arc<Mutex<Vec<u8>>>);

    impl std::io::Write for LogBuffer {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().unwrap().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn span_fields_are_valid_json() {
        let log = LogBuffer::default();
        let writer = log.clone();
        let layer = format_layer(LogFormat::Json, move || writer.clone());
        let subscriber = tracing_subscriber::registry().with(layer);
        tracing::subscriber::with_default(subscriber, || {
            let odd = "a\"b\\c\n\u{1}ü";
            let span = tracing::error_span!(
                "request",
                odd,
                shown = %odd,
                count = 7_u64,
                less = -7_i64,
                share = 0.5,
                yes = true,
                ticket = tracing::field::Empty,
            );
            span.record("ticket", odd);
            let empty = tracing::error_span!("later", ticket = tracing::field::Empty);
            empty.record("ticket", "ST-1");
            span.in_scope(|| tracing::error!("a line"));
            empty.in_scope(|| tracing::error!("another"));
        });
        let text = String::from_utf8(log.0.lock().unwrap().clone()).unwrap();
        let spans: Vec<serde_json::Value> = text
            .lines()
            .map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap()["span"].clone())
            .collect();
        let odd = "a\"b\\c\n\u{1}ü";
        assert_eq!(
            spans,
            [
                serde_json::json!({
                    "odd": odd, "shown": odd, "count": 7, "less": -7, "share": 0.5, "yes": true,
                    "ticket": odd, "name": "request",
                }),
                serde_json::json!({"ticket": "ST-1", "name": "later"}),
            ]
        );
    }
}
