//! Encoding of an entry in the file. Queries and eviction scan many records, so a record can be
//! examined without copying or validating its texts.

use std::net::IpAddr;

use model::Timestamp;
use model::history::{ChangeKind, EntryId, HistoryCaller, HistoryEntry, ObjectKind};

/// End of each name in a list. No text contains this byte.
const SEPARATOR: u8 = 0xff;
/// Initial capacity for a record, in bytes. Most need no reallocation.
const ENCODED_USUAL: usize = 512;

/// Encoded entry: numbers in little-endian order, followed by fields that start with their length.
pub struct Record<'a> {
    /// Whole encoding.
    pub bytes: &'a [u8],
    pub id: EntryId,
    pub time: Timestamp,
    pub kind: ObjectKind,
    pub change: ChangeKind,
    pub name: &'a [u8],
    pub node: &'a [u8],
    pub service: &'a [u8],
    related_services: &'a [u8],
    /// Fields that only [`Self::load`] decodes. A later version can append more.
    rest: &'a [u8],
}

/// Record that is not in a block yet.
pub struct Encoded {
    pub id: EntryId,
    pub bytes: Box<[u8]>,
}

impl From<&HistoryEntry> for Encoded {
    fn from(entry: &HistoryEntry) -> Self {
        let mut bytes = Vec::with_capacity(ENCODED_USUAL);
        encode(entry, &mut bytes);
        Self { id: entry.id, bytes: bytes.as_slice().into() }
    }
}

fn encode(entry: &HistoryEntry, out: &mut Vec<u8>) {
    out.extend(entry.id.index.to_le_bytes());
    out.extend(entry.id.sequence.to_le_bytes());
    out.extend(entry.time.0.to_le_bytes());
    out.extend([entry.kind as u8, entry.change as u8]);
    put_texts(out, [&entry.name, &entry.node, &entry.service]);
    put_field(out, |out| {
        out.extend(entry.related_services.iter().flat_map(|it| it.bytes().chain([SEPARATOR])));
    });
    put_field(out, |out| {
        let HistoryEntry { service_id, status, previous_status, detail, cause, .. } = entry;
        out.extend(entry.omitted.to_le_bytes());
        put_texts(out, [service_id, status, previous_status, detail, cause]);
        for caller in [&entry.caller, &entry.writer] {
            put_field(out, |out| caller.iter().for_each(|caller| put_caller(out, caller)));
        }
    });
}

fn put_caller(out: &mut Vec<u8>, caller: &HistoryCaller) {
    put_texts(out, [&caller.accessor_id, &caller.reported_accessor_id]);
    for address in [caller.address, caller.agent] {
        put_field(out, |out| match address {
            Some(IpAddr::V4(address)) => out.extend(address.octets()),
            Some(IpAddr::V6(address)) => out.extend(address.octets()),
            None => {}
        });
    }
}

fn put_texts<const N: usize>(out: &mut Vec<u8>, texts: [&String; N]) {
    for text in texts {
        put_field(out, |out| out.extend_from_slice(text.as_bytes()));
    }
}

/// Appends a field with its length. The limits of an entry keep each field far below 64 KiB.
fn put_field(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    out.extend([0; 2]);
    let start = out.len();
    write(out);
    let length = (out.len() - start) as u16;
    out[start - 2..start].copy_from_slice(&length.to_le_bytes());
}

impl<'a> Record<'a> {
    /// Returns the record at the start of the bytes; `None` if it is malformed.
    pub fn parse(bytes: &'a [u8]) -> Option<Self> {
        let mut input = Input(bytes);
        Some(Self {
            id: EntryId {
                index: u64::from_le_bytes(input.array()?),
                sequence: u32::from_le_bytes(input.array()?),
            },
            time: Timestamp(u64::from_le_bytes(input.array()?)),
            kind: input.variant(ObjectKind::ALL)?,
            change: input.variant(ChangeKind::ALL)?,
            name: input.field()?,
            node: input.field()?,
            service: input.field()?,
            related_services: input.field()?,
            rest: input.field()?,
            bytes: &bytes[..bytes.len() - input.0.len()],
        })
    }

