//! Text form of DNS messages for comparisons. The tests of the `dns` crate also use this file.

use std::fmt::Write as _;

use hickory_proto::op::Message;
use hickory_proto::rr::{RData, Record};

/// Formats the response code, the flags, and the sorted records of each section or only their
/// number. Omits the time in the SOA record.
#[must_use]
pub fn show(message: &Message, only_counts: bool) -> String {
    let flags = &message.metadata;
    let mut out = format!("{:?}", flags.response_code);
    for (name, is_set) in [
        ("aa", flags.authoritative),
        ("tc", flags.truncation),
        ("rd", flags.recursion_desired),
        ("ra", flags.recursion_available),
    ] {
        if is_set {
            let _ = write!(out, " {name}");
        }
    }
    out.push('\n');
    for (title, records) in [
        ("answer", &message.answers),
        ("authority", &message.authorities),
        ("additional", &message.additionals),
    ] {
        if only_counts {
            let _ = writeln!(out, "{title} {}", records.len());
            continue;
        }
        let mut lines: Vec<String> =
            records.iter().map(|record| format!("{title} {}\n", line(record))).collect();
        lines.sort();
        out.push_str(&lines.concat());
    }
    if let Some(edns) = &message.edns {
        let _ = writeln!(out, "edns {}", edns.max_payload());
    }
    out
}

fn line(record: &Record) -> String {
    let data = match &record.data {
        RData::TXT(texts) => {
            let parts =
                texts.txt_data.iter().map(|part| String::from_utf8_lossy(part).into_owned());
            parts.collect::<Vec<_>>().join("|")
        }
        RData::SOA(soa) => {
            let numbers = [soa.refresh as u32, soa.retry as u32, soa.expire as u32, soa.minimum];
            format!("{} {} TIME {numbers:?}", soa.mname, soa.rname)
        }
        other => other.to_string(),
    };
    format!("{} {} {} {data}", record.name, record.ttl, record.record_type())
}
