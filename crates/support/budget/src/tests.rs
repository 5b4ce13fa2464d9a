//! Tests of the policy of the admission controller.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Waker};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::limits::{CAPPED_PART, MEMORY_WAIT, RESERVE_PART, RESPONSE_STALL};
use crate::*;

const ITEM: usize = 16 << 10;
/// Limit of the controller, in items.
const LIMIT: usize = 1600;

fn controller() -> AdmissionController {
    let (agent, limit_bytes) = ("n1".to_owned(), Some(LIMIT * ITEM));
    AdmissionController::new(AdmissionSettings {
        agent,
        limit_bytes,
        ..AdmissionSettings::default()
    })
}

/// Returns the flow of a token at an address; an empty token is unverified.
fn flow(token: &str, address: u32) -> Flow {
    let principal =
        if token.is_empty() { Principal::Unverified } else { Principal::Token(token.into()) };
    Flow { principal, source: Source::direct(Some(address.to_be_bytes().into())) }
}

fn through(agent: u8, mut flow: Flow) -> Flow {
    flow.source.agent = Some([10, 0, 0, agent].into());
    flow
}

/// Reserves items until one is refused.
fn fill(all: &AdmissionController, class: Class, flow: impl Fn(u32) -> Flow) -> Vec<Reservation> {
    (0..).map_while(|number| all.account(flow(number)).try_reserve(class, ITEM).ok()).collect()
}

fn admits(all: &AdmissionController, flow: Flow, class: Class) -> bool {
    all.account(flow).try_reserve(class, ITEM).is_ok()
}

fn is_ready(future: impl Future) -> bool {
    pin!(future).poll(&mut Context::from_waker(Waker::noop())).is_ready()
}

/// Drops the reservations that were shed, and returns their number.
fn drop_shed(held: &mut Vec<Reservation>) -> usize {
    held.extract_if(.., |it| is_ready(it.shed())).count()
}

fn used(all: &AdmissionController) -> usize {
    all.usage().by_class.iter().sum()
}

#[test]
fn any_caller_can_use_the_free_memory() {
    let all = controller();
    for (token, expected) in [("a", LIMIT * 3 / 4), ("", LIMIT / 2)] {
        let watches = fill(&all, Class::Watch, |_| flow(token, 1));
        assert_eq!(watches.len(), expected);
        assert!(admits(&all, flow(token, 1), Class::Request), "watches leave memory for writes");
    }
    assert_eq!(used(&all), 0);
}

#[test]
fn a_light_flow_takes_memory_from_the_heaviest() {
    for (heavy, light) in [
        (flow("a", 1), flow("b", 1)),
        (flow("a", 1), flow("a", 2)),
        (flow("", 1), flow("", 2)),
        (through(1, flow("a", 1)), through(1, flow("a", 2))),
    ] {
        let all = controller();
        let (mut flood, mut own) = (fill(&all, Class::Watch, |_| heavy.clone()), Vec::new());
        for _ in 0..LIMIT / 8 {
            own.push(all.account(light.clone()).try_reserve(Class::Watch, ITEM).unwrap());
            assert_eq!(drop_shed(&mut flood), 1);
            assert!(!admits(&all, heavy.clone(), Class::Watch));
        }
        assert_eq!(drop_shed(&mut own), 0);
    }
}

#[test]
fn more_addresses_do_not_lock_out_other_tokens() {
    let all = controller();
    let mut others = vec![all.account(flow("b", 1)).try_reserve(Class::Watch, 9 * ITEM).unwrap()];
    let _flood = fill(&all, Class::Request, |number| flow("a", number));
    assert_eq!(fill(&all, Class::Request, |_| flow("c", 1)).len(), LIMIT / 8);
    assert_eq!(drop_shed(&mut others), 0);
}

#[test]
fn claimed_addresses_only_divide_the_share_of_their_agent() {
    let all = controller();
    let honest = all.account(through(1, flow("a", 1)));
    let mut own = vec![honest.try_reserve(Class::Watch, 100 * ITEM).unwrap()];
    let mut flood = fill(&all, Class::Watch, |number| through(2, flow("a", number)));
    own.push(honest.try_reserve(Class::Watch, ITEM).unwrap());
    assert_eq!((drop_shed(&mut own), drop_shed(&mut flood)), (0, 1));
}

#[test]
fn background_work_is_shed_first_and_unverified_callers_next() {
    let all = controller();
    let mut background = fill(&all, Class::Background, |_| flow("a", 1));
    assert_eq!(background.len(), LIMIT / 2);
    let watch = |token| all.account(flow(token, 1)).try_reserve(Class::Watch, ITEM).unwrap();
    let (mut unverified, mut own) = (Vec::from_iter((0..LIMIT / 4).map(|_| watch(""))), Vec::new());
    while !background.is_empty() {
        own.push(watch("a"));
        assert_eq!(drop_shed(&mut background), 1);
    }
    assert_eq!(drop_shed(&mut unverified), 0);
    own.push(watch("a"));
    assert_eq!((drop_shed(&mut unverified), drop_shed(&mut own)), (1, 0));
}

