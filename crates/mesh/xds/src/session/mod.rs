//! One delta discovery stream as a state machine: requests of a proxy in, responses out.
//!
//! It remembers names and versions, never the resources themselves, which are computed when a
//! response needs them. See
//! <https://www.envoyproxy.io/docs/envoy/latest/api-docs/xds_protocol#incremental-xds>.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use model::EntryKind;

use crate::discovery::{
    AnyMessage, DeltaDiscoveryRequest, DeltaDiscoveryResponse, DiscoveredResource,
};
use crate::isolation::Search;
use crate::limits::{
    DRAIN_TICKS, NAMES_MAX, REASON_BYTES_MAX, RESEND_FAILURES_MAX, RESEND_TICKS_MAX,
    SESSION_BYTES_MAX, SESSION_ENTRY_BYTES,
};
use crate::resource::{Kind, OnRejection, Resource, Version};
use crate::{gateway, secrets};

/// Subscription to all resources of a kind.
const ALL: &str = "*";

/// A request that ends the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SessionError {
    /// Too many names.
    #[error("a stream cannot subscribe to more than {NAMES_MAX} resources of a type")]
    TooManyNames,
    /// The names and rejections are too large.
    #[error("the names and rejections of a stream cannot exceed {SESSION_BYTES_MAX} bytes")]
    TooLarge,
}

/// A version that the proxy has rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    /// The version.
    pub version: Version,
    /// Reason that the proxy gave.
    pub reason: String,
}

/// State of a stream.
#[derive(Debug, Default)]
pub struct Session {
    /// Boxed, because the map reserves capacity for eleven values.
    subscriptions: BTreeMap<Kind, Box<Subscription>>,
    responses: u64,
    bytes: usize,
    /// The proxy finishes its start even if it has no listeners, like a gateway without routes.
    pub may_lack_listeners: bool,
    /// Unused clusters stay for some seconds, because Envoy fails the retry of a request whose
    /// cluster is gone. It must be false if the removal of a cluster is what denies traffic.
    pub drains_clusters: bool,
    /// Latest result of [`crate::Snapshot::count_revocations`], which can be from an earlier
    /// stream.
    pub note: String,
}

#[derive(Debug, Default)]
struct Subscription {
    wants_all: bool,
    names: BTreeSet<String>,
    /// Resources that the proxy has, or was sent. `None` if it was notified that the resource does
    /// not exist.
    known: HashMap<String, Option<Version>>,
    /// Versions of the placeholders in place of which the proxy keeps the resources of an earlier
    /// stream. `None` before the first comparison.
    withheld: Option<BTreeMap<String, Version>>,
    /// Response that is not acknowledged yet, with the names in it.
    pending: Option<(String, Vec<String>)>,
    /// Rejections of the current version of a resource, and then of its replacements.
    rejected: BTreeMap<String, Vec<Rejection>>,
    /// Halves of rejected responses, which are sent again to find the invalid resources. The last
    /// one is next.
    suspects: Vec<BTreeSet<String>>,
    /// Searches for the rejected parts of route tables.
    searches: BTreeMap<String, Search>,
    retries: Retries,
    /// Unused clusters, with the number of ticks until their removal.
    draining: BTreeMap<String, u8>,
    /// Something may have changed since the last response.
    is_outdated: bool,
    /// The proxy does not finish its start before it gets a response, even an empty one.
    awaits_first: bool,
}

/// Time at which a resource that no longer exists is removed from the proxy.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Removal {
    Now,
    /// Listeners or routes may still refer to it.
    AfterOtherKinds,
    /// Requests may still use it.
    AfterDrain,
}

/// Retries of rejected versions. Each is sent alone, and changes nothing unless it is accepted.
#[derive(Debug, Default)]
struct Retries {
    /// Calls of [`Session::tick`] since the last new rejection.
    ticks: u64,
    /// Number of retries on this stream.
    attempts: u64,
    /// Versions to try. The last one is next.
    queue: Vec<(String, Version)>,
    /// Number of retries that may still fail before the next backoff.
    failures_left: usize,
    /// The retry in the pending response.
    pending: Option<(String, Version)>,
}

