//! Tests of the accepted spellings and of the errors.

use std::cell::RefCell;
use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};

use super::*;

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Service {
    #[serde(rename = "ServiceID")]
    id: String,
    port: u16,
    is_native: bool,
    tags: Vec<String>,
    meta: BTreeMap<String, String>,
    sidecar: Option<Box<Service>>,
    peers: Vec<Service>,
    config: Value,
}

fn strictly(text: &str) -> Result<Service, Error> {
    decode(&Node::parse(text.as_bytes())?, &refuse)
}

#[test]
fn spellings_are_equivalent() {
    let plain = r#"{"ServiceID":"a","Port":80,"IsNative":true,"Tags":["t"],"Meta":{"a_B":""},"Sidecar":{"Port":1}}"#;
    let expected: Service = serde_json::from_str(plain).unwrap();
    for text in [
        plain,
        r#"{"serviceid":"a","PORT":80.0,"isNative":true,"tags":["t"],"meta":{"a_B":null},"sidecar":{"port":1},"port":80.0}"#,
        r#"{"service_id":"a","Port":"80","is_native":"true","Tags":"t","Meta":[{"a_B":""}],"Sidecar":[{"Port":"1"}],
            "Peers":null}"#,
    ] {
        assert_eq!(strictly(text).unwrap(), expected, "{text}");
    }
}

#[test]
fn weak_decoding_converts_values_and_merges_blocks() {
    let input = json!([{"port": 0, "PORT": ["0.5"], "ServiceID": 7}, {"is_native": 1, "Sidecar": "", "Port": 9}]);
    let repeated = RefCell::new(Vec::new());
    let note = |field: &Decoder<'_>| {
        repeated.borrow_mut().extend(field.is_repeated().then(|| field.path()));
        Ok(())
    };
    let service: Service = Decoder::new(&Node::from(&input), &note).weak().decode().unwrap();
    assert_eq!(
        service,
        Service { id: "7".to_owned(), port: 1, is_native: true, ..Service::default() }
    );
    assert_eq!(*repeated.borrow(), ["port", "Port"]);
}

#[test]
fn free_form_values_stay_as_they_are() {
    let config = json!({"a_b": [{"C": "1"}], "d": null, "e": [1.5, -1, u64::MAX, true]});
    let input = json!({"config": config});
    assert_eq!(decode::<Service>(&Node::from(&input), &refuse).unwrap().config, config);
}

#[test]
fn ignored_fields_are_reported_with_their_paths() {
    let node = Node::parse(
        br#"{"Port":1,"Peers":[{},{"Sidecar":{"Prot":2}}],"port":3,"PORT":null,"x":null}"#,
    )
    .unwrap();
    let paths = RefCell::new(Vec::new());
    let note = |field: &Decoder<'_>| {
        paths.borrow_mut().push(field.path());
        Ok(())
    };
    assert_eq!(decode::<Service>(&node, &note).unwrap().port, 3);
    assert_eq!(*paths.borrow(), ["Port", "x", "Peers[1].Sidecar.Prot"]);
}

#[test]
fn errors_name_the_path_but_not_the_value() {
    for (text, expected) in [
        (" ", "invalid JSON: the text is empty"),
        ("{\"a\" 1}", "invalid JSON: expected `:` at line 1 column 6"),
        ("[{}]", "expected an object, found a list"),
        (
            r#"{"Peers":[{"Port":"secret"}]}"#,
            "Peers[0].Port: expected a whole number, found a string",
        ),
        (r#"{"Port":65536}"#, "Port: expected a whole number from 0 to 65535"),
        (r#"{"Port":1.5}"#, "Port: expected a whole number from 0 to 65535"),
        (r#"{"Port":""}"#, "Port: expected a whole number, found a string"),
        (r#"{"IsNative":"yes"}"#, "IsNative: expected true or false, found a string"),
        (r#"{"Meta":{"a":1}}"#, "Meta.a: expected a string, found a number"),
        (r#"{"Sidecar":[{},{}]}"#, "Sidecar: expected an object, found a list"),
        (r#"{"Sidecar":{"Prt":1}}"#, r#"unknown field "Sidecar.Prt"; did you mean Port?"#),
        (r#"{"service":"a"}"#, r#"unknown field "service"; did you mean ServiceID?"#),
        (r#"{"Color":"a"}"#, r#"unknown field "Color""#),
        (r#"{"Tags":["a"],"tags":[]}"#, r#"repeated field "Tags"; keep one of its values"#),
        (r#"{"Meta":{"a":"1","a":"2"}}"#, r#"repeated field "Meta.a"; keep one of its values"#),
        (r#"{"Port":1}{"Port":2}"#, "invalid JSON: trailing characters at line 1 column 11"),
    ] {
        assert_eq!(strictly(text).unwrap_err().to_string(), expected, "{text}");
    }
    assert!(matches!(strictly(&"[".repeat(100_000)), Err(Error::Syntax(_))));
}

#[test]
fn only_empty_fields_without_a_similar_name_state_nothing() {
    let tolerant =
        |field: &Decoder<'_>| if field.states_nothing() { Ok(()) } else { refuse(field) };
    for (text, is_accepted) in [
        (r#"{"Color":"","Limits":{"Rate":0},"Zones":[],"Ports":null}"#, true),
        (r#"{"Limits":{"Rate":1}}"#, false),
        (r#"{"Side":{}}"#, false),
        (r#"{"IsNativ":false}"#, false),
    ] {
        let decoded = decode::<Service>(&Node::parse(text.as_bytes()).unwrap(), &tolerant);
        assert_eq!(decoded.is_ok(), is_accepted, "{text}");
    }
}

#[test]
fn lone_surrogates_are_replaced_but_invalid_bytes_are_refused() {
    assert!(matches!(Node::parse(b"\"caf\xe9\""), Err(Error::Syntax(_))));
    let node = Node::parse(b"\"a \\ud800 \\ud83d\\ude00 \\\\ud800 \\udc00\\n\"").unwrap();
    assert_eq!(node, Node::Text("a \u{fffd} \u{1f600} \\ud800 \u{fffd}\n".into()));
}

proptest::proptest! {
    #[test]
    fn any_text_is_decoded_or_refused(text in r#"([\[\]{}:,"\\é1 -]|\\ud800|\\udc00|"Peers":|"Port":|null){0,30}"#) {
        let _outcome = strictly(&text);
    }
}
