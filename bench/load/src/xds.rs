//! A proxy that asks an agent for its configuration, as Envoy does.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use ::xds::Kind;
use ::xds::discovery::{DeltaDiscoveryRequest, DeltaDiscoveryResponse, Node};
use anyhow::{Context as _, Result};
use futures::channel::mpsc;
use tonic::Streaming;

use crate::channel::{Channel, failure};

/// Discovery stream with its own connection.
pub struct ProxyStream {
    node: Option<Node>,
    requests: mpsc::UnboundedSender<DeltaDiscoveryRequest>,
    responses: Streaming<DeltaDiscoveryResponse>,
    subscribed: BTreeSet<(Kind, String)>,
}

impl ProxyStream {
    /// Connects to the gRPC port of an agent.
    ///
    /// # Errors
    /// Fails when there is no agent, or it refuses the call.
    pub async fn open(agent: SocketAddr, proxy: &str, token: &str) -> Result<Self> {
        Self::open_for(agent, proxy, token, None).await
    }

    /// Like [`Self::open`], and subscribes to all resources of a kind. Consul only accepts a call
    /// after its first request.
    ///
    /// # Errors
    /// See [`Self::open`].
    pub async fn open_for(
        agent: SocketAddr,
        proxy: &str,
        token: &str,
        kind: Option<Kind>,
    ) -> Result<Self> {
        let path =
            "/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources";
        let (requests, queued) = mpsc::unbounded();
        let mut node = Some(Node { id: proxy.to_owned(), ..Node::default() });
        if let Some(kind) = kind {
            let (node, type_url) = (node.take(), kind.type_url());
            requests.unbounded_send(DeltaDiscoveryRequest {
                node,
                type_url,
                ..DeltaDiscoveryRequest::default()
            })?;
        }
        let mut call = tonic::Request::new(queued);
        call.metadata_mut().insert("x-consul-token", token.parse()?);
        let responses = Channel::open(agent).await?.call(path, call).await?;
        Ok(Self { node, requests, responses, subscribed: BTreeSet::new() })
    }

    /// Sends a request. The first one names the proxy.
    ///
    /// # Errors
    /// Fails when the connection is gone.
    pub fn send(&mut self, request: DeltaDiscoveryRequest) -> Result<()> {
        let request = DeltaDiscoveryRequest { node: self.node.take(), ..request };
        self.requests.unbounded_send(request).context("the stream is closed")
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
        let response = self.responses.message().await.map_err(|status| failure(&status))?;
        let response = response.context("the agent ended the stream")?;
        self.send(DeltaDiscoveryRequest {
            type_url: response.type_url.clone(),
            response_nonce: response.nonce.clone(),
            ..DeltaDiscoveryRequest::default()
        })?;
        Ok(response)
    }
}
