//! Tests of blocks.

use super::*;
use crate::archive::{Archive, Retention};
use crate::limits::{BLOCK_BYTES_MAX, SCANNED_BLOCKS_MAX};
use crate::record::Encoded;

#[test]
fn pages_continue_across_saved_and_unsaved_blocks() {
    let mut server = Server::new();
    for number in 0..200 {
        server.kv(KvVerb::Set, &format!("{number:0500}"));
        if number == 100 {
            server.worker.sync(None);
        }
    }
    let all = server.read_all(HistoryQuery { limit: 7, ..query("key", "") });
    assert!(all.iter().map(|entry| entry.id.index).eq((1..=200).rev()));
    for pair in all.windows(2) {
        let next = HistoryQuery { after: Some(pair[1].id), limit: 1, ..query("", "") };
        assert_eq!(server.read_as(&Caller::everything(), &next).entries, pair[..1]);
    }
    let mut restarted = server.after_crash(|_| ());
    restarted.replay(&server.log);
    assert_eq!(restarted.read("", "").entries, all);
}

#[test]
fn a_long_search_continues_on_the_next_page_and_a_name_skips_blocks() {
    let mut archive = Archive::open(None).unwrap();
    let entries = (1..=SCANNED_BLOCKS_MAX as u64 + 1).map(|index| {
        Encoded::from(&HistoryEntry {
            id: EntryId { index, sequence: 0 },
            kind: ObjectKind::Key,
            name: if index == 1 { "quiet" } else { "busy" }.to_owned(),
            service_id: "x".repeat(BLOCK_BYTES_MAX / 2),
            ..HistoryEntry::default()
        })
    });
    let retention = Retention { since: day(0), overdue: day(0), bytes: u64::MAX };
    archive.append(entries.collect(), retention).unwrap();
    let view = Store::new().reader().view();
    let read = |caller: &Caller, query: &HistoryQuery| {
        crate::search::search(&archive, &view, caller, query, day(0)).unwrap()
    };
    let (root, stranger) = (Caller::everything(), reader_with(""));
    assert_eq!(read(&root, &query("key", "quiet")).entries.len(), 1);
    let mut search = HistoryQuery { search: "quiet".to_owned(), ..query("", "") };
    search.before = Some(read(&root, &search).next.unwrap());
    assert_eq!(read(&root, &search).entries.len(), 1);
    assert_eq!(read(&stranger, &query("key", "busy")), read(&stranger, &query("key", "other")));
}
