//! Tests of a history that busy objects fill several times.

use super::*;
use crate::archive::{Archive, Retention};
use crate::checked_file::CheckedFile;
use crate::limits::FILE_OVERHEAD_FACTOR;
use crate::record::Encoded;

const MAX_BYTES: u64 = 1 << 20;

fn small_server() -> Server {
    Server::open(tempfile::tempdir().unwrap(), MAX_BYTES)
}

/// Returns a unique name that has no pattern in common with others.
fn letters(number: u32) -> String {
    format!("{number:05}").bytes().map(|digit| char::from(digit - b'0' + b'k')).collect()
}

impl Server {
    /// Runs a step each second, until the history has been full.
    fn churn(&mut self, steps: u32, step: impl Fn(&mut Self, u32)) {
        for number in 0..=steps {
            self.time = self.time.plus(Duration::from_secs(1));
            step(self, number);
            if number % 100 == 0 {
                self.worker.sync(None);
            }
        }
        assert!(self.worker.status().disk_bytes <= MAX_BYTES, "{:?}", self.worker.status());
        let page = self.read("", "");
        assert!(
            !page.gaps.is_empty() && reasons(&page).iter().all(|it| *it == Reason::Thinned.text())
        );
        assert_eq!(page.entries[0].id.index, self.store.index());
    }
}

fn assert_that_jobs_spare_quiet_services(service_of_job: fn(u32) -> String) {
    let mut server = small_server();
    let quiet = Vec::from_iter((0..20).map(|number| format!("service-{number}")));
    for name in &quiet {
        server.apply(&register(name, name, "", "passing"));
        server.apply(&register(name, name, "", "critical"));
    }
    server.churn(1500, |server, number| {
        let id = format!("task-{number:060}");
        server.apply(&register(&service_of_job(number), &id, "", "passing"));
        server.apply(&deregister(&id));
    });
    for name in &quiet {
        let page = server.read("service", name);
        assert!(page.entries.len() == 3 && page.gaps.is_empty(), "{name}: {page:?}");
    }
    let current = HistoryQuery { current: true, ..HistoryQuery::default() };
    assert_eq!(server.read_all(current).len(), quiet.len());
    assert_ne!(server.read("service", &service_of_job(0)).gaps, []);
    // Without access to a service, the gaps do not show that it is quiet.
    assert_ne!(server.read_as(&reader_with(""), &query("service", &quiet[0])).gaps, []);
}

#[test]
fn short_jobs_of_200_services_spare_quiet_services() {
    assert_that_jobs_spare_quiet_services(|job| format!("service-{}", 100 + job % 200));
}

#[test]
fn jobs_with_numbered_service_names_spare_quiet_services() {
    assert_that_jobs_spare_quiet_services(|job| format!("service-{}", 100 + job));
}

#[test]
fn jobs_with_unrelated_service_names_spare_quiet_services() {
    assert_that_jobs_spare_quiet_services(letters);
}

#[test]
fn busy_keys_spare_the_deletion_of_a_key_in_their_folder() {
    let busy_keys: [fn(u32) -> String; 3] = [
        |_| format!("app/{:0200}", 2),
        |number| format!("app/runs/{number:0200}/log"),
        |number| format!("run-{number:0200}/log"),
    ];
    for busy_key in busy_keys {
        let mut server = small_server();
        server.kv(KvVerb::Set, "app/1");
        server.kv(KvVerb::Delete, "app/1");
        server.churn(3000, |server, number| server.kv(KvVerb::Set, &busy_key(number)));
        assert_eq!(server.read("key", "app/1").entries.len(), 2, "{}", busy_key(0));
        assert_ne!(server.after_crash(|_| ()).read("key", &busy_key(0)).gaps, []);
    }
}

#[test]
fn unique_names_spare_5000_quiet_services_at_the_default_size() {
    let instance = |number: u32, change: ChangeKind| {
        Encoded::from(&HistoryEntry {
            id: EntryId { index: u64::from(number) + 1, sequence: change as u32 },
            time: day(99),
            change,
            name: format!("task-{number:0120}"),
            node: "a".to_owned(),
            service: letters(number),
            ..HistoryEntry::default()
        })
    };
    let dir = tempfile::tempdir().unwrap();
    let file = CheckedFile::open(&dir.path().join(FILE)).unwrap();
    let mut archive = Archive::open(Some(file)).unwrap();
    let bytes = DEFAULT_BYTES / FILE_OVERHEAD_FACTOR;
    let retention = Retention { since: day(0), overdue: day(0), bytes };
    for number in 0..400_000 {
        let mut entries = vec![instance(number, ChangeKind::Created)];
        entries.extend((number >= 5000).then(|| instance(number, ChangeKind::Deleted)));
        archive.append(entries, retention).unwrap();
    }
    drop(archive);
    let mut server = Server::open(dir, DEFAULT_BYTES);
    assert_eq!(server.read("service", &letters(5000)).entries, []);
    let disk_bytes = server.worker.status().disk_bytes;
    assert!(disk_bytes <= DEFAULT_BYTES);
    let quiet = HistoryQuery { before: Some(EntryId::end_of(5000)), ..query("", "") };
    assert_eq!(server.read_all(quiet).len(), 5000);
}
