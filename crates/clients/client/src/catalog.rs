//! `/v1/catalog`.

use std::collections::BTreeMap;

use model::{Deregistration, Node, NodeServices, Registration, TextMap};
use serde::Deserialize;

use crate::error::Error;
use crate::query::{QueryOptions, QueryResponse, Target};
use crate::transport::{Client, Method};

/// Service instance with its node, in the format of `/v1/catalog/service/:service`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CatalogInstance {
    /// UUID of the node.
    #[serde(rename = "ID")]
    pub id: String,
    /// Name of the node.
    pub node: String,
    /// Address of the node.
    pub address: String,
    /// Datacenter of the node.
    pub datacenter: String,
    /// Tagged addresses of the node.
    pub tagged_addresses: Option<TextMap>,
    /// Metadata of the node.
    pub node_meta: Option<TextMap>,
    /// ID of the instance.
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    /// Name of the service.
    pub service_name: String,
    /// Tags of the instance.
    pub service_tags: Option<Vec<String>>,
    /// Address of the instance; defaults to the node's address.
    pub service_address: String,
    /// Port of the instance.
    pub service_port: i64,
    /// Raft index of the last change.
    pub modify_index: u64,
}

impl Client {
    /// Returns the names of the known datacenters.
    pub async fn datacenters(&self) -> Result<Vec<String>, Error> {
        Ok(self
            .get_json(Target::new("/v1/catalog/datacenters"), &QueryOptions::default())
            .await?
            .rows)
    }

    /// Returns all nodes.
    pub async fn nodes(&self, options: &QueryOptions) -> Result<QueryResponse<Vec<Node>>, Error> {
        let found: QueryResponse<Option<Vec<Node>>> =
            self.get_json(Target::new("/v1/catalog/nodes"), options).await?;
        Ok(found.or_empty())
    }

    /// Returns the names of all services with their tags.
    pub async fn services(
        &self,
        options: &QueryOptions,
    ) -> Result<QueryResponse<BTreeMap<String, Vec<String>>>, Error> {
        self.get_json(Target::new("/v1/catalog/services"), options).await
    }

    /// Returns the instances of a service, optionally filtered by tag.
    pub async fn service(
        &self,
        name: &str,
        tag: Option<&str>,
        options: &QueryOptions,
    ) -> Result<QueryResponse<Vec<CatalogInstance>>, Error> {
        let to = Target::new("/v1/catalog/service")
            .below(name.as_bytes())
            .optional("tag", tag.unwrap_or_default());
        let found: QueryResponse<Option<Vec<CatalogInstance>>> = self.get_json(to, options).await?;
        Ok(found.or_empty())
    }

    /// Returns a node with its service instances, or `None` if it does not exist.
    pub async fn node(
        &self,
        name: &str,
        options: &QueryOptions,
    ) -> Result<QueryResponse<Option<NodeServices>>, Error> {
        self.get_json(Target::new("/v1/catalog/node").below(name.as_bytes()), options).await
    }

    /// Registers a node, service and checks directly in the catalog, without an agent.
    pub async fn catalog_register(&self, registration: &Registration) -> Result<bool, Error> {
        let body = serde_json::to_vec(registration).map_err(|error| Error::Decode {
            url: "/v1/catalog/register".to_owned(),
            cause: error.to_string(),
        })?;
        self.change(Method::Put, &Target::new("/v1/catalog/register"), body).await
    }

    /// Deregisters a check, service or node directly in the catalog, without an agent.
    pub async fn catalog_deregister(&self, deregistration: &Deregistration) -> Result<bool, Error> {
        let body = serde_json::to_vec(deregistration).map_err(|error| Error::Decode {
            url: "/v1/catalog/deregister".to_owned(),
            cause: error.to_string(),
        })?;
        self.change(Method::Put, &Target::new("/v1/catalog/deregister"), body).await
    }
}
