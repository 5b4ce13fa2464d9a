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
        let kinds: Vec<_> = query.kinds.iter().map(|kind| kind.as_str()).collect();
        let mut target = Target::new("/v1/history")
            .optional("kind", &kinds.join(","))
            .optional("name", &query.name)
            .optional("service", &query.service)
            .optional("node", &query.node)
            .optional("before", &query.before.map(String::from).unwrap_or_default())
            .optional("after", &query.after.map(String::from).unwrap_or_default());
        if query.since.0 > 0 {
            target = target.pair("since", &query.since.to_rfc3339());
        }
        if query.limit > 0 {
            target = target.pair("limit", &query.limit.to_string());
        }
        if query.recurse {
            target = target.key("recurse");
        }
        if query.current {
            target = target.key("current");
        }
        self.get_json(target, options).await
    }
}
