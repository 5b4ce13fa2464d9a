//! JSON format of watch results: the rows of the HTTP API with the fields and field order of
//! Consul's client, which existing handlers expect.

use serde_json::{Map, Value, json};

/// Field order of a service instance.
const SERVICE: [&str; 15] = [
    "Kind",
    "ID",
    "Service",
    "Tags",
    "Meta",
    "Port",
    "Address",
    "TaggedAddresses",
    "Weights",
    "EnableTagOverride",
    "CreateIndex",
    "ModifyIndex",
    "ContentHash",
    "Proxy",
    "Connect",
];

/// Converts an entry of the key-value store.
pub fn entry(row: &Value) -> Value {
    json!({
        "Key": row["Key"],
        "CreateIndex": row["CreateIndex"],
        "ModifyIndex": row["ModifyIndex"],
        "LockIndex": row["LockIndex"],
        "Flags": row["Flags"],
        "Value": row["Value"],
        "Session": row["Session"].as_str().unwrap_or_default(),
    })
}

/// Converts a check.
pub fn check(row: &Value) -> Value {
    let definition = &row["Definition"];
    let duration = |key: &str| definition[key].as_str().unwrap_or("0s").to_owned();
    let text = |key: &str| definition[key].as_str().unwrap_or_default().to_owned();
    json!({
        "Node": row["Node"],
        "CheckID": row["CheckID"],
        "Name": row["Name"],
        "Status": row["Status"],
        "Notes": row["Notes"],
        "Output": row["Output"],
        "ServiceID": row["ServiceID"],
        "ServiceName": row["ServiceName"],
        "ServiceTags": row["ServiceTags"],
        "Type": row["Type"],
        "Definition": {
            "Interval": duration("Interval"),
            "Timeout": duration("Timeout"),
            "DeregisterCriticalServiceAfter": duration("DeregisterCriticalServiceAfter"),
            "HTTP": text("HTTP"),
            "Header": definition["Header"],
            "Method": text("Method"),
            "Body": text("Body"),
            "TLSSkipVerify": definition["TLSSkipVerify"].as_bool().unwrap_or_default(),
            "TCP": text("TCP"),
        },
        "CreateIndex": row["CreateIndex"],
        "ModifyIndex": row["ModifyIndex"],
    })
}

/// Converts a service instance with its node and checks.
pub fn instance(row: &Value) -> Value {
    json!({ "Node": row["Node"], "Service": service(&row["Service"]), "Checks": each(&row["Checks"], check) })
}

fn service(row: &Value) -> Value {
    let Some(fields) = row.as_object() else { return row.clone() };
    let mut ordered = Map::new();
    for name in SERVICE {
        if let Some(value) = fields.get(name) {
            ordered.insert(name.to_owned(), value.clone());
        }
    }
    for (name, value) in fields {
        ordered.entry(name.clone()).or_insert_with(|| value.clone());
    }
    Value::Object(ordered)
}

/// Converts the first entry of a list; `null` if there is none.
pub fn first_entry(json: &[u8]) -> Vec<u8> {
    let rows: Value = serde_json::from_slice(json).unwrap_or_default();
    model::to_json(&rows.get(0).map(entry)).unwrap_or_default()
}

/// Converts the rows of a list one at a time, because others decide its size. `null` is unchanged.
pub fn list(json: &[u8], shape: fn(&Value) -> Value) -> Vec<u8> {
    let Some(rows) = model::json_items(json).filter(|rows| !rows.is_empty()) else {
        return compact(json);
    };
    // The converted rows have a few more fields.
    let mut all = Vec::with_capacity(json.len() + json.len() / 8);
    for row in rows {
        all.push(if all.is_empty() { b'[' } else { b',' });
        // Writing a value into memory cannot fail.
        let _ =
            model::write_json(&mut all, &shape(&serde_json::from_slice(row).unwrap_or_default()));
    }
    all.push(b']');
    all
}

/// Removes the indentation with which an agent in development mode answers.
pub fn compact(json: &[u8]) -> Vec<u8> {
    let mut is_text = false;
    let mut is_escaped = false;
    let mut all = Vec::with_capacity(json.len() + 1);
    for byte in json {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_text = !is_text,
            _ if !is_text && byte.is_ascii_whitespace() => continue,
            _ => {}
        }
        all.push(*byte);
    }
    all
}

/// Converts every row of a list; `null` is unchanged.
fn each(rows: &Value, shape: fn(&Value) -> Value) -> Value {
    match rows.as_array() {
        Some(rows) => Value::Array(rows.iter().map(shape).collect()),
        None => rows.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_are_one_line_with_their_texts_unchanged() {
        let pretty = b"[\n  {\"a\": \"\\\" \\\\\", \"b\": [ 1 ]},\n  {}\n]\n";
        let expected = br#"[{"a":"\" \\","b":[1]},{}]"#;
        assert_eq!([compact(pretty), list(pretty, Value::clone)], [expected; 2]);
        assert_eq!([list(b"null", check), list(b"[ ]", check)], [&b"null"[..], b"[]"]);
    }
}