impl Subscription {
    fn wants(&self, name: &str) -> bool {
        self.wants_all || self.names.contains(name)
    }

    /// Returns the memory of the names and reasons. Each name may be copied to `known`,
    /// and each reason to the status of the proxy.
    fn bytes(&self) -> usize {
        let only_known = self.known.keys().filter(|name| !self.names.contains(*name));
        let twice = self.names.iter().chain(self.rejected.values().flatten().map(|it| &it.reason));
        let bytes = |text: &String| SESSION_ENTRY_BYTES + text.len();
        let withheld = self.withheld.iter().flat_map(BTreeMap::keys);
        only_known.chain(withheld).map(bytes).sum::<usize>()
            + 2 * twice.map(bytes).sum::<usize>()
            + self.searches.values().map(Search::bytes).sum::<usize>()
    }
}

impl Session {
    /// Handles a request: a subscription, an acknowledgment, a rejection, or several of them at
    /// once. Returns the new rejections. Call [`Session::respond`] afterwards.
    ///
    /// # Errors
    /// Fails when the request exceeds a limit; the stream must end then.
    pub fn handle(
        &mut self,
        mut request: DeltaDiscoveryRequest,
    ) -> Result<Vec<(Kind, String, Rejection)>, SessionError> {
        // Types that Concord does not serve have no resources, and Envoy waits for none of them.
        let Some(kind) = Kind::of(&request.type_url) else { return Ok(Vec::new()) };
        let is_first = !self.subscriptions.contains_key(&kind);
        let subscription = self.subscriptions.entry(kind).or_default();
        if let Some(error) = &mut request.error_detail {
            error.message.truncate(error.message.floor_char_boundary(REASON_BYTES_MAX));
        }
        let rejections = subscription.acknowledge(kind, &request);
        let has_grown =
            is_first || !rejections.is_empty() || !request.resource_names_subscribe.is_empty();
        if is_first {
            subscription.wants_all = request.resource_names_subscribe.is_empty();
            subscription.awaits_first = (kind == Kind::Cluster
                || kind == Kind::Listener && self.may_lack_listeners)
                && request.initial_resource_versions.is_empty();
            if kind == Kind::Listener {
                let versions = request.initial_resource_versions.values();
                let note = versions.filter_map(|it| Version::note_in(it)).max();
                note.unwrap_or_default().clone_into(&mut self.note);
            }
            let versions = request.initial_resource_versions.into_iter();
            subscription.known =
                versions.map(|(name, version)| (name, Some(Version::parse(&version)))).collect();
        }
        for name in request.resource_names_unsubscribe {
            subscription.known.remove(&name);
            subscription.names.remove(&name);
            subscription.wants_all &= name != ALL;
        }
        subscription.is_outdated |= is_first || !request.resource_names_subscribe.is_empty();
        for name in request.resource_names_subscribe {
            if name == ALL {
                subscription.wants_all = true;
                continue;
            }
            if !is_first {
                // A repeated subscription asks for the resource again.
                subscription.known.remove(&name);
            }
            subscription.names.insert(name);
        }
        if subscription.names.len().max(subscription.known.len()) > NAMES_MAX {
            return Err(SessionError::TooManyNames);
        }
        if has_grown {
            self.bytes = self.subscriptions.values().map(|it| it.bytes()).sum();
        }
        if self.bytes > SESSION_BYTES_MAX {
            return Err(SessionError::TooLarge);
        }
        Ok(rejections.into_iter().map(|(name, rejection)| (kind, name, rejection)).collect())
    }