    /// Returns the further services whose history has this record.
    pub fn related_services(&self) -> impl Iterator<Item = &'a [u8]> {
        self.related_services.split(|byte| *byte == SEPARATOR).filter(|name| !name.is_empty())
    }

    /// Decodes the record into an entry, whose memory is reused. Returns `None` if it is malformed.
    pub fn load(&self, entry: &mut HistoryEntry) -> Option<()> {
        let mut input = Input(self.rest);
        (entry.id, entry.time) = (self.id, self.time);
        (entry.kind, entry.change) = (self.kind, self.change);
        entry.omitted = u64::from_le_bytes(input.array()?);
        for (text, bytes) in [
            (&mut entry.name, self.name),
            (&mut entry.node, self.node),
            (&mut entry.service, self.service),
            (&mut entry.service_id, input.field()?),
            (&mut entry.status, input.field()?),
            (&mut entry.previous_status, input.field()?),
            (&mut entry.detail, input.field()?),
            (&mut entry.cause, input.field()?),
        ] {
            str::from_utf8(bytes).ok()?.clone_into(text);
        }
        entry.related_services = self.related_services().map(text_of).collect::<Option<_>>()?;
        entry.caller = Input(input.field()?).caller();
        entry.writer = Input(input.field()?).caller();
        Some(())
    }
}

fn text_of(bytes: &[u8]) -> Option<String> {
    str::from_utf8(bytes).ok().map(str::to_owned)
}

/// Unread part of a record.
struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (array, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*array)
    }

    fn variant<T: Copy>(&mut self, all: &[T]) -> Option<T> {
        all.get(usize::from(u8::from_le_bytes(self.array()?))).copied()
    }

    fn field(&mut self) -> Option<&'a [u8]> {
        let length = u16::from_le_bytes(self.array()?);
        self.0.split_off(..usize::from(length))
    }

    fn address(&mut self) -> Option<IpAddr> {
        let mut octets = Input(self.field()?);
        octets.array::<16>().map(IpAddr::from).or_else(|| octets.array::<4>().map(IpAddr::from))
    }

    fn caller(&mut self) -> Option<HistoryCaller> {
        Some(HistoryCaller {
            accessor_id: text_of(self.field()?)?,
            reported_accessor_id: text_of(self.field()?)?,
            description: String::new(),
            address: self.address(),
            agent: self.address(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_keeps_all_of_its_fields() {
        let entry: HistoryEntry = serde_json::from_str(
            r#"{"ID":"7-2", "Time":"2027-01-31T12:00:00Z", "Kind":"check", "Name":"ü", "Node":"n",
            "Change":"status", "Service":"s", "ServiceID":"i", "RelatedServices":["a","b"],
            "Status":"critical", "PreviousStatus":"passing", "Detail":"d", "Cause":"c", "Omitted":3,
            "Caller":{"AccessorID":"x", "ReportedAccessorID":"y", "Address":"10.0.0.1"},
            "Writer":{"Agent":"fd00::1"}}"#,
        )
        .unwrap();
        let mut loaded = HistoryEntry::default();
        for entry in [entry, HistoryEntry::default()] {
            let bytes = Encoded::from(&entry).bytes;
            Record::parse(&bytes).unwrap().load(&mut loaded).unwrap();
            assert_eq!(loaded, entry);
            assert!((0..bytes.len()).all(|end| Record::parse(&bytes[..end]).is_none()));
        }
    }

    #[test]
    fn new_kinds_come_last_because_files_store_their_positions() {
        let objects = Vec::from_iter(ObjectKind::ALL.iter().map(|it| it.as_str())).join(" ");
        assert!(objects.starts_with(
            "instance check node key lock token policy role auth-method binding-rule config leader restore"
        ));
        let changes = Vec::from_iter(ChangeKind::ALL.iter().map(|it| it.as_str())).join(" ");
        assert!(changes.starts_with(
            "created updated deleted deleted-tree status acquired released elected restored"
        ));
    }
}
