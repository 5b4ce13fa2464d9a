//! A proxy that asks an agent for its configuration, as Envoy does.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use ::xds::Kind;
use ::xds::discovery::{DeltaDiscoveryRequest, DeltaDiscoveryResponse, Node};
use anyhow::{Context as _, Result, bail};
use bytes::{Bytes, BytesMut};
use h2::{RecvStream, SendStream};
use prost::Message as _;
use tokio::net::TcpStream;

/// Discovery stream with its own connection.
pub struct ProxyStream {
    node: Option<Node>,
    requests: SendStream<Bytes>,
    responses: RecvStream,
    buffer: BytesMut,
    subscribed: BTreeSet<(Kind, String)>,
}

impl ProxyStream {
    /// Connects to the gRPC port of an agent.
    ///
    /// # Errors
    /// Fails when there is no agent, or it refuses the call.
    pub async fn open(agent: SocketAddr, proxy: &str, token: &str) -> Result<Self> {
        let stream = TcpStream::connect(agent).await?;
        stream.set_nodelay(true)?;
        let (client, connection) = h2::client::handshake(stream).await?;
        tokio::spawn(async move {
            // The end of a connection also ends its stream.
            let _ = connection.await;
        });
        let path =
            "/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources";
        let request = grpc::request(&format!("http://{agent}{path}"))
            .header("x-consul-token", token)
            .body(())?;
        let (response, requests) = client.ready().await?.send_request(request, false)?;
        let node = Node { id: proxy.to_owned(), ..Node::default() };
        let response = response.await?;
        grpc::check_status(response.headers())?;
        let (responses, buffer, subscribed) =
            (response.into_body(), BytesMut::new(), BTreeSet::new());
        Ok(Self { node: Some(node), requests, responses, buffer, subscribed })
    }

    /// Sends a request. The first one names the proxy.
    ///
    /// # Errors
    /// Fails when the connection is gone.
    pub fn send(&mut self, request: DeltaDiscoveryRequest) -> Result<()> {
        let request = DeltaDiscoveryRequest { node: self.node.take(), ..request };
        Ok(self.requests.send_data(grpc::encode(&request), false)?)
    }

    /// Subscribes to resources; to all of a kind without names.
    ///
    /// # Errors
    /// Fails when the connection is gone.
    pub fn subscribe(&mut self, kind: Kind, names: Vec<String>) -> Result<()> {
        let names =
            names.into_iter().filter(|name| self.subscribed.insert((kind, name.clone()))).collect();
        self.send(DeltaDiscoveryRequest {
            type_url: kind.type_url(),
            resource_names_subscribe: names,
            ..DeltaDiscoveryRequest::default()
        })
    }

    /// Returns the next response after acknowledging it.
    ///
    /// # Errors
    /// Fails when the agent ends the stream; the text has its reason.
    pub async fn next(&mut self) -> Result<DeltaDiscoveryResponse> {
        loop {
            if let Some(message) = grpc::take_message(&mut self.buffer, usize::MAX)? {
                let response = DeltaDiscoveryResponse::decode(message)?;
                self.send(DeltaDiscoveryRequest {
                    type_url: response.type_url.clone(),
                    response_nonce: response.nonce.clone(),
                    ..DeltaDiscoveryRequest::default()
                })?;
                return Ok(response);
            }
            let Some(data) = self.responses.data().await else {
                let trailers = self
                    .responses
                    .trailers()
                    .await?
                    .context("the stream ended without a status")?;
                grpc::check_status(&trailers)?;
                bail!("the agent ended the stream");
            };
            let data = data?;
            self.buffer.extend_from_slice(&data);
            self.responses.flow_control().release_capacity(data.len())?;
        }
    }
}
