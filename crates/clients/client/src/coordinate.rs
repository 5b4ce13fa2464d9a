//! `/v1/coordinate`.

use model::{DatacenterCoordinates, NodeCoordinate};

use crate::error::Error;
use crate::query::{QueryOptions, QueryResponse, Target};
use crate::transport::Client;

impl Client {
    /// Returns the network coordinates of all nodes that have one.
    pub async fn coordinates(
        &self,
        options: &QueryOptions,
    ) -> Result<QueryResponse<Vec<NodeCoordinate>>, Error> {
        let found: QueryResponse<Option<Vec<NodeCoordinate>>> =
            self.get_json(Target::new("/v1/coordinate/nodes"), options).await?;
        Ok(found.or_empty())
    }

    /// Returns the servers of all datacenters with their coordinates.
    pub async fn datacenter_coordinates(&self) -> Result<Vec<DatacenterCoordinates>, Error> {
        let to = Target::new("/v1/coordinate/datacenters");
        let found: QueryResponse<Option<Vec<DatacenterCoordinates>>> =
            self.get_json(to, &QueryOptions::default()).await?;
        Ok(found.or_empty().rows)
    }
}
