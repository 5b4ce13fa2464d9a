//! `/v1/health`.

use model::{CheckServiceNode, HealthCheck};

use crate::error::Error;
use crate::query::{QueryOptions, QueryResponse, Target};
use crate::transport::Client;

impl Client {
    /// Returns the instances of a service with their checks. `passing` excludes instances with a
    /// check that is not passing.
    pub async fn health_service(
        &self,
        name: &str,
        tag: Option<&str>,
        passing: bool,
        options: &QueryOptions,
    ) -> Result<QueryResponse<Vec<CheckServiceNode>>, Error> {
        let mut to = Target::new("/v1/health/service")
            .below(name.as_bytes())
            .optional("tag", tag.unwrap_or_default());
        if passing {
            to = to.key("passing");
        }
        let found: QueryResponse<Option<Vec<CheckServiceNode>>> =
            self.get_json(to, options).await?;
        Ok(found.or_empty())
    }

    /// Returns the checks of a node and its services.
    pub async fn health_node(
        &self,
        node: &str,
        options: &QueryOptions,
    ) -> Result<QueryResponse<Vec<HealthCheck>>, Error> {
        self.checks_at(Target::new("/v1/health/node").below(node.as_bytes()), options).await
    }

    /// Returns the checks of all instances of a service.
    pub async fn health_checks(
        &self,
        service: &str,
        options: &QueryOptions,
    ) -> Result<QueryResponse<Vec<HealthCheck>>, Error> {
        self.checks_at(Target::new("/v1/health/checks").below(service.as_bytes()), options).await
    }

    /// Returns the checks with a status: `passing`, `warning`, `critical` or `any`.
    pub async fn health_state(
        &self,
        state: &str,
        options: &QueryOptions,
    ) -> Result<QueryResponse<Vec<HealthCheck>>, Error> {
        self.checks_at(Target::new("/v1/health/state").below(state.as_bytes()), options).await
    }

    async fn checks_at(
        &self,
        to: Target,
        options: &QueryOptions,
    ) -> Result<QueryResponse<Vec<HealthCheck>>, Error> {
        let found: QueryResponse<Option<Vec<HealthCheck>>> = self.get_json(to, options).await?;
        Ok(found.or_empty())
    }
}
