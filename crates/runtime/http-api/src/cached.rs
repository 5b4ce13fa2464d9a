//! `?cached`: responses from the cache of this agent, with the maximum age in `Cache-Control`.

use std::time::Duration;

use backend::cache::{CachedResult, Key};
use backend::query_cache::Execution;
use config::DownPolicy;
use http::header::{AGE, CACHE_CONTROL, HeaderName, HeaderValue};
use server::operation;
use server::request::{Consistency, ExecuteQuery, Form, Page, Query, ReadMeta, ReadOptions};
use tokio::time::Instant;

use super::extract::Call;
use super::reply::{Failure, HttpResult, Reply};

const X_CACHE: HeaderName = HeaderName::from_static("x-cache");

/// Directives of the `Cache-Control` header.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Control {
    max_age: Option<Duration>,
    stale_if_error: Option<Duration>,
    must_revalidate: bool,
}

impl Control {
    fn parse(text: &str) -> Option<Self> {
        let seconds = |text: &str| text.parse().ok().map(Duration::from_secs);
        let mut control = Self::default();
        for directive in text.split(',').map(|directive| directive.trim().to_ascii_lowercase()) {
            if directive == "must-revalidate" {
                control.must_revalidate = true;
            } else if let Some(age) = directive.strip_prefix("max-age=") {
                control.max_age = Some(seconds(age)?);
            } else if let Some(age) = directive.strip_prefix("stale-if-error=") {
                control.stale_if_error = Some(seconds(age)?);
            }
        }
        Some(control)
    }

    /// Returns whether a cached result of this age is acceptable. Results that are updated
    /// continuously have no age.
    fn accepts(self, age: Duration) -> bool {
        age.is_zero() || (!self.must_revalidate && self.max_age.is_none_or(|max| age <= max))
    }
}

impl Call<'_> {
    /// Like [`Call::catalog_read`], but uses the cache if requested.
    pub async fn cached_read(&self, options: ReadOptions, query: Query) -> HttpResult {
        let is_passed_by = options.page != Page::default() || self.wan_query(&query).is_some();
        if !self.query.has("cached") || !self.state.use_cache || is_passed_by {
            return self.catalog_read(options, query).await;
        }
        // Boxed, to keep other blocking queries small.
        Box::pin(self.always_cached_read(options, query)).await
    }

    /// Like [`Call::catalog_read`], but always uses the cache.
    pub async fn always_cached_read(&self, options: ReadOptions, query: Query) -> HttpResult {
        let control = self.cache_control()?;
        let query = self.of_peer(operation::json(query)).into_query();
        let key = Key {
            datacenter: self.query.text("dc").to_owned(),
            token: self.token().secret().to_owned(),
            query: query.clone(),
            filter: options.filter.clone(),
            form: Form::Json,
        };
        let wanted = options.consistency;
        let wait = server::blocking::wait_time(options.wait_ms, rand::random());
        let cache = &self.state.cache;
        let backend = &self.state.backend;
        let found = cache.get(backend, &key, options.min_index, Instant::now() + wait).await;
        let found = found.map_err(|error| Failure::from(error).with_read_headers())?;
        let Some((held, is_hit)) = found else {
            return Ok(self.mark_uncached(self.catalog_read(options, query).await?));
        };
        if !held.age().is_zero()
            && self.state.acl_resolver.settings().down_policy == DownPolicy::Deny
        {
            // No server can report a revocation.
            self.caller().await?;
        }
        let is_recent = options.max_stale_ms.is_none_or(|max| held.meta().last_contact_ms <= max);
        if is_recent && control.accepts(held.age()) {
            return reply(&held, wanted, is_hit);
        }
        match self.catalog_read(options, query).await {
            Ok(fresh) => Ok(self.mark_uncached(fresh)),
            Err(_) if control.stale_if_error.is_some_and(|max| held.age() <= max) => {
                reply(&held, wanted, true)
            }
            Err(failure) => Err(failure),
        }
    }

    fn cache_control(&self) -> Result<Control, Failure> {
        let header = self
            .headers
            .get(CACHE_CONTROL)
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default();
        Control::parse(header).ok_or(Failure::bad_request("Invalid Cache-Control header."))
    }

    /// Returns the cached result of a prepared query, if caching is requested and the result is
    /// recent enough.
    pub fn cached_execution(&self, query: &ExecuteQuery) -> Result<Option<Execution>, Failure> {
        if !self.query.has("cached") || !self.state.use_cache {
            return Ok(None);
        }
        let control = self.cache_control()?;
        if control.must_revalidate {
            return Ok(None);
        }
        let max_age = control.max_age.filter(|age| !age.is_zero());
        let datacenter = self.query.text("dc");
        let token = self.token();
        let acls = self.state.acl_resolver.settings();
        Ok(self.state.query_cache.find(
            datacenter,
            &token,
            query,
            max_age,
            acls.enabled.then_some(acls.ttl),
        ))
    }

    /// Returns the cached result of a prepared query whose execution has failed, if the down policy
    /// permits that.
    pub fn execution_after(
        &self,
        failure: &Failure,
        query: &ExecuteQuery,
    ) -> Result<Option<Execution>, Failure> {
        let is_outage = failure.is_server_error()
            && self.state.acl_resolver.settings().down_policy != DownPolicy::Deny;
        self.state.query_cache.failed(self.query.text("dc"), &self.token(), query, is_outage);
        self.cached_execution(query)
    }

    /// Caches the result of a prepared query, if it is complete and the client uses the cache.
    pub fn cache_execution(&self, query: &ExecuteQuery, execution: &Execution) {
        if self.query.has("cached") && self.state.use_cache && !execution.meta.is_incomplete {
            let acls = self.state.acl_resolver.settings();
            self.state.query_cache.insert(
                self.query.text("dc"),
                &self.token(),
                query,
                execution.clone(),
                (&self.state.backend, acls.enabled.then_some(acls.ttl)),
            );
        }
    }
}

fn reply(held: &CachedResult, wanted: Consistency, is_hit: bool) -> HttpResult {
    // The cache may be updated by any server; the header contains the requested consistency mode.
    let meta = ReadMeta { consistency: wanted, ..held.meta() };
    let reply = Reply::json(held.json()?).with_read(&meta).with_consistency(&meta);
    if !is_hit {
        return Ok(reply.with_header(X_CACHE, HeaderValue::from_static("MISS")));
    }
    Ok(mark_hit(reply, held.age()))
}

/// Adds the headers for a cache hit and its age.
pub fn mark_hit(reply: Reply, age: Duration) -> Reply {
    reply
        .with_header(X_CACHE, HeaderValue::from_static("HIT"))
        .with_header(AGE, HeaderValue::from(age.as_secs()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_parts_of_the_header_are_ignored() {
        let seconds = Duration::from_secs;
        let control =
            Control::parse("no-transform, Max-Age=5,stale-if-error=30").expect("a header");
        assert_eq!(
            (control.max_age, control.stale_if_error),
            (Some(seconds(5)), Some(seconds(30)))
        );
        assert!(control.accepts(seconds(5)) && !control.accepts(seconds(6)));
        let control = Control::parse("must-revalidate").expect("a header");
        assert!(control.accepts(seconds(0)) && !control.accepts(seconds(1)));
        assert_eq!(Control::parse("max-age=x"), None);
        assert_eq!(Control::parse(""), Some(Control::default()));
    }
}