    /// Returns the memory for the names and rejections when they last changed, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes + self.note.len()
    }

    /// Marks kinds whose resources may have changed.
    pub fn outdate(&mut self, kinds: &[Kind]) {
        for (_, subscription) in
            self.subscriptions.iter_mut().filter(|(kind, _)| kinds.contains(kind))
        {
            subscription.is_outdated = true;
        }
    }

    /// Schedules retries of rejected listeners, clusters and secrets, which depend on the ports and
    /// files of the proxy's machine, and the removal of drained clusters. Call it at each
    /// [`crate::limits::RESEND_INTERVAL`] while [`Session::needs_ticks`].
    pub fn tick(&mut self) {
        for kind in [Kind::Cluster, Kind::Secret, Kind::Listener] {
            if let Some(subscription) = self.subscriptions.get_mut(&kind) {
                subscription.tick();
            }
        }
    }

    /// Returns whether any resource is rejected or draining.
    #[must_use]
    pub fn needs_ticks(&self) -> bool {
        self.has_rejected_resources()
            || self.subscriptions.values().any(|it| !it.draining.is_empty())
    }

    fn has_rejected_resources(&self) -> bool {
        self.subscriptions.values().any(|it| !it.rejected.is_empty())
    }

    /// Returns whether the proxy has yet to get the current listeners and routes.
    #[must_use]
    pub fn is_delivering(&self) -> bool {
        let is_outdated = |kind| self.subscriptions.get(&kind).map(|it| it.is_outdated);
        // Envoy asks for listeners when all its clusters have started.
        is_outdated(Kind::Listener) != Some(false) || is_outdated(Kind::Routes) == Some(true)
    }

    /// Returns the searches for [`crate::Snapshot::searches`].
    #[must_use]
    pub fn searches(&self) -> BTreeMap<String, Search> {
        self.subscriptions.get(&Kind::Routes).map(|it| it.searches.clone()).unwrap_or_default()
    }

    fn removal(&self, kind: Kind) -> Removal {
        if kind != Kind::Cluster {
            Removal::Now
        } else if self.subscriptions.iter().any(|(other, it)| *other != kind && !it.is_settled()) {
            Removal::AfterOtherKinds
        } else if self.drains_clusters && !self.has_rejected_resources() {
            Removal::AfterDrain
        } else {
            Removal::Now
        }
    }

    /// Returns whether a response may be due.
    #[must_use]
    pub fn is_outdated(&self) -> bool {
        Kind::ALL.into_iter().any(|kind| self.is_due(kind))
    }

    /// Returns whether the next responses may have filters or listeners.
    #[must_use]
    pub fn may_change_access(&self) -> bool {
        self.is_due(Kind::Filter) || self.is_due(Kind::Listener)
    }

    /// Returns whether a kind may have changed and need not wait. Envoy uses listeners and routes
    /// at once, so they wait for their clusters, which Envoy acknowledges when they have their
    /// endpoints and certificates. Listeners also wait for filters, or a new filter chain could
    /// admit a caller whose connections it is meant to close.
    fn is_due(&self, kind: Kind) -> bool {
        let is_pending =
            |kind| self.subscriptions.get(&kind).is_some_and(|it| it.pending.is_some());
        let awaits_clusters =
            matches!(kind, Kind::Listener | Kind::Routes) && is_pending(Kind::Cluster);
        let awaits_filters = kind == Kind::Listener && is_pending(Kind::Filter);
        self.subscriptions.get(&kind).is_some_and(|it| it.is_outdated)
            && !is_pending(kind)
            && !awaits_clusters
            && !awaits_filters
    }

    /// Returns the responses that can be sent now. `resources` computes all resources of a kind,
    /// gets the names to which the proxy has subscribed, and is only called where something may
    /// have changed. If it returns `None`, that kind and the later ones wait for the next call. A
    /// kind also waits while its last response is not acknowledged.
    pub fn respond(
        &mut self,
        mut resources: impl FnMut(Kind, &BTreeSet<String>) -> Option<Vec<Resource>>,
    ) -> Vec<DeltaDiscoveryResponse> {
        let mut responses = Vec::new();
        for kind in Kind::ALL {
            let removal = self.removal(kind);
            let is_due = self.is_due(kind);
            let Some(subscription) = self.subscriptions.get_mut(&kind).filter(|_| is_due) else {
                continue;
            };
            let Some(current) = resources(kind, &subscription.names) else { break };
            let (changed, removed) = subscription.update(kind, current, removal);
            if !std::mem::take(&mut subscription.awaits_first)
                && changed.is_empty()
                && removed.is_empty()
            {
                continue;
            }
            self.responses += 1;
            let nonce = self.responses.to_string();
            let names = changed.iter().map(|(resource, _)| resource.name.clone()).collect();
            subscription.pending = Some((nonce.clone(), names));
            if kind == Kind::Cluster {
                self.resend_endpoints(&changed);
            }
            let type_url = kind.type_url();
            let resources =
                changed.into_iter().map(|(resource, _)| discovered(resource, &type_url)).collect();
            responses.push(DeltaDiscoveryResponse {
                resources,
                type_url,
                nonce,
                removed_resources: removed,
            });
        }
        if !responses.is_empty() {
            self.bytes = self.subscriptions.values().map(|it| it.bytes()).sum();
        }
        responses
    }

    /// Resends the endpoints of a changed cluster, because Envoy waits for them without subscribing
    /// again.
    fn resend_endpoints(&mut self, clusters: &[(Resource, bool)]) {
        let Some(endpoints) = self.subscriptions.get_mut(&Kind::Endpoints) else { return };
        for (cluster, _) in clusters.iter().filter(|(_, is_update)| *is_update) {
            endpoints.is_outdated |= endpoints.known.remove(&cluster.name).is_some();
        }
    }

    /// Returns the resources and parts of route tables that the proxy has rejected, with kind and
    /// name.
    pub fn rejections(&self) -> impl Iterator<Item = (Kind, &str, &Rejection)> {
        let all = self.subscriptions.iter();
        all.flat_map(|(kind, it)| {
            let whole = it.rejected.iter().filter_map(|(name, all)| Some((&**name, all.first()?)));
            let parts = it.searches.values().flat_map(Search::rejections);
            whole.chain(parts).map(|(name, rejection)| (*kind, name, rejection))
        })
    }
}

