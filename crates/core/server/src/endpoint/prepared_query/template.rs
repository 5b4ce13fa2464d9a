//! Query templates, whose texts contain `${...}` expressions and which are rendered for a name.

use std::sync::{Arc, LazyLock};

use crate::request::failure;
use bounded_cache::BoundedCache;
use filter::pattern::{self, Pattern};
use model::{CheckId, NAME_PREFIX_MATCH, PreparedQuery, TextMap};

use super::expression::{Scope, WrongText, fill};
use crate::limits::{TEMPLATE_NAME_BYTES_MAX, TEMPLATE_REGEXES_MAX};
use crate::request::RequestError;

/// Compiled regular expressions by their text. Anybody can execute a template, but only its author
/// pays for compiling.
static REGEXES: LazyLock<BoundedCache<String, Result<Arc<Pattern>, RequestError>>> =
    LazyLock::new(|| BoundedCache::new(TEMPLATE_REGEXES_MAX));

/// Returns whether a regular expression must be compiled before its next use.
pub(super) fn needs_compiling(query: &PreparedQuery) -> bool {
    let text = &query.template.regexp;
    query.is_template() && !text.is_empty() && REGEXES.get(text).is_none()
}

/// Template with its compiled regular expression.
pub(super) struct Template<'a> {
    query: &'a PreparedQuery,
    regexp: Option<Arc<Pattern>>,
}

impl<'a> Template<'a> {
    /// Compiles the template of a query.
    ///
    /// # Errors
    /// Returns an error if the template is invalid.
    pub(super) fn compile(query: &'a PreparedQuery) -> Result<Self, RequestError> {
        let wrong =
            |reason: String| RequestError::failed(format!("failed compiling template: {reason}"));
        if query.template.kind != NAME_PREFIX_MATCH {
            return Err(wrong(format!("Bad Template.Type '{}'", query.template.kind)));
        }
        let text = &query.template.regexp;
        let compile = || {
            pattern::compile_with_groups(text).map(Arc::new).map_err(|reason| failure!("{reason}"))
        };
        let compiled = || REGEXES.get_or_insert_with(text, compile);
        let regexp = (!text.is_empty()).then(compiled).transpose();
        let regexp = regexp.map_err(|reason| wrong(format!("Bad Regexp: {reason}")))?;
        Ok(Self { query, regexp })
    }

    /// Renders the query for a name.
    ///
    /// # Errors
    /// Returns an error that names the field which cannot be interpolated.
    pub(super) fn render(&self, name: &str) -> Result<PreparedQuery, RequestError> {
        if name.len() > TEMPLATE_NAME_BYTES_MAX {
            return Err(failure!(
                "the name is too long for a template: the limit is {TEMPLATE_NAME_BYTES_MAX} bytes"
            ));
        }
        let groups = self.regexp.as_ref().map(|regexp| regexp.groups(name)).unwrap_or_default();
        let group = |number: i64| {
            let number = usize::try_from(number).ok()?;
            groups.get(number)?.map(str::to_owned)
        };
        let prefix = self.query.name.as_str();
        let scope = Scope {
            full: name,
            prefix,
            suffix: name.strip_prefix(prefix).unwrap_or(name),
            group: &group,
        };
        let mut query = self.query.clone();
        let service = &mut query.service;
        fill_in(&scope, &mut service.service, "Service.Service")?;
        fill_in(&scope, &mut service.peer, "Service.Peer")?;
        for (at, text) in service.failover.datacenters.iter_mut().flatten().enumerate() {
            fill_in(&scope, text, &format!("Service.Failover.Datacenters[{at}]"))?;
        }
        for (at, target) in service.failover.targets.iter_mut().flatten().enumerate() {
            fill_in(
                &scope,
                &mut target.datacenter,
                &format!("Service.Failover.Targets[{at}].Datacenter"),
            )?;
            fill_in(&scope, &mut target.peer, &format!("Service.Failover.Targets[{at}].Peer"))?;
        }
        for (at, id) in service.ignore_check_ids.iter_mut().flatten().enumerate() {
            let mut text = id.to_string();
            fill_in(&scope, &mut text, &format!("Service.IgnoreCheckIDs[{at}]"))?;
            *id = CheckId::from(text);
        }
        fill_in(&scope, &mut service.near, "Service.Near")?;
        for (at, text) in service.tags.iter_mut().flatten().enumerate() {
            fill_in(&scope, text, &format!("Service.Tags[{at}]"))?;
        }
        fill_map(&scope, service.node_meta.as_mut(), "Service.NodeMeta")?;
        fill_map(&scope, service.service_meta.as_mut(), "Service.ServiceMeta")?;
        if query.template.remove_empty_tags {
            // Missing tags become an empty list.
            query.service.tags.get_or_insert_default().retain(|tag| !tag.is_empty());
        }
        Ok(query)
    }
}

fn fill_map(
    scope: &Scope<'_>,
    map: Option<&mut TextMap>,
    location: &str,
) -> Result<(), RequestError> {
    for (key, text) in map.into_iter().flatten() {
        fill_in(scope, text, &format!("{location}[{key}]"))?;
    }
    Ok(())
}

fn fill_in(scope: &Scope<'_>, text: &mut String, location: &str) -> Result<(), RequestError> {
    match fill(scope, text) {
        Ok(filled) => {
            *text = filled;
            Ok(())
        }
        Err(WrongText::Format) => {
            Err(failure!("Bad format '{text}' in {location}: parse error: syntax error"))
        }
        Err(WrongText::Meaning(reason)) => {
            Err(failure!("Bad evaluation for '{text}' in {location}: {reason}"))
        }
    }
}