#[test]
fn unverified_callers_are_capped_and_shed_no_token() {
    let all = controller();
    assert!(fill(&all, Class::Request, |number| flow("", number)).len() <= LIMIT / CAPPED_PART);
    let mut watches = fill(&all, Class::Watch, |_| flow("a", 1));
    let _flood = fill(&all, Class::Watch, |number| flow("", number));
    assert_eq!(drop_shed(&mut watches), 0);
}

#[test]
fn system_requests_and_connections_pass_when_all_memory_is_used() {
    let all = controller();
    let _flood = fill(&all, Class::Request, |number| flow(&number.to_string(), 1));
    assert_eq!(used(&all), LIMIT * ITEM);
    let renewals = fill(&all, Class::System, |_| flow("0", 1));
    assert!((1..LIMIT / RESERVE_PART).contains(&renewals.len()));
    assert!(admits(&all, flow("0", 2), Class::System) && admits(&all, flow("1", 1), Class::System));
    assert!(admits(&all, flow("", 1), Class::Connection));
}

#[test]
fn a_new_connection_replaces_one_without_a_token() {
    let all = controller();
    let connect =
        |address| all.account(flow("", address)).try_reserve(Class::Connection, ITEM).unwrap();
    let (mut known, mut flood) = (vec![connect(0)], Vec::new());
    assert!(known[0].reassign(&flow("a", 0), Class::Connection));
    for address in 0..2 * LIMIT as u32 {
        flood.push(connect(address % 50));
        if address % 20 == 0 {
            drop_shed(&mut flood);
        }
    }
    assert!(used(&all) <= LIMIT * ITEM * 10 / 16);
    assert_eq!(drop_shed(&mut known), 0);
}

#[test]
fn large_responses_and_writes_are_served_beside_equal_callers() {
    let all = controller();
    let _watches = fill(&all, Class::Watch, |number| flow("a", number % 30));
    for (address, class) in [(1, Class::Request), (99, Class::Response)] {
        assert!(all.account(flow("a", address)).try_reserve(class, LIMIT / 7 * ITEM).is_ok());
    }
}

#[test]
fn a_flood_of_lock_watches_takes_no_lock_from_others() {
    let all = controller();
    let watch = |address| all.account(flow("a", address)).try_reserve(Class::LockWatch, ITEM);
    let (mut own, mut flood) = (vec![watch(0).unwrap(), watch(99).unwrap()], Vec::new());
    for number in 0..2 * LIMIT as u32 {
        flood.extend(watch(number % 30));
        if number % 20 == 0 {
            drop_shed(&mut flood);
        }
    }
    assert!(watch(99).is_ok() && admits(&all, flow("a", 0), Class::System));
    assert_eq!(drop_shed(&mut own), 0);
}

#[test]
fn the_heaviest_caller_keeps_many_locks_while_plain_watches_fill_the_memory() {
    for token in ["a", "b"] {
        let all = controller();
        let watch = |_| all.account(flow("a", 0)).try_reserve(Class::LockWatch, ITEM).unwrap();
        let mut locks = Vec::from_iter((0..LIMIT / 8).map(watch));
        let _flood = fill(&all, Class::Watch, |number| flow(token, 1 + number / 10));
        assert!(admits(&all, flow("a", 0), Class::System));
        assert_eq!(drop_shed(&mut locks), 0);
    }
}

#[test]
fn a_light_source_does_not_pay_for_uploads_with_its_token() {
    let all = controller();
    let mut own = vec![all.account(flow("a", 2)).try_reserve(Class::Watch, ITEM).unwrap()];
    let _flood = fill(&all, Class::Request, |_| flow("a", 1));
    assert!(admits(&all, flow("b", 1), Class::Watch));
    assert_eq!(drop_shed(&mut own), 0);
}

#[test]
fn a_full_process_lowers_the_limit_until_it_recovers() {
    let all = controller();
    all.observe_memory(limits::MEMORY_BYTES_DEFAULT);
    assert_eq!(all.usage().limit, LIMIT * ITEM / 8);
    all.observe_memory(0);
    assert_eq!(all.usage().limit, LIMIT * ITEM);
}

#[tokio::test(start_paused = true)]
async fn a_notable_reservation_ends_the_wait_for_a_busy_agent() {
    let all = AdmissionController::for_tests();
    let is_busy =
        || async { tokio::time::timeout(limits::MEMORY_WAIT, all.until_busy()).await.is_ok() };
    let reserve = |bytes| all.account(flow("a", 1)).try_reserve(Class::Request, bytes).unwrap();
    let _quiet =
        reserve(usize::try_from(limits::MEMORY_BYTES_DEFAULT / limits::BUSY_PART).unwrap());
    assert!(!is_busy().await);
    let (is_woken, more) = tokio::join!(biased; is_busy(), async { reserve(1) });
    assert!(is_woken && is_busy().await);
    drop(more);
    assert!(!is_busy().await);
}

#[test]
fn caches_shrink_before_the_measured_memory_lowers_the_limit() {
    let all = controller();
    assert!(!all.should_shrink_caches());
    all.observe_memory(limits::MEMORY_BYTES_DEFAULT / 5 * 4);
    assert!(all.should_shrink_caches());
    assert_eq!(all.usage().limit, LIMIT * ITEM);
}

