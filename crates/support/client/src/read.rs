//! Untyped reads for watches: any list of the API as JSON.

use model::Json;

use crate::error::Error;
use crate::query::{QueryOptions, QueryResponse, Target};
use crate::transport::{Client, decode_response};

/// Status of a response for a missing object.
const NOT_FOUND: u16 = 404;

impl Client {
    /// Reads `path`, followed by `name` if it is not empty. Returns `None` if the object does not
    /// exist.
    pub async fn read(
        &self,
        path: &str,
        name: &str,
        pairs: &[(&str, &str)],
        options: &QueryOptions,
    ) -> Result<QueryResponse<Option<Json>>, Error> {
        let target = Target::new(path);
        let target = if name.is_empty() { target } else { target.below(name.as_bytes()) };
        let target = pairs.iter().fold(target, |target, (key, value)| target.pair(key, value));
        let rendered = target.text();
        let mut reply = self.get(target, options).await?;
        if reply.status == NOT_FOUND {
            reply.body = bytes::Bytes::from_static(b"null");
        } else {
            reply = reply.ok()?;
        }
        let found: QueryResponse<Option<Json>> = decode_response(&rendered, &reply)?;
        Ok(found)
    }
}
