//! Lists that grow with the cluster. They are read in pages and passed on row by row, so neither
//! the agent's limit for one response nor the memory of the caller limits their length.

use std::collections::BTreeMap;

use model::{AclToken, CheckServiceNode, HealthCheck, List, NodeService};
use serde::de::DeserializeOwned;

use crate::error::Error;
use crate::query::{QueryOptions, Target};
use crate::transport::Client;

/// Number of rows in a page, unless they exceed [`PAGE_BYTES_MAX`].
const PAGE_ROWS: usize = 2000;
/// Maximum size of a page in bytes. A page is in memory as a whole.
const PAGE_BYTES_MAX: usize = 8 << 20;

/// Result of an attempt to read a list in pages.
#[derive(PartialEq)]
enum Paging {
    Done,
    /// The agent refused the first page. Consul has no pages.
    Refused,
}

impl Client {
    /// Passes each ACL token to `handle`. `pairs` are the parameters of `/v1/acl/tokens`.
    ///
    /// # Errors
    /// Fails if any page is missing, or if all pages together exceed the response limit.
    pub async fn for_each_token(
        &self,
        pairs: &[(&str, &str)],
        options: &QueryOptions,
        mut handle: impl FnMut(AclToken),
    ) -> Result<(), Error> {
        let all = Target::new("/v1/acl/tokens");
        let target = pairs.iter().fold(all, |target, (key, value)| target.pair(key, value));
        let name = |token: &AclToken| token.accessor_id.clone();
        if self.read_pages(&target, options, name, &mut handle).await? == Paging::Refused {
            let list: List<AclToken> = self.get_json(target, options).await?.rows;
            list.iter().cloned().for_each(handle);
        }
        Ok(())
    }

    /// Passes each instance on a node to `handle`, with its checks, as the leader has them.
    ///
    /// `hint` is a filter for rows of `/v1/health/services`, or empty. It only saves work: Consul
    /// returns all instances.
    ///
    /// # Errors
    /// See [`Self::for_each_token`].
    pub async fn for_each_instance(
        &self,
        node: &str,
        hint: &str,
        mut handle: impl FnMut(&NodeService, &[&HealthCheck]),
    ) -> Result<(), Error> {
        let whole = QueryOptions { consistent: true, ..QueryOptions::default() };
        let filter = match hint {
            "" => format!("Node.Node == {node:?}"),
            hint => format!("Node.Node == {node:?} and ({hint})"),
        };
        let options = QueryOptions { filter, ..whole.clone() };
        let name = |row: &CheckServiceNode| {
            format!("{}/{}/{}", row.service.service, row.node.node, row.service.id)
        };
        let handle_row = |row: CheckServiceNode| {
            handle(&row.service, &Vec::from_iter(row.checks.iter().map(|it| &**it)));
        };
        let target = Target::new("/v1/health/services");
        if self.read_pages(&target, &options, name, handle_row).await? == Paging::Done {
            return Ok(());
        }
        let Some(found) = self.node(node, &whole).await?.rows else { return Ok(()) };
        let checks = self.health_node(node, &whole).await?.rows;
        let mut by_instance = BTreeMap::<&str, Vec<&HealthCheck>>::new();
        for check in &checks {
            by_instance.entry(&check.service_id).or_default().push(check);
        }
        for service in found.services.values() {
            handle(service, by_instance.get(&*service.id).map_or(&[], Vec::as_slice));
        }
        Ok(())
    }

