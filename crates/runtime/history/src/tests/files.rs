//! Tests of blocks, and of the files of earlier versions.

use super::*;
use crate::archive::{Archive, Retention};
use crate::legacy;
use crate::limits::{BLOCK_BYTES_MAX, SCANNED_BLOCKS_MAX};
use crate::record::Encoded;

#[test]
fn the_file_of_an_earlier_version_is_converted() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("history")).unwrap();
    let database = redb::Database::create(dir.path().join(FILE)).unwrap();
    let transaction = database.begin_write().unwrap();
    transaction.open_table(legacy::INDEX).unwrap().insert((1, 1, 0), 0).unwrap();
    let mut table = transaction.open_table(legacy::ENTRIES).unwrap();
    for index in 1..=1200 {
        let texts = ["c", "a", "web", "web", "critical", "passing", "refused", "check result"];
        let row = (day(99), "check", "status", 2, texts, (["app", ""], [(), ()]));
        table.insert((index, 0), rmp_serde::to_vec(&row).unwrap().as_slice()).unwrap();
    }
    let gaps = [(day(0), day(98), "Evicted", "check", u64::MAX)];
    let summary = rmp_serde::to_vec(&((1200, day(99), ()), gaps, ())).unwrap();
    table.insert((u64::MAX, u32::MAX), summary.as_slice()).unwrap();
    drop(table);
    transaction.commit().unwrap();
    drop(database);

    let mut server = Server::open(dir, DEFAULT_BYTES);
    let all = server.read_all(query("service", "web"));
    assert_eq!((all.len(), all[0].omitted, &*all[0].detail), (1200, 2, "refused"));
    assert!(all[0].caller.is_none() && all[0].writer.is_some());
    let mut restarted = server.after_crash(|_| ());
    assert_eq!(restarted.read_all(query("", "")), all);
    assert_eq!(reasons(&restarted.read("service", "web")), [Reason::Evicted.text()]);
}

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
