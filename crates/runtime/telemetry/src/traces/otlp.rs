//! JSON encoding of finished spans for OTLP, the protocol of OpenTelemetry collectors.

use std::time::{SystemTime, UNIX_EPOCH};

use model::Json;
use serde_json::json;

use super::{Finished, Kind, Value};

/// Resource attributes of the spans.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resource {
    /// Node name.
    pub node: String,
    /// Datacenter of the node.
    pub datacenter: String,
    /// Version of this program.
    pub version: String,
}

/// Returns the body of an export request.
#[must_use]
pub(super) fn body(resource: &Resource, spans: &[Finished]) -> Json {
    let about = [
        ("service.name", Value::from("consul")),
        ("service.version", resource.version.clone().into()),
        ("service.instance.id", resource.node.clone().into()),
        ("consul.datacenter", resource.datacenter.clone().into()),
    ];
    json!({
        "resourceSpans": [{
            "resource": { "attributes": about.iter().map(attribute).collect::<Json>() },
            "scopeSpans": [{ "scope": { "name": "concord" }, "spans": spans.iter().map(span).collect::<Json>() }],
        }],
    })
}

fn span(span: &Finished) -> Json {
    let mut json = json!({
        "traceId": format!("{:032x}", span.context.trace),
        "spanId": format!("{:016x}", span.context.span),
        "name": span.name,
        // Numbers of the protocol's enum.
        "kind": match span.kind { Kind::Internal => 1, Kind::Server => 2, Kind::Client => 3 },
        "startTimeUnixNano": nanos(span.started),
        "endTimeUnixNano": nanos(span.ended),
        "attributes": span.attributes.iter().map(attribute).collect::<Json>(),
    });
    if let Some(parent) = span.parent {
        json["parentSpanId"] = format!("{parent:016x}").into();
    }
    if let Some(reason) = &span.failure {
        json["status"] = json!({ "code": 2, "message": reason });
    }
    json
}

fn attribute((key, value): &(&'static str, Value)) -> Json {
    let value = match value {
        Value::Text(text) => json!({ "stringValue": text }),
        // 64-bit integers are strings in the JSON encoding of protocol buffers.
        Value::Number(number) => json!({ "intValue": number.to_string() }),
    };
    json!({ "key": key, "value": value })
}

fn nanos(time: SystemTime) -> String {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos().to_string()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::traces::TraceContext;

    #[test]
    fn a_span_is_encoded_according_to_the_protocol() {
        let started = UNIX_EPOCH + Duration::from_millis(1500);
        let finished = Finished {
            context: TraceContext { trace: 0xa, span: 0xb },
            parent: Some(0xc),
            name: "GET /v1/kv/".into(),
            kind: Kind::Server,
            started,
            ended: started + Duration::from_nanos(7),
            attributes: vec![("http.response.status_code", 500.into())],
            failure: Some("No cluster leader".to_owned()),
        };
        let resource =
            Resource { node: "n1".into(), datacenter: "dc1".into(), version: "0.1.0".into() };
        let body = body(&resource, &[finished]);
        let span = &body["resourceSpans"][0]["scopeSpans"][0]["spans"][0];
        let expected = json!({
            "traceId": "0000000000000000000000000000000a",
            "spanId": "000000000000000b",
            "name": "GET /v1/kv/",
            "kind": 2,
            "startTimeUnixNano": "1500000000",
            "endTimeUnixNano": "1500000007",
            "attributes": [{ "key": "http.response.status_code", "value": { "intValue": "500" } }],
            "parentSpanId": "000000000000000c",
            "status": { "code": 2, "message": "No cluster leader" },
        });
        assert_eq!(span, &expected);
        let about = &body["resourceSpans"][0]["resource"]["attributes"];
        assert_eq!(
            about[0],
            json!({ "key": "service.name", "value": { "stringValue": "consul" } })
        );
    }
}
