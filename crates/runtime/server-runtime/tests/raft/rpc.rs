//! Tests of clients behind a router, and of malicious peers.

use std::sync::Arc;
use std::time::Duration;

use backend::Backend;
use model::MemberStatus;
use rpc::directory::Directory;
use rpc::frame::{
    ConnectionKind, HANDSHAKE_REQUEST_BYTES, HANDSHAKE_RESPONSE_BYTES, HandshakeRequest,
    HandshakeResponse,
};
use rpc::pool::ConnectionPool;
use rpc::router::Router;
use server::request::{Consistency, ReadOptions};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use uuid::Uuid;

use crate::harness::{Options, TIMEOUT, TestServer, get, get_with, put};

pub async fn one_server() -> TestServer {
    let server = TestServer::start(Uuid::new_v4(), &Options::default()).await;
    server.raft.bootstrap(&[server.as_new()]).await.unwrap();
    server.until_leader_known().await;
    server
}

fn client() -> (Backend, Directory) {
    let pool = ConnectionPool::for_tests();
    let directory = Directory::new(pool.clone(), None);
    (Backend::new(Arc::new(Router::new("dc1", pool, directory.clone()))), directory)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_without_servers_returns_an_error() {
    let (backend, _) = client();
    assert_eq!(put(&backend, "a", "1").await.unwrap_err().message, "No known Consul servers");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_switches_from_failed_servers() {
    let server = one_server().await;
    let (backend, directory) = client();
    // A socket that does not listen refuses connections and keeps its port from other tests.
    let gone = tokio::net::TcpSocket::new_v4().unwrap();
    gone.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let mut dead = server.as_known();
    dead.id = Uuid::new_v4().to_string().into();
    dead.address = gone.local_addr().unwrap();
    directory.update_from_gossip(vec![dead, server.as_known()]);
    for number in 0..10 {
        put(&backend, &format!("k/{number}"), "v").await.unwrap();
        let value = get(&backend, &format!("k/{number}"), Consistency::Default).await.unwrap();
        assert_eq!(value.as_deref(), Some("v"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_follows_a_server_to_its_new_address() {
    let server = one_server().await;
    let (backend, directory) = client();
    directory.update_from_gossip(vec![server.as_known()]);
    put(&backend, "a", "1").await.unwrap();
    let mut moved = server.as_known();
    // Another server now has this address. The handshake names the expected server, so the new one
    // must reject it.
    let other = one_server().await;
    moved.address = other.address;
    directory.update_from_gossip(vec![moved.clone()]);
    let refused = timeout(Duration::from_secs(1), put(&backend, "b", "1")).await;
    assert!(refused.is_err() || refused.unwrap().is_err());
    moved.address = server.address;
    moved.status = MemberStatus::Failed;
    directory.update_from_gossip(vec![moved]);
    put(&backend, "b", "1").await.unwrap();
    assert_eq!(
        get(&server.backend, "b", Consistency::Default).await.unwrap().as_deref(),
        Some("1")
    );
    assert_eq!(get(&other.backend, "b", Consistency::Default).await.unwrap(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn thousands_of_waiting_queries_share_a_connection() {
    let server = one_server().await;
    let (backend, directory) = client();
    directory.update_from_gossip(vec![server.as_known()]);
    put(&backend, "a", "1").await.unwrap();
    let (index, _) = get_with(&backend, "a", ReadOptions::default()).await.unwrap();
    let options = ReadOptions { min_index: index, wait_ms: 15_000, ..ReadOptions::default() };
    let waiting: Vec<_> = (0..2000)
        .map(|_| {
            let (backend, options) = (backend.clone(), options.clone());
            tokio::spawn(async move { get_with(&backend, "a", options).await })
        })
        .collect();
    // Cancel half of the calls. The others must not be affected.
    for task in waiting.iter().step_by(2) {
        task.abort();
    }
    put(&backend, "a", "2").await.unwrap();
    for task in waiting.into_iter().skip(1).step_by(2) {
        let (_, value) = timeout(TIMEOUT, task).await.unwrap().unwrap().unwrap();
        assert_eq!(value.as_deref(), Some("2"));
    }
}

async fn closes(stream: &mut TcpStream) {
    let mut rest = Vec::new();
    let ended = timeout(TIMEOUT, stream.read_to_end(&mut rest)).await;
    assert!(ended.is_ok(), "the server keeps the connection open");
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_protocols_are_closed_immediately() {
    let server = one_server().await;
    for first in (0..=255u8).filter(|byte| *byte != 0xC0) {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        stream.write_all(&[first; 64]).await.unwrap();
        closes(&mut stream).await;
    }
    put(&server.backend, "alive", "1").await.unwrap();
}

/// Such an agent could ignore a protection, such as the match of a route.
#[tokio::test(flavor = "multi_thread")]
async fn an_agent_with_another_version_of_the_protocol_is_refused() {
    let server = one_server().await;
    for version in [rpc::frame::VERSION - 1, rpc::frame::VERSION + 1] {
        let connection_kind = ConnectionKind::Requests;
        let mut handshake =
            HandshakeRequest { connection_kind, server: None, is_from_server: false }.encode();
        handshake[1] = version;
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        stream.write_all(&handshake).await.unwrap();
        let mut response = [0; HANDSHAKE_RESPONSE_BYTES];
        stream.read_exact(&mut response).await.unwrap();
        assert_eq!(HandshakeResponse::decode(response), Ok(HandshakeResponse::WrongVersion));
        closes(&mut stream).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incomplete_greeting_times_out() {
    let server = one_server().await;
    let mut streams = Vec::new();
    for length in 0..HANDSHAKE_REQUEST_BYTES {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        let handshake = HandshakeRequest {
            connection_kind: ConnectionKind::Requests,
            server: None,
            is_from_server: false,
        }
        .encode();
        stream.write_all(&handshake[..length]).await.unwrap();
        streams.push(stream);
    }
    for stream in &mut streams {
        closes(stream).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_frames_close_the_connection_and_invalid_calls_get_an_error() {
    let server = one_server().await;
    for connection_kind in [
        ConnectionKind::Requests,
        ConnectionKind::Entries,
        ConnectionKind::Heartbeats,
        ConnectionKind::Snapshots,
    ] {
        let handshake =
            HandshakeRequest { connection_kind, server: Some(server.id), is_from_server: false }
                .encode();
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        stream.write_all(&handshake).await.unwrap();
        let mut insert_remote_token = [0; HANDSHAKE_RESPONSE_BYTES];
        stream.read_exact(&mut insert_remote_token).await.unwrap();
        assert_eq!(HandshakeResponse::decode(insert_remote_token), Ok(HandshakeResponse::Accepted));
        for method in 0..=40u8 {
            let payload = [0xC1u8, 0xFF, 0x00, method];
            let mut frame = Vec::new();
            frame.extend_from_slice(&(10 + payload.len() as u32).to_le_bytes());
            frame.extend_from_slice(&[0, method]);
            frame.extend_from_slice(&u64::from(method).to_le_bytes());
            frame.extend_from_slice(&payload);
            stream.write_all(&frame).await.unwrap();
            let length = timeout(TIMEOUT, stream.read_u32_le()).await.unwrap().unwrap();
            let mut response = vec![0; length as usize];
            stream.read_exact(&mut response).await.unwrap();
            assert_eq!(response[..2], [1, method], "a reply of the same method");
        }
        stream.write_all(&u32::MAX.to_le_bytes()).await.unwrap();
        closes(&mut stream).await;
    }
    put(&server.backend, "alive", "1").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn one_address_cannot_take_all_connections() {
    let server = one_server().await;
    let mut streams = Vec::new();
    let mut refused = 0;
    for _ in 0..rpc::limits::CONNECTIONS_PER_ADDRESS_MAX + 10 {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        stream
            .write_all(
                &HandshakeRequest {
                    connection_kind: ConnectionKind::Requests,
                    server: None,
                    is_from_server: false,
                }
                .encode(),
            )
            .await
            .unwrap();
        let mut insert_remote_token = [0; HANDSHAKE_RESPONSE_BYTES];
        stream.read_exact(&mut insert_remote_token).await.unwrap();
        match HandshakeResponse::decode(insert_remote_token) {
            Ok(HandshakeResponse::Accepted) => streams.push(stream),
            Ok(HandshakeResponse::Full) => refused += 1,
            other => panic!("unexpected response to the greeting {other:?}"),
        }
    }
    assert_eq!(refused, 10);
}
