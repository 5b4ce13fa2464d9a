//! Comparisons with the decoder of `rmp-serde`.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::SocketAddr;
use std::time::Duration;

use proptest::prelude::*;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use serde_json::{Value, json};

const DEPTH_LIMIT: usize = 12;

type Scalars = (bool, char, (u8, u16, u32, u128), (i8, i16, i32, i128), f32, f64);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Nothing;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Pair(u64, i64);

/// Value with each shape of the data model of `serde`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Sample {
    Unit,
    Scalars(Scalars),
    Tuple(Pair, Nothing, ()),
    Struct { text: String, bytes: ByteBuf, time: Option<Duration> },
    Address(SocketAddr),
    Any(Value),
    List(Vec<Self>),
    Map(BTreeMap<String, Self>),
}

fn sample() -> impl Strategy<Value = Sample> {
    let leaf = prop_oneof![
        Just(Sample::Unit),
        any::<Scalars>().prop_map(Sample::Scalars),
        any::<(u64, i64)>().prop_map(|(a, b)| Sample::Tuple(Pair(a, b), Nothing, ())),
        any::<(String, Vec<u8>, Option<Duration>)>()
            .prop_map(|(text, bytes, time)| Sample::Struct { text, bytes: bytes.into(), time }),
        any::<(std::net::IpAddr, u16)>().prop_map(|it| Sample::Address(it.into())),
        any::<(String, i32, f64)>().prop_map(|it| Sample::Any(json!({"a": it, "b": null}))),
    ];
    leaf.prop_recursive(3, 12, 4, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Sample::List),
            prop::collection::btree_map("[a-c]", inner, 0..4).prop_map(Sample::Map),
        ]
    })
}

/// Returns the results of this decoder and of `rmp-serde`, as texts so that NaN equals itself.
fn both<T: DeserializeOwned + Debug>(input: &[u8]) -> [Option<String>; 2] {
    let mut reference = rmp_serde::Deserializer::from_read_ref(input);
    reference.set_max_depth(DEPTH_LIMIT);
    [super::decode::<T>(input, DEPTH_LIMIT).ok(), T::deserialize(&mut reference).ok()]
        .map(|result| result.map(|value| format!("{value:?}")))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3000))]

    #[test]
    fn encoded_values_are_decoded(value in sample()) {
        let input = rmp_serde::to_vec_named(&value).unwrap();
        prop_assert_eq!(super::decode::<Sample>(&input, DEPTH_LIMIT).unwrap(), value);
        prop_assert!(super::decode::<Sample>(&input[..input.len() - 1], DEPTH_LIMIT).is_err());
    }

    #[test]
    fn damaged_input_is_refused_or_decoded_alike(value in sample(), at: prop::sample::Index, byte: u8) {
        let mut input = rmp_serde::to_vec_named(&value).unwrap();
        *at.get_mut(&mut input) = byte;
        let [ours, reference] = both::<Sample>(&input);
        prop_assert!(ours.is_none() || ours == reference);
        for [ours, reference] in [both::<Value>(&input), both::<IgnoredAny>(&input)] {
            prop_assert_eq!(ours, reference);
        }
    }
}

#[test]
fn long_values_have_wider_headers() {
    for length in [20, 40, 300, 70_000] {
        let text = "a".repeat(length);
        let value = Sample::List(vec![
            Sample::Struct { bytes: text.clone().into_bytes().into(), text, time: None },
            Sample::List(vec![Sample::Unit; length]),
            Sample::Map((0..length).map(|key| (key.to_string(), Sample::Unit)).collect()),
        ]);
        let input = rmp_serde::to_vec_named(&value).unwrap();
        assert!(super::decode::<Sample>(&input, DEPTH_LIMIT).unwrap() == value, "{length}");
    }
}

/// Servers of different versions must agree on the commands that are nested too deeply.
#[test]
fn both_decoders_have_the_same_depth_limit() {
    let mut value = Sample::Unit;
    for depth in 0..2 * DEPTH_LIMIT {
        let input = rmp_serde::to_vec_named(&value).unwrap();
        assert_eq!(both::<Sample>(&input).map(|it| it.is_some()), [depth < DEPTH_LIMIT; 2]);
        let [ours, reference] = both::<IgnoredAny>(&input);
        assert_eq!(ours, reference, "{depth}");
        value = Sample::List(vec![value]);
    }
}