#[tokio::test(start_paused = true)]
async fn the_log_counts_all_refusals_of_a_short_burst() {
    let all = controller();
    (0..50).for_each(|_| all.report(&flow("a", 1), "watch", "memory"));
    assert_eq!(all.flush_warning(), 0);
    for expected in [49, 0] {
        sleep(limits::WARNING_INTERVAL).await;
        assert_eq!(all.flush_warning(), expected);
    }
}

#[test]
fn the_state_reduces_the_default_limit_by_at_most_half() {
    let all = AdmissionController::for_tests();
    let whole = all.usage().limit;
    all.count_state(|| usize::MAX);
    assert_eq!(all.usage().limit, whole - whole / 2);
}

#[tokio::test(start_paused = true)]
async fn a_request_waits_before_it_is_refused() {
    let all = controller();
    let (flood, account) =
        (fill(&all, Class::Request, |_| flow("a", 1)), all.account(flow("a", 1)));
    let started = Instant::now();
    let text = account.reserve(Class::Request, ITEM).await.err().unwrap().to_string();
    assert!(started.elapsed() >= MEMORY_WAIT);
    for part in ["\"n1\"", "25 MiB", "limits.request_memory_max_bytes"] {
        assert!(text.contains(part), "{text}");
    }
    let end_flood = async {
        sleep(MEMORY_WAIT / 2).await;
        drop(flood);
    };
    assert!(tokio::join!(account.reserve(Class::Request, ITEM), end_flood).0.is_ok());
}

#[tokio::test(start_paused = true)]
async fn shared_responses_count_once_and_stalled_ones_are_revoked() {
    let all = controller();
    let (account, bytes) = (all.account(flow("a", 1)), Bytes::from(vec![0; LIMIT / 3 * ITEM]));
    let [Ok(Unsent::Revocable(mut first)), Ok(_second)] =
        [(); 2].map(|()| account.hold_response(bytes.clone()))
    else {
        panic!("the responses are refused or pinned")
    };
    assert_eq!(used(&all), bytes.len());
    sleep(RESPONSE_STALL).await;
    first.next_chunk().unwrap();
    assert!(account.try_reserve(Class::Request, bytes.len()).is_err(), "its client reads");
    sleep(RESPONSE_STALL).await;
    assert!(account.try_reserve(Class::Request, bytes.len()).is_ok());
    assert!(first.next_chunk().is_err());
}

#[tokio::test(start_paused = true)]
async fn a_queue_alternates_between_tokens_and_then_between_addresses() {
    let (queue, order) = (Arc::new(FairQueue::new(1)), Arc::new(Mutex::new(Vec::new())));
    let held = queue.try_acquire(1);
    for caller in [("a", 1), ("a", 1), ("a", 2), ("a", 3), ("b", 1), ("b", 1)] {
        let (queue, order) = (Arc::clone(&queue), Arc::clone(&order));
        tokio::spawn(async move {
            let _permit = queue.acquire(&flow(caller.0, caller.1), 1).await;
            order.lock().push(caller);
        });
    }
    sleep(MEMORY_WAIT).await;
    drop(held);
    sleep(MEMORY_WAIT).await;
    assert_eq!(*order.lock(), [("a", 1), ("b", 1), ("a", 2), ("b", 1), ("a", 3), ("a", 1)]);
}

#[tokio::test(start_paused = true)]
async fn a_timeout_leaves_the_queue() {
    let all = controller();
    let (account, queue) = (all.account(flow("a", 1)), all.queue(Queue::ProxyConfig));
    let held = account.acquire(Queue::ProxyConfig, 1).await;
    assert!(account.enqueue(Queue::ProxyConfig, 1).await.is_err());
    assert!(queue.is_in_use() && !queue.has_waiters());
    drop(held);
    assert!(!queue.is_in_use());
}

#[test]
fn a_large_server_admits_100_000_agents_and_counts_their_memory() {
    let settings = AdmissionSettings { memory_bytes: 16 << 30, ..AdmissionSettings::default() };
    let all = AdmissionController::new(settings);
    all.count_state(|| 0);
    assert_eq!(all.agent_connections_max(), 131_072);
    let before = all.usage().limit;
    let connections = Vec::from_iter((0..100_000).map(|_| all.count_agent_connection()));
    assert_eq!(before - all.usage().limit, 100_000 * limits::AGENT_CONNECTION_BYTES);
    drop(connections);
    assert_eq!(all.usage().limit, before);
}

#[test]
fn agents_that_share_a_token_renew_their_sessions_when_their_watches_fill_the_memory() {
    const AGENTS: u32 = 20_000;
    let limit_bytes = Some(AGENTS as usize * ITEM);
    let all =
        AdmissionController::new(AdmissionSettings { limit_bytes, ..AdmissionSettings::default() });
    let _watches = fill(&all, Class::Watch, |number| flow("agents", number));
    assert!(all.is_under_pressure());
    assert!((0..AGENTS).all(|number| admits(&all, flow("agents", number), Class::System)));
}
