//! Invalid data on the gossip port of a running pool. It must be ignored or close the stream, must
//! not cause a busy loop, and other nodes must still be able to join immediately.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use serf::{Admission, Pool, PoolConfig, Timing};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

/// Time after which a step counts as hanging.
const TIMEOUT: Duration = Duration::from_secs(60);

async fn pool(name: &str) -> Pool {
    let bind: SocketAddr = "127.0.0.1:0".parse().unwrap();
    let config = PoolConfig {
        name: name.to_owned(),
        bind,
        advertise: bind,
        tags: BTreeMap::new(),
        // No stream times out during the test, so a join cannot succeed by waiting for that.
        timing: Timing { stream_timeout: Duration::from_secs(3600), ..Timing::local() },
        seed: 3,
        snapshot: None,
        rejoins_after_leave: false,
        admission: Admission::Any,
        networks: Vec::new(),
        encryption: None,
    };
    Pool::start(config).await.unwrap()
}

/// Returns the CPU time of this thread, which runs all tasks of the test. Other tests run in the
/// same process.
fn cpu() -> Duration {
    let usage = getrusage(UsageWho::RUSAGE_THREAD).unwrap();
    let both = usage.user_time() + usage.system_time();
    Duration::from_micros(u64::try_from(both.num_microseconds()).unwrap())
}

/// Checks that a join does not wait for the streams that are held open.
async fn valid_join_succeeds(target: &Pool, name: &str) {
    let valid = pool(name).await;
    let (contacted, errors) =
        timeout(TIMEOUT, valid.join(&[target.local().addr])).await.expect("the join hangs");
    assert_eq!(contacted, 1, "{errors:?}");
    assert!(target.members().iter().any(|m| *m.name == *name));
    valid.shutdown().await;
}

#[tokio::test]
async fn garbage_does_not_stop_the_pool() {
    let target = pool("target").await;
    let addr = target.local().addr;

    // Send each possible first byte on its own stream and keep them open. This exceeds the limit of
    // concurrent streams.
    let mut open = Vec::new();
    for byte in 0..=255u8 {
        let mut stream = TcpStream::connect(addr).await.unwrap();
        stream.write_all(&[byte]).await.unwrap();
        open.push(stream);
    }
    for _ in 0..400 {
        open.push(TcpStream::connect(addr).await.unwrap());
    }
    valid_join_succeeds(&target, "first").await;

    // Send prefixes of a push/pull with a large declared size, keep the streams open, and send
    // various datagrams.
    let promise = [
        &[6, 0x83, 0xa5][..],
        b"Nodes",
        &[0xcd, 0x40, 0x00],
        &[0xac],
        b"UserStateLen",
        &[0xce, 0x01, 0x00, 0x00, 0x00, 0xa4],
        b"Join",
        &[0xc3],
        &[0x87; 32],
    ]
    .concat();
    for len in 1..promise.len().min(64) {
        let mut stream = TcpStream::connect(addr).await.unwrap();
        stream.write_all(&promise[..len]).await.unwrap();
        open.push(stream);
    }
    let udp = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    for byte in 0..=255u8 {
        udp.send_to(&[byte], addr).await.unwrap();
        udp.send_to(&[byte, 1, 0, 0], addr).await.unwrap();
        udp.send_to(&[byte; 1400], addr).await.unwrap();
    }
    valid_join_succeeds(&target, "second").await;

    // The pool must be idle while all these streams are open.
    let before = cpu();
    let mut last = open.pop().unwrap();
    let held = timeout(Duration::from_secs(2), last.read(&mut [0; 1])).await;
    assert!(held.is_err(), "an unfinished stream is held for its time: {held:?}");
    let spent = cpu() - before;
    assert!(spent < Duration::from_millis(200), "2 s of waiting cost {spent:?} of CPU");

    // An invalid first byte closes the stream without a response.
    let mut wrong = TcpStream::connect(addr).await.unwrap();
    wrong.write_all(&[99]).await.unwrap();
    let mut response = Vec::new();
    let ended = timeout(TIMEOUT, wrong.read_to_end(&mut response)).await;
    assert!(ended.is_ok() && response.is_empty(), "{ended:?} {response:?}");
    target.shutdown().await;
}

#[tokio::test]
async fn a_stream_stays_open_as_long_as_it_makes_progress() {
    let target = pool("target").await;
    let connect = async || TcpStream::connect(target.local().addr).await.unwrap();
    let (mut silent, mut slow) = (connect().await, connect().await);
    // A push/pull with a state of 16 MiB.
    slow.write_all(b"\x06\x83\xa5Nodes\x00\xacUserStateLen\xce\x01\0\0\0\xa4Join\xc3")
        .await
        .unwrap();
    let mut ticks = tokio::time::interval(Duration::from_millis(100));
    for _ in 0..130 {
        ticks.tick().await;
        slow.write_all(&[0; 10_000]).await.expect("an open stream");
    }
    assert_eq!(timeout(TIMEOUT, silent.read(&mut [0])).await.unwrap().unwrap(), 0);
    target.shutdown().await;
}
