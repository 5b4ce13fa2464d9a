//! Profile format of `go tool pprof`: gzipped protocol buffers.

use std::collections::HashMap;
use std::io::Write as _;
use std::time::{Duration, SystemTime};

use flate2::Compression;
use flate2::write::GzEncoder;

/// Type and unit of a value.
#[derive(Clone, Copy)]
pub struct ValueType(pub &'static str, pub &'static str);

/// Named part of the process with its values.
pub struct Row {
    /// Name, which pprof shows as a function name.
    pub name: String,
    /// Values, one for each type.
    pub values: Vec<u64>,
}

/// Contents of a profile.
pub struct Contents {
    /// Types of the values of each row.
    pub values: &'static [ValueType],
    /// Samples.
    pub rows: Vec<Row>,
    /// Interval between two samples.
    pub period: (ValueType, u64),
    /// Duration.
    pub duration: Duration,
    /// Start time.
    pub time: SystemTime,
}

/// Encoder for a protobuf message.
#[derive(Default)]
struct Message(Vec<u8>);

impl Message {
    fn varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.0.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.0.push(value as u8);
    }

    fn number(&mut self, field: u64, value: u64) {
        self.varint(field << 3);
        self.varint(value);
    }

    fn bytes(&mut self, field: u64, bytes: &[u8]) {
        self.varint(field << 3 | 2);
        self.varint(bytes.len() as u64);
        self.0.extend_from_slice(bytes);
    }

    fn numbers(&mut self, field: u64, values: impl Iterator<Item = u64>) {
        let mut packed = Self::default();
        values.for_each(|value| packed.varint(value));
        self.bytes(field, &packed.0);
    }
}

/// String table; the first string is empty.
struct Strings(HashMap<String, u64>);

impl Strings {
    fn number(&mut self, text: &str) -> u64 {
        let next = self.0.len() as u64;
        *self.0.entry(text.to_owned()).or_insert(next)
    }

    fn value_type(&mut self, ValueType(kind, unit): ValueType) -> Vec<u8> {
        let mut message = Message::default();
        message.number(1, self.number(kind));
        message.number(2, self.number(unit));
        message.0
    }
}

/// Encodes a profile.
pub fn profile(contents: &Contents) -> Vec<u8> {
    let mut profile = Message::default();
    let mut strings = Strings(HashMap::from([(String::new(), 0)]));
    for value in contents.values {
        profile.bytes(1, &strings.value_type(*value));
    }
    // Each row is a sample with one location and one function, which all have the same ID.
    for (id, row) in (1..).zip(&contents.rows) {
        let [mut sample, mut location, mut line, mut function] =
            std::array::from_fn(|_| Message::default());
        sample.numbers(1, std::iter::once(id));
        sample.numbers(2, row.values.iter().copied());
        profile.bytes(2, &sample.0);
        line.number(1, id);
        location.number(1, id);
        location.bytes(4, &line.0);
        profile.bytes(4, &location.0);
        function.number(1, id);
        function.number(2, strings.number(&row.name));
        profile.bytes(5, &function.0);
    }
    let period = strings.value_type(contents.period.0);
    let mut texts: Vec<(String, u64)> = strings.0.into_iter().collect();
    texts.sort_by_key(|(_, number)| *number);
    texts.iter().for_each(|(text, _)| profile.bytes(6, text.as_bytes()));
    let time = contents.time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    profile.number(9, time.as_nanos() as u64);
    profile.number(10, contents.duration.as_nanos() as u64);
    profile.bytes(11, &period);
    profile.number(12, contents.period.1);
    zipped(&profile.0)
}

fn zipped(bytes: &[u8]) -> Vec<u8> {
    let mut gzip = GzEncoder::new(Vec::new(), Compression::default());
    // Writing to memory cannot fail.
    let _ = gzip.write_all(bytes);
    gzip.finish().unwrap_or_default()
}
