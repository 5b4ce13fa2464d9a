//! gRPC client for etcd with the two measured requests: `Put` and a linearizable `Range`.
//!
//! The messages have at most two fields and are defined here. An etcd client library would add a code
//! generator and as many dependencies as the rest of this crate. Clients share connections, as in
//! etcd's own benchmark.

use std::net::SocketAddr;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use h2::client::SendRequest;
use tokio::net::TcpStream;

use crate::Client;

/// Connection shared by several clients.
#[derive(Clone)]
pub struct Channel {
    sender: SendRequest<Bytes>,
    authority: String,
}

impl Channel {
    /// Opens a connection.
    ///
    /// # Errors
    /// If there is no HTTP/2 server at the address.
    pub async fn open(address: SocketAddr) -> Result<Self> {
        let stream =
            TcpStream::connect(address).await.with_context(|| format!("connect to {address}"))?;
        stream.set_nodelay(true)?;
        let (sender, connection) = h2::client::handshake(stream).await?;
        // The task ends with the last sender; each request reports connection errors itself.
        tokio::spawn(async move { drop(connection.await) });
        Ok(Self { sender, authority: address.to_string() })
    }
}

/// Request to etcd.
#[derive(Clone, Debug)]
pub enum EtcdCall {
    /// Write a value.
    Put {
        /// Key.
        key: String,
        /// Value.
        value: Vec<u8>,
    },
    /// Read the current value of a key.
    Get {
        /// Key.
        key: String,
    },
}

impl EtcdCall {
    fn path(&self) -> &'static str {
        match self {
            Self::Put { .. } => "/etcdserverpb.KV/Put",
            Self::Get { .. } => "/etcdserverpb.KV/Range",
        }
    }

    fn encode(self) -> Bytes {
        grpc::encode(&match self {
            Self::Put { key, value } => KeyValue { key, value },
            Self::Get { key } => KeyValue { key, value: Vec::new() },
        })
    }
}

/// A `PutRequest`. Without a value, it is also a `RangeRequest` for one key.
#[derive(prost::Message)]
struct KeyValue {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

/// Client that creates each request with a function.
pub struct Etcd<F> {
    channel: Channel,
    make: F,
}

impl<F: FnMut() -> EtcdCall + Send + 'static> Etcd<F> {
    /// Creates a client on a shared connection.
    pub fn new(channel: &Channel, make: F) -> Self {
        Self { channel: channel.clone(), make }
    }
}

impl<F: FnMut() -> EtcdCall + Send + 'static> Client for Etcd<F> {
    async fn call(&mut self) -> Result<()> {
        let call = (self.make)();
        let path = call.path();
        let request = grpc::request(&format!("http://{}{path}", self.channel.authority)).body(())?;
        let mut sender = self.channel.sender.clone().ready().await?;
        let (response, mut body) = sender.send_request(request, false)?;
        body.send_data(call.encode(), true)?;
        let mut response = response.await?.into_body();
        let mut length = 0;
        while let Some(data) = response.data().await {
            let data = data?;
            length += data.len();
            response.flow_control().release_capacity(data.len())?;
        }
        let trailers = response.trailers().await?.filter(|it| it.contains_key(grpc::STATUS));
        grpc::check_status(&trailers.context("the response has no status")?)
            .with_context(|| format!("etcd refused {path}"))?;
        ensure!(length > grpc::PREFIX_BYTES, "the response is empty");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_framed_protobuf() {
        let put = EtcdCall::Put { key: "k".to_owned(), value: vec![7; 200] }.encode();
        assert_eq!(put[..5], [0, 0, 0, 0, 206]);
        assert_eq!(put[5..11], [0x0a, 1, b'k', 0x12, 200, 1]);
        assert_eq!(put.len(), 5 + 206);
        assert_eq!(
            EtcdCall::Get { key: "k".to_owned() }.encode()[..],
            [0, 0, 0, 0, 3, 0x0a, 1, b'k']
        );
    }
}
