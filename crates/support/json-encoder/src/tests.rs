//! Tests of the escapes, and comparisons with `serde_json`.

use std::collections::BTreeMap;

use proptest::prelude::*;
use serde::Serialize;

fn encode(value: &impl Serialize) -> serde_json::Result<String> {
    let mut json = Vec::new();
    crate::write(&mut json, value)?;
    Ok(String::from_utf8(json).unwrap())
}

#[test]
fn text_is_escaped_as_go_does_at_each_position() {
    let cases = [
        ("<", r"\u003c"),
        (">", r"\u003e"),
        ("&", r"\u0026"),
        ("\u{2028}\u{2029}", r"\u2028\u2029"),
        ("\u{ff5e}\u{fffd}", "\u{ff5e}\\ufffd"),
        ("\u{2030}\u{e9}/\u{7f}", "\u{2030}\u{e9}/\u{7f}"),
        ("\u{8}\u{c}\0\u{1f}", r"\u0008\u000c\u0000\u001f"),
        ("\n\r\t", r"\n\r\t"),
        ("\"", r#"\""#),
        ("\\", r"\\"),
    ];
    for (text, escaped) in cases {
        for (before, after) in (0..40).flat_map(|before| (0..40).map(move |it| (before, it))) {
            let around = |text: &str| ["a".repeat(before), "z".repeat(after)].join(text);
            let (text, json) = (around(text), format!("\"{}\"", around(escaped)));
            assert_eq!(encode(&text).unwrap(), json);
            assert_eq!(encode(&BTreeMap::from([(text, 0)])).unwrap(), format!("{{{json}:0}}"));
        }
    }
}

#[derive(Clone, Debug, Serialize)]
struct Pair(i128, char);

#[derive(Clone, Debug, Serialize)]
enum Tree {
    Unit,
    Numbers(u64, i8, f64, f32, Pair),
    Text(Option<String>),
    List(Vec<Tree>),
    Named(BTreeMap<String, Tree>),
    Numbered(BTreeMap<i64, (bool, ())>),
    Empty {},
    Fields {
        #[serde(skip_serializing_if = "Option::is_none")]
        first: Option<u8>,
        second: Box<Tree>,
    },
}

fn tree() -> impl Strategy<Value = Tree> {
    // Both encoders escape these characters in the same way.
    const TEXT: &str = "[a-z \"\\\\\n\u{1}\u{e9}\u{2030}\u{1f600}]{0,40}";
    let leaf = prop_oneof![
        Just(Tree::Unit),
        Just(Tree::Empty {}),
        Just(Tree::Numbers(u64::MAX, i8::MIN, f64::NAN, f32::INFINITY, Pair(i128::MIN, '"'))),
        any::<(u64, i8, f64, f32, i128)>().prop_map(|(a, b, c, d, e)| Tree::Numbers(
            a,
            b,
            c,
            d,
            Pair(e, 'x')
        )),
        prop::option::of(TEXT).prop_map(Tree::Text),
        prop::collection::btree_map(any::<i64>(), any::<(bool, ())>(), 0..3)
            .prop_map(Tree::Numbered),
    ];
    leaf.prop_recursive(4, 32, 4, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Tree::List),
            prop::collection::btree_map(TEXT, inner.clone(), 0..4).prop_map(Tree::Named),
            (any::<Option<u8>>(), inner)
                .prop_map(|(first, second)| Tree::Fields { first, second: second.into() }),
        ]
    })
}

proptest! {
    #[test]
    fn values_are_encoded_as_by_serde_json(tree in tree()) {
        prop_assert_eq!(encode(&tree).unwrap(), serde_json::to_string(&tree).unwrap());
    }

    #[test]
    fn any_text_can_be_decoded_again(text in any::<Vec<char>>().prop_map(String::from_iter)) {
        prop_assert_eq!(serde_json::from_str::<String>(&encode(&text).unwrap()).unwrap(), text);
    }
}

#[test]
fn keys_that_are_no_scalars_and_full_buffers_are_errors() {
    assert!(encode(&BTreeMap::from([([1], 0)])).is_err());
    assert!(encode(&BTreeMap::from([(None::<u8>, 0)])).is_err());
    let value = BTreeMap::from([("a<", [1, 2])]);
    let length = encode(&value).unwrap().len();
    for space in 0..=length {
        let result = crate::write(&mut &mut vec![0; space][..], &value);
        assert_eq!(result.is_ok(), space == length);
    }
}

#[test]
fn ordinary_text_takes_the_fast_path() {
    for byte in 0..=u8::MAX {
        let expected = (b' '..0x80).contains(&byte) && !br#""\<>&"#.contains(&byte);
        for length in 1..20 {
            for at in 0..length {
                let mut text = vec![b'a'; length];
                text[at] = byte;
                assert_eq!(crate::text::is_plain(&text), expected, "{text:?}");
            }
        }
    }
}