/// Returns whether a secret comes from a peer or a user, so that it may be invalid.
fn is_foreign_secret(name: &str) -> bool {
    let is_of = |kind: EntryKind| name.starts_with(&gateway::secret_name(kind, ""));
    secrets::is_of_peer(name)
        || is_of(EntryKind::InlineCertificate)
        || is_of(EntryKind::FileSystemCertificate)
}

pub(crate) fn discovered(resource: Resource, type_url: &str) -> DiscoveredResource {
    let version = resource.version_text();
    let value = AnyMessage { type_url: type_url.to_owned(), value: resource.bytes };
    DiscoveredResource { version, resource: Some(value), name: resource.name }
}

impl Subscription {
    fn is_settled(&self) -> bool {
        self.pending.is_none() && !self.is_outdated
    }

    /// Handles the part of a request that is about the last response. Returns what was rejected.
    fn acknowledge(
        &mut self,
        kind: Kind,
        request: &DeltaDiscoveryRequest,
    ) -> Vec<(String, Rejection)> {
        let is_about = |(nonce, _): &mut (String, Vec<String>)| *nonce == request.response_nonce;
        let Some((_, sent)) = self.pending.take_if(is_about) else { return Vec::new() };
        if let Some((name, version)) = self.retries.pending.take() {
            if request.error_detail.is_some() {
                self.retries.failures_left = self.retries.failures_left.saturating_sub(1);
            } else {
                self.accept_retry(name, version);
            }
            return Vec::new();
        }
        let Some(error) = &request.error_detail else {
            for name in &sent {
                self.is_outdated |= self.searches.get_mut(name).is_some_and(Search::accept);
            }
            return Vec::new();
        };
        self.is_outdated = true;
        // The error does not reliably name the invalid resources, and Envoy may have skipped valid
        // ones. Secrets wait for their retry, because Envoy ignores one that it has seen.
        if kind != Kind::Secret && sent.len() > 1 {
            let halves = sent.chunks(sent.len().div_ceil(2)).rev();
            self.suspects.extend(halves.map(|half| half.iter().cloned().collect::<BTreeSet<_>>()));
            return Vec::new();
        }
        self.retries.ticks = 0;
        let mut rejections = Vec::new();
        for name in &sent {
            if let Some(Some(version)) = self.known.get(name) {
                let rejection = Rejection { version: *version, reason: error.message.clone() };
                if let Some(search) = self.searches.get_mut(name).filter(|it| it.has_suspects()) {
                    rejections.extend(search.reject(&rejection).map(|part| (part, rejection)));
                    self.known.remove(name);
                    continue;
                }
                self.rejected.entry(name.clone()).or_default().push(rejection.clone());
                rejections.push((name.clone(), rejection));
            }
        }
        rejections
    }

