//! Tests of blocking queries: when they return, what wakes them, and that no wake-up is lost.

use std::future::Future;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use crate::common::{Fixture, at_once, block_on, get, health, list, requester, waiting};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use server::blocking::{Reading, read, wait_time};
use server::request::{Body, Form, Query, ReadOptions};

/// Waker that counts its calls.
#[derive(Default)]
struct Counter(AtomicUsize);

impl Wake for Counter {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

fn never(_: Duration) -> std::future::Pending<()> {
    std::future::pending()
}

fn text(reading: &Reading) -> String {
    match &reading.body {
        Body::Json { json, .. } => String::from_utf8_lossy(json).into_owned(),
        Body::Rows(response) => format!("{response:?}"),
    }
}

#[test]
fn wait_times_have_a_default_a_maximum_and_jitter() {
    assert_eq!(wait_time(0, 0), Duration::from_secs(300));
    assert_eq!(wait_time(3_600_000, 0), Duration::from_secs(600));
    assert_eq!(wait_time(1_600, 0), Duration::from_millis(1_600));
    assert_eq!(wait_time(1_600, u32::MAX), Duration::from_millis(1_700));
}

#[test]
fn a_past_index_returns_immediately_and_a_future_one_times_out() {
    let mut fixture = Fixture::new();
    fixture.put("a", "1");
    fixture.put("a", "2");
    let run = |options: &ReadOptions| {
        block_on(read(&fixture.reader, &fixture.shared, requester(), options, get("a"), 0, at_once))
    };
    let past = |_| -> std::future::Ready<()> { panic!("an answer that is there needs no timer") };
    let reading = block_on(read(
        &fixture.reader,
        &fixture.shared,
        requester(),
        &waiting(1, Form::Json),
        get("a"),
        0,
        past,
    ));
    assert_eq!(reading.expect("a right query").index, 2);
    assert_eq!(run(&waiting(2, Form::Rows)).expect("a right query").index, 2);
    assert_eq!(
        run(&waiting(99, Form::Json)).expect("a right query").index,
        2,
        "the real index, though it is lower"
    );
}

#[test]
fn a_blocking_query_is_only_woken_by_its_own_data() {
    let mut fixture = Fixture::new();
    let service = |name: &str, port: u16| json!({"Node": "x", "Address": "1", "Service": {"Service": name, "Port": port}});
    for name in ["web", "webster", "api"] {
        fixture.register(service(name, 1)).expect("accepted");
    }
    fixture.put("k", "1");
    let index = fixture.index;
    let (reader, shared) = (fixture.reader.clone(), Arc::clone(&fixture.shared));
    let options = waiting(index, Form::Json);
    let mut of_web =
        pin!(read(&reader, &shared, requester(), &options, health("web", false), 0, never));
    let mut of_key = pin!(read(&reader, &shared, requester(), &options, get("k"), 0, never));
    let counter = Arc::new(Counter::default());
    let waker = Waker::from(Arc::clone(&counter));
    let mut context = Context::from_waker(&waker);
    assert!(
        of_web.as_mut().poll(&mut context).is_pending()
            && of_key.as_mut().poll(&mut context).is_pending()
    );
    fixture.register(service("webster", 2)).expect("accepted");
    fixture.register(service("api", 2)).expect("accepted");
    fixture.put("other", "1");
    assert_eq!(counter.0.load(Ordering::SeqCst), 0);
    fixture.register(service("web", 2)).expect("accepted");
    assert_eq!(counter.0.load(Ordering::SeqCst), 1);
    let Poll::Ready(Ok(reading)) = of_web.as_mut().poll(&mut context) else {
        panic!("the service has changed")
    };
    assert_eq!(reading.index, fixture.index);
    assert!(text(&reading).contains(r#""Port":2"#));
    assert!(of_key.as_mut().poll(&mut context).is_pending());
    fixture.put("k", "2");
    let Poll::Ready(Ok(reading)) = of_key.as_mut().poll(&mut context) else {
        panic!("the key has changed")
    };
    assert_eq!(reading.index, fixture.index);
}

#[test]
fn adding_or_removing_a_service_wakes_queries_for_its_name() {
    let mut fixture = Fixture::new();
    fixture
        .register(json!({"Node": "x", "Address": "1", "Service": {"Service": "other"}}))
        .expect("accepted");
    let (reader, shared) = (fixture.reader.clone(), Arc::clone(&fixture.shared));
    let mut known = 1;
    let steps = [
        json!({"Node": "x", "Address": "1", "Service": {"ID": "s", "Service": "web"}}),
        json!({"Node": "x", "Address": "1", "Service": {"ID": "s", "Service": "renamed"}}),
        json!({"Node": "x", "Address": "1", "Service": {"ID": "s", "Service": "web"}}),
    ];
    for (step, expected) in steps.into_iter().zip([1, 0, 1]) {
        let options = waiting(known, Form::Json);
        let mut waits =
            pin!(read(&reader, &shared, requester(), &options, health("web", false), 0, never));
        assert!(waits.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        fixture.register(step).expect("accepted");
        let Poll::Ready(Ok(reading)) = waits.poll(&mut Context::from_waker(Waker::noop())) else {
            panic!("the service has changed")
        };
        assert_eq!(text(&reading).matches("\"Service\":{").count(), expected);
        assert!(reading.index > known);
        known = reading.index;
    }
}

#[test]
fn a_lagging_server_reports_the_deletion_of_a_key_that_the_caller_saw() {
    let mut fixture = Fixture::new();
    fixture.put("other", "1");
    let (reader, shared) = (fixture.reader.clone(), Arc::clone(&fixture.shared));
    // The caller has read the next write from another server.
    let options = waiting(fixture.index + 1, Form::Json);
    let mut waits = pin!(read(&reader, &shared, requester(), &options, get("k"), 0, never));
    let mut context = Context::from_waker(Waker::noop());
    assert!(waits.as_mut().poll(&mut context).is_pending());
    fixture.put("k", "1");
    let delete = crate::common::kv(model::KvVerb::Delete, "k", model::Blob::default(), 0);
    fixture.write(&delete).expect("accepted");
    let Poll::Ready(Ok(reading)) = waits.poll(&mut context) else { panic!("the key is deleted") };
    assert_eq!(reading.index, fixture.index);
}

#[test]
fn equal_queries_share_a_result_until_the_data_changes() {
    let mut fixture = Fixture::new();
    fixture.put("p/a", "1");
    let encoded = |fixture: &Fixture| match fixture
        .read(&waiting(0, Form::Json), list("p/"))
        .expect("right")
        .body
    {
        Body::Json { json, .. } => json,
        Body::Rows(_) => panic!("JSON was asked for"),
    };
    let first = encoded(&fixture);
    let bytes = fixture.shared.bytes();
    assert!(bytes > first.len(), "the key counts too");
    fixture.put("q/a", "1");
    assert_eq!(encoded(&fixture).as_ptr(), first.as_ptr(), "nothing under the prefix has changed");
    fixture.put("p/a", "2");
    assert_ne!(encoded(&fixture), first);
    assert_eq!(fixture.shared.bytes(), bytes);
    fixture.shared.shrink();
    assert_eq!(fixture.shared.bytes(), 0);
}

#[test]
fn cached_rows_keep_no_replaced_data_and_count_their_lists() {
    let mut fixture = Fixture::new();
    let mut versions = Vec::new();
    for number in 0..10 {
        let tag = format!("v{number}");
        let checks = Vec::from_iter((0..1000).map(|id| json!({"Name": format!("c{id}")})));
        let service = json!({"Service": "web", "Tags": [tag]});
        fixture
            .register(json!({"Node": "n", "Address": "a", "Service": service, "Checks": checks}))
            .unwrap();
        versions.push(Arc::downgrade(&fixture.reader.load().instance("n", "web").unwrap().service));
        let (service, tags, near, meta) = ("web".into(), vec![tag], "".into(), Default::default());
        let query = Query::ServiceHealth { service, tags, passing: false, near, meta };
        fixture.read(&waiting(0, Form::Rows), query).unwrap();
        assert!(fixture.shared.bytes() > 8000, "the list of checks belongs to the row");
    }
    let alive = || versions.iter().filter(|it| it.strong_count() > 0).count();
    assert_eq!(alive(), 1);
    fixture.register(json!({"Node": "n", "Address": "a", "Service": {"Service": "web"}})).unwrap();
    fixture.shared.drop_outdated_rows(fixture.index);
    assert_eq!(alive(), 0);
}

#[test]
fn the_number_of_cached_results_is_limited() {
    let mut fixture = Fixture::new();
    fixture.put("k", "1");
    fixture.json(list("none/00000"));
    let entry_bytes = fixture.shared.bytes();
    for number in 0..20_000 {
        fixture.json(list(&format!("none/{number:05}")));
    }
    assert!(fixture.shared.bytes() <= entry_bytes * server::limits::CACHED_RESULTS_MAX);
}

#[test]
fn the_size_of_cached_results_is_limited() {
    let mut fixture = Fixture::new();
    let value = "x".repeat(3 << 20);
    for number in 0..20 {
        fixture.put(&format!("big/{number}/"), &value);
        fixture.json(list(&format!("big/{number}/")));
        assert!(
            fixture.shared.bytes() > 0
                && fixture.shared.bytes() <= server::limits::SHARED_BYTES_MAX
        );
    }
}

#[test]
fn the_future_of_a_read_can_move_between_threads() {
    fn assert_send<T: Send>(_: &T) {}
    let fixture = Fixture::new();
    let options = waiting(1, Form::Json);
    assert_send(&read(
        &fixture.reader,
        &fixture.shared,
        requester(),
        &options,
        get("a"),
        0,
        at_once,
    ));
}

/// Readers only follow their data with blocking queries, and the writer stops after writing a
/// marker. If a wake-up were lost, a reader would never see the marker.
#[test]
fn no_wake_up_is_lost_between_threads() {
    for seed in 0..6 {
        let mut fixture = Fixture::new();
        let (done, all_done) = mpsc::channel();
        let queries = [
            get("p/last"),
            get("p/last/x"),
            list("p/"),
            list(""),
            list("p/last/"),
            health("web", false),
        ];
        let readers = queries.clone().into_iter().chain(queries).enumerate();
        for (number, query) in readers {
            let (reader, shared, done) =
                (fixture.reader.clone(), Arc::clone(&fixture.shared), done.clone());
            let form = if number % 3 == 0 { Form::Rows } else { Form::Json };
            std::thread::spawn(move || done.send(follow(&reader, &shared, &query, form)));
        }
        let mut random = StdRng::seed_from_u64(seed);
        for step in 0..600 {
            let key = format!("p/{}", random.random_range(0..20));
            match random.random_range(0..4) {
                0 => drop(fixture.put(&key, &step.to_string())),
                1 => drop(fixture.put("p/last", "x")),
                2 => {
                    let delete =
                        crate::common::kv(model::KvVerb::Delete, &key, model::Blob::default(), 0);
                    fixture.write(&delete).expect("accepted");
                }
                _ => {
                    let service = json!({"Node": "x", "Address": "1", "Service": {"Service": "web", "Port": step}});
                    fixture.register(service).expect("accepted");
                }
            }
        }
        fixture.put("p/last", "marker");
        fixture.put("p/last/x", "marker");
        let marker =
            json!({"Node": "x", "Address": "1", "Service": {"Service": "web", "Tags": ["marker"]}});
        fixture.register(marker).expect("accepted");
        for _ in 0..12 {
            all_done.recv_timeout(Duration::from_secs(60)).expect("every reader sees the marker");
        }
    }
}

fn follow(reader: &state::Reader, shared: &server::ResultCache, query: &Query, form: Form) -> u64 {
    let mut index = 0;
    loop {
        let reading = block_on(read(
            reader,
            shared,
            requester(),
            &waiting(index, form),
            query.clone(),
            0,
            never,
        ))
        .expect("a right query");
        assert!(index == 0 || reading.index > index, "woken without news");
        let text = text(&reading);
        // The text "marker", either as a base64-encoded value or as a tag.
        if ["bWFya2Vy", "marker"].iter().any(|marker| text.contains(marker)) {
            return reading.index;
        }
        index = reading.index;
    }
}

#[test]
fn the_deletion_of_a_node_ends_the_wait() {
    let mut fixture = Fixture::new();
    fixture.register(json!({"Node": "x", "Address": "1"})).expect("accepted");
    let (reader, shared) = (fixture.reader.clone(), Arc::clone(&fixture.shared));
    let (options, query) =
        (waiting(fixture.index, Form::Json), Query::NodeServices { node: "x".into() });
    let mut of_node = pin!(read(&reader, &shared, requester(), &options, query, 0, never));
    let mut context = Context::from_waker(Waker::noop());
    assert!(of_node.as_mut().poll(&mut context).is_pending());
    let node = model::Deregistration { node: "x".into(), ..Default::default() };
    fixture.write(&server::request::Write::Deregister(node)).expect("accepted");
    assert!(of_node.as_mut().poll(&mut context).is_ready());
}