    /// Reads all pages of a list. `name` returns the name of a row for the parameter `after`.
    async fn read_pages<T: DeserializeOwned>(
        &self,
        target: &Target,
        options: &QueryOptions,
        name: impl Fn(&T) -> String,
        mut handle: impl FnMut(T),
    ) -> Result<Paging, Error> {
        let bytes_max = self.response_bytes_max;
        let pager = self.clone().with_response_limit(Some(bytes_max.min(PAGE_BYTES_MAX)));
        let undecodable = |cause: String| Error::Decode { url: target.text(), cause };
        let (mut limit, mut after, mut bytes) = (PAGE_ROWS, String::new(), 0);
        loop {
            let page = target.clone().pair("limit", &limit.to_string()).optional("after", &after);
            let body = match pager.get(page, options).await.and_then(crate::Reply::ok) {
                Ok(reply) => reply.body,
                Err(error) if error.is_too_large() && limit > 1 => {
                    limit = limit.div_ceil(4);
                    continue;
                }
                Err(error) if error.is_unavailable() => return Err(error),
                Err(error) if bytes == 0 && (error.is_refusal() || error.is_too_large()) => {
                    return Ok(Paging::Refused);
                }
                Err(error) => return Err(error),
            };
            bytes += body.len();
            if bytes > bytes_max {
                return Err(Error::TooLarge { verb: "Get", url: target.text(), bytes_max });
            }
            let rows = model::json_items(&body).ok_or_else(|| undecodable("no list".to_owned()))?;
            let decode = |row: &[u8]| {
                serde_json::from_slice::<T>(row).map_err(|error| undecodable(error.to_string()))
            };
            let Some(last) = rows.last() else { return Ok(Paging::Done) };
            let last = name(&decode(last)?);
            // An agent that ignores both parameters has sent its whole list before.
            if last == after {
                return Ok(Paging::Done);
            }
            for row in &rows {
                handle(decode(row)?);
            }
            if rows.len() != limit {
                return Ok(Paging::Done);
            }
            after = last;
        }
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::Full;
    use hyper::server::conn::http1;
    use hyper_util::rt::TokioIo;
    use serde_json::json;
    use tokio::net::TcpListener;

    use super::*;

    /// Returns a client of an agent whose tokens have descriptions of `bytes`.
    async fn agent(tokens: usize, bytes: usize, has_pages: bool) -> Client {
        let socket = TcpListener::bind("127.0.0.1:0").await.expect("a socket");
        let address = socket.local_addr().expect("an address").to_string();
        let respond = move |request: http::Request<hyper::body::Incoming>| {
            let number = |key: &str| {
                let mut pairs = request.uri().query().filter(|_| has_pages)?.split('&');
                pairs.find_map(|pair| pair.strip_prefix(key)?.parse::<usize>().ok())
            };
            let all = number("after=").map_or(0, |last| last + 1)..tokens;
            let rows = all.take(number("limit=").unwrap_or(tokens));
            let token =
                |id: usize| json!({"AccessorID": id.to_string(), "Description": "x".repeat(bytes)});
            let body = bytes::Bytes::from(model::Json::from_iter(rows.map(token)).to_string());
            std::future::ready(http::Response::builder().body(Full::new(body)))
        };
        tokio::spawn(async move {
            while let Ok((stream, _)) = socket.accept().await {
                let service = hyper::service::service_fn(respond);
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
            }
        });
        Client::new(&address).expect("an address")
    }

    async fn count(client: Client) -> Result<usize, Error> {
        let mut count = 0;
        client.for_each_token(&[], &QueryOptions::default(), |_| count += 1).await.map(|()| count)
    }

    #[tokio::test]
    async fn each_row_arrives_once() {
        for (tokens, has_pages) in [(0, true), (2 * PAGE_ROWS, true), (PAGE_ROWS, false)] {
            assert_eq!(count(agent(tokens, 1, has_pages).await).await, Ok(tokens));
        }
    }

    #[tokio::test]
    async fn pages_of_large_rows_are_shorter() {
        assert_eq!(count(agent(600, PAGE_BYTES_MAX / 550, true).await).await, Ok(600));
        // Each row has the size of the largest request that an agent accepts by default.
        assert_eq!(count(agent(17, 512 << 10, true).await).await, Ok(17));
    }

    #[tokio::test]
    async fn the_response_limit_applies_to_all_pages_together() {
        let client = agent(3 * PAGE_ROWS, 1, true).await.with_response_limit(Some(100_000));
        assert!(count(client).await.is_err_and(|error| error.is_too_large()));
    }
}