    /// Advances the drains, and starts a round of retries after backoffs that double up to a limit.
    fn tick(&mut self) {
        for ticks in self.draining.values_mut() {
            *ticks = ticks.saturating_sub(1);
            self.is_outdated |= *ticks == 0;
        }
        let retries = &mut self.retries;
        retries.ticks += 1;
        let is_due =
            retries.ticks.is_power_of_two() || retries.ticks.is_multiple_of(RESEND_TICKS_MAX);
        if !is_due || self.rejected.is_empty() {
            return;
        }
        if retries.queue.is_empty() {
            for (name, all) in &self.rejected {
                retries.queue.extend(all.iter().rev().map(|it| (name.clone(), it.version)));
            }
        }
        retries.failures_left = RESEND_FAILURES_MAX;
        self.is_outdated = true;
    }

    /// Returns the next rejected resource or replacement to try again.
    fn next_retry(&mut self, kind: Kind, current: &[Resource]) -> Option<Resource> {
        while self.retries.failures_left > 0 {
            let (name, version) = self.retries.queue.pop()?;
            let is_rejected = self
                .rejected
                .get(&name)
                .is_some_and(|all| all.iter().any(|it| it.version == version));
            if !is_rejected || !self.wants(&name) {
                continue;
            }
            let mut form = current.iter().find(|it| it.name == name);
            while let Some(resource) = form {
                if resource.version == version {
                    self.retries.attempts += 1;
                    let retry = match kind {
                        Kind::Secret => secrets::for_retry(resource, self.retries.attempts),
                        _ => Some(resource.clone()),
                    };
                    let Some(retry) = retry else { break };
                    self.retries.pending = Some((name, version));
                    return Some(retry);
                }
                form = match &resource.on_rejection {
                    OnRejection::Replace(next) => Some(&**next),
                    OnRejection::Keep | OnRejection::Remove => None,
                };
            }
        }
        None
    }

    /// Forgets the rejections of a version that the proxy now has, and the rejections of its
    /// replacements.
    fn accept_retry(&mut self, name: String, version: Version) {
        if let Some(all) = self.rejected.get_mut(&name) {
            let earlier = all.iter().take_while(|it| it.version != version).count();
            all.truncate(earlier);
        }
        self.known.insert(name, Some(version));
    }

    /// Returns what the proxy gets for a resource: the resource itself, or a replacement if the
    /// proxy has rejected it.
    fn accepted_form(&self, mut resource: Resource) -> Option<Resource> {
        let rejected = self.rejected.get(&resource.name).map(Vec::as_slice).unwrap_or_default();
        while rejected.iter().any(|rejection| rejection.version == resource.version) {
            match resource.on_rejection {
                OnRejection::Keep => break,
                OnRejection::Replace(replacement) => resource = *replacement,
                OnRejection::Remove => return None,
            }
        }
        Some(resource)
    }

    /// Gives placeholders the versions that the proxy has from an earlier stream, so that they are
    /// not sent. A placeholder that changes is sent, because its new settings may allow less.
    fn withhold_placeholders(&mut self, current: &mut [Resource]) {
        let earlier = self.withheld.take();
        let withheld = self.withheld.insert(BTreeMap::new());
        for Resource { name, version, .. } in current.iter_mut().filter(|it| it.is_placeholder) {
            if let Some(Some(kept)) = self.known.get(name.as_str())
                && earlier.as_ref().is_none_or(|all| all.get(name.as_str()) == Some(&*version))
            {
                withheld.insert(name.clone(), std::mem::replace(version, *kept));
            }
        }
    }

