//! Requests to the HTTP API of a real agent.

use std::net::IpAddr;

use anyhow::{Result, ensure};
use load::{Connection, HttpResponse};
use serde_json::Value;
use tokio::net::TcpStream;

/// HTTP API of one agent, with a token.
#[derive(Clone)]
pub struct Api {
    /// Address of the agent.
    pub ip: IpAddr,
    headers: String,
}

impl Api {
    /// Creates a client, which opens a connection for each request.
    pub fn new(ip: IpAddr, token: &str) -> Self {
        Self { ip, headers: format!("X-Consul-Token: {token}\r\n") }
    }

    /// Sends a request. Fails unless the status is 200 or 404.
    pub async fn send(&self, method: &str, path: &str, body: &[u8]) -> Result<HttpResponse> {
        let stream = TcpStream::connect((self.ip, 8500)).await?;
        let response = Connection::over(stream, &self.headers).request(method, path, body).await?;
        ensure!(
            matches!(response.status, 200 | 404),
            "{}",
            String::from_utf8_lossy(&response.body)
        );
        Ok(response)
    }

    /// Reads a JSON document.
    pub async fn get(&self, path: &str) -> Result<Value> {
        Ok(serde_json::from_slice(&self.send("GET", path, b"").await?.body)?)
    }

    /// Writes a JSON document, and returns the response; null if it is not JSON.
    pub async fn put(&self, path: &str, body: &Value) -> Result<Value> {
        let response = self.send("PUT", path, body.to_string().as_bytes()).await?;
        Ok(serde_json::from_slice(&response.body).unwrap_or_default())
    }
}
