//! gRPC client for etcd with the two measured requests: `Put` and a linearizable `Range`.
//!
//! The messages have two fields each and are encoded here. An etcd client library would add a code
//! generator and as many dependencies as the rest of this crate. Clients share connections, as in
//! etcd's own benchmark.

use std::net::SocketAddr;

use anyhow::{Context as _, Result, bail, ensure};
use bytes::{BufMut as _, Bytes, BytesMut};
use h2::client::SendRequest;
use http::Request;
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

    /// Encodes the message with its gRPC header: a byte for "not compressed" and the length.
    fn encode(&self) -> Bytes {
        let mut message = BytesMut::new();
        match self {
            Self::Put { key, value } => {
                put_bytes(&mut message, 1, key.as_bytes());
                put_bytes(&mut message, 2, value);
            }
            Self::Get { key } => put_bytes(&mut message, 1, key.as_bytes()),
        }
        let mut framed = BytesMut::with_capacity(message.len() + 5);
        framed.put_u8(0);
        framed.put_u32(message.len() as u32);
        framed.put(message);
        framed.freeze()
    }
}

/// Encodes a protobuf field of wire type 2: number, length, bytes.
fn put_bytes(out: &mut BytesMut, field: u8, bytes: &[u8]) {
    out.put_u8(field << 3 | 2);
    let mut length = bytes.len();
    while length > 0x7f {
        out.put_u8(length as u8 | 0x80);
        length >>= 7;
    }
    out.put_u8(length as u8);
    out.put_slice(bytes);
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
        let request = Request::post(format!("http://{}{}", self.channel.authority, call.path()))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(())?;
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
        let trailers = response.trailers().await?.context("an answer without its outcome")?;
        if trailers.get("grpc-status").is_none_or(|status| status != "0") {
            bail!("etcd refused {}: {trailers:?}", call.path());
        }
        ensure!(length > 5, "an empty answer");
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
