//! Access to a real agent over HTTP and DNS.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use tokio::net::UdpSocket;
use tokio::time::timeout;

use super::interface::{Agent, Reply, SESSION_TTL, Watch, lock_key};
use crate::http::Api;
use crate::layout::{Service, WATCHED_KEY};

/// Timeout of a DNS query.
const DNS_TIMEOUT: Duration = Duration::from_secs(10);

/// Client of an agent's process.
pub struct RealAgent(pub Api);

impl Agent for RealAgent {
    fn register(&self, registration: Value) -> Reply<'_, ()> {
        Box::pin(
            async move { self.0.put("/v1/agent/service/register", &registration).await.map(drop) },
        )
    }

    fn resolve(&self, service: Service, _: Option<&'static str>) -> Reply<'_, bool> {
        const TYPE_A: u16 = 1;
        const NO_ERROR: u8 = 0;
        const NO_SUCH_NAME: u8 = 3;
        Box::pin(async move {
            let socket = UdpSocket::bind((self.0.ip, 0)).await?;
            let question = load::question(&format!("{}.service.consul", service.name()), TYPE_A);
            socket.send_to(&question, (self.0.ip, 8600)).await?;
            let mut header = [0; 12];
            timeout(DNS_TIMEOUT, socket.recv(&mut header)).await??;
            ensure!(matches!(header[3] & 15, NO_ERROR | NO_SUCH_NAME), "the DNS server failed");
            Ok(usize::from(u16::from_be_bytes([header[6], header[7]])) == service.size)
        })
    }

    fn watch(&self, watch: Watch, index: u64) -> Reply<'_, (u64, Vec<u8>)> {
        let path = match watch {
            Watch::Health(service) => {
                format!("/v1/health/service/{}?passing&stale&index={index}", service.name())
            }
            Watch::Lock(agent) => format!("/v1/kv/{}?consistent&index={index}", lock_key(agent)),
            Watch::Key => format!("/v1/kv/{WATCHED_KEY}?index={index}"),
        };
        Box::pin(async move { self.0.send("GET", &path, b"").await.map(|it| (it.index, it.body)) })
    }

    fn create_session(&self) -> Reply<'_, String> {
        Box::pin(async move {
            let session = json!({"TTL": format!("{SESSION_TTL}s")});
            let created = self.0.put("/v1/session/create", &session).await?;
            Ok(created["ID"].as_str().context("the session has no ID")?.to_owned())
        })
    }

    fn acquire<'a>(&'a self, key: &'a str, session: &'a str) -> Reply<'a, bool> {
        let path = format!("/v1/kv/{key}?acquire={session}");
        Box::pin(async move { Ok(self.0.put(&path, &Value::Null).await?.as_bool() == Some(true)) })
    }

    fn renew<'a>(&'a self, session: &'a str) -> Reply<'a, bool> {
        let path = format!("/v1/session/renew/{session}");
        Box::pin(async move { Ok(self.0.send("PUT", &path, b"").await?.status == 200) })
    }
}
