//! `/v1/history`, and the causes of writes.

use model::history::{CAUSE_HEADER, HistoryPage, HistoryQuery};

use crate::error::Error;
use crate::query::{QueryOptions, QueryResponse, Target};
use crate::transport::Client;

impl Client {
    /// Returns a client whose writes have this cause in the history, such as `pod ended`. A text
    /// that a header cannot contain is left out.
    #[must_use]
    pub fn with_cause(&self, cause: &str) -> Self {
        self.clone().with_header(CAUSE_HEADER, cause).unwrap_or_else(|_| self.clone())
    }

    /// Returns a page of the history of changes. Consul responds with the status 404.
    pub async fn history(
        &self,
        query: &HistoryQuery,
        options: &QueryOptions,
    ) -> Result<QueryResponse<HistoryPage>, Error> {
        let target = query
            .parameters()
            .fold(Target::new("/v1/history"), |target, (name, value)| target.pair(name, &value));
        self.get_json(target, options).await
    }
}