    /// Returns the resources to remove now, given the names of the current ones. The subscription
    /// stays outdated if a removal waits for other kinds.
    fn due_removals(&mut self, current: &BTreeSet<String>, removal: Removal) -> Vec<String> {
        let earlier = std::mem::take(&mut self.draining);
        self.is_outdated = false;
        let mut due = Vec::new();
        let present = self.known.iter().filter(|(_, version)| version.is_some());
        for (name, _) in present.filter(|(name, _)| !current.contains(*name)) {
            match (removal, earlier.get(name).copied()) {
                (Removal::Now, _) | (_, Some(0)) => due.push(name.clone()),
                (Removal::AfterOtherKinds, None) => self.is_outdated = true,
                (_, ticks) => {
                    self.draining.insert(name.clone(), ticks.unwrap_or(DRAIN_TICKS));
                }
            }
        }
        due
    }

    /// Compares what the proxy has with the current resources. Returns the changed ones, each with
    /// whether the proxy had another version, and the names of removed ones.
    fn update(
        &mut self,
        kind: Kind,
        mut current: Vec<Resource>,
        removal: Removal,
    ) -> (Vec<(Resource, bool)>, Vec<String>) {
        self.withhold_placeholders(&mut current);
        let searches = current.iter_mut().filter_map(|it| Some((it.search.take()?, &it.name)));
        self.searches = searches.map(|(search, name)| (name.clone(), *search)).collect();
        let mut earlier = std::mem::take(&mut self.rejected);
        for resource in &current {
            let first = earlier.get(&resource.name).and_then(|all| all.first());
            if first.is_some_and(|it| it.version == resource.version) {
                self.rejected.extend(earlier.remove_entry(&resource.name));
            }
        }
        if let Some(resource) = self.next_retry(kind, &current) {
            return (vec![(resource, true)], Vec::new());
        }
        let mut current: Vec<Resource> =
            current.into_iter().filter_map(|resource| self.accepted_form(resource)).collect();
        while let Some(group) = self.suspects.pop() {
            let found =
                current.iter().filter(|it| group.contains(&it.name) && self.wants(&it.name));
            let found: Vec<(Resource, bool)> = found.map(|it| (it.clone(), true)).collect();
            if !found.is_empty() {
                self.known.extend(found.iter().map(|(it, _)| (it.name.clone(), Some(it.version))));
                return (found, Vec::new());
            }
        }
        let names: BTreeSet<String> =
            current.iter().map(|resource| resource.name.clone()).collect();
        // Envoy stops at the first invalid secret, so foreign ones go last and one at a time.
        let goes_alone = |it: &Resource| kind == Kind::Secret && is_foreign_secret(&it.name);
        current.sort_by_cached_key(goes_alone);
        let mut changed = Vec::new();
        let mut has_more = false;
        for resource in current {
            if !self.wants(&resource.name) {
                continue;
            }
            if goes_alone(&resource) && !changed.is_empty() {
                has_more |= self.known.get(&resource.name) != Some(&Some(resource.version));
                continue;
            }
            let before = self.known.insert(resource.name.clone(), Some(resource.version)).flatten();
            if before != Some(resource.version) {
                changed.push((resource, before.is_some()));
            }
        }
        let mut removed = self.due_removals(&names, removal);
        self.is_outdated |= has_more;
        // Without an answer, Envoy would wait for a resource that does not exist.
        let unknown = self
            .names
            .iter()
            .filter(|name| !names.contains(*name) && !self.known.contains_key(*name));
        removed.extend(unknown.cloned().collect::<Vec<_>>());
        removed.sort_unstable();
        for name in &removed {
            if self.names.contains(name) {
                self.known.insert(name.clone(), None);
            } else {
                self.known.remove(name);
            }
        }
        (changed, removed)
    }
}

#[cfg(test)]
mod tests;
