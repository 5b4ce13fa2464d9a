//! Incremental form of [`crate::pods::instances`]: a change only evaluates the pods that it affects.
//!
//! The caller passes changes to the `set_` functions, calls [`MeshIndex::assign`] if necessary, and
//! then takes all results of [`MeshIndex::next_update`]. Instances are large, so none is stored.

mod endpoints;
mod routes;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Namespace, Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use mesh_node::routing::ServiceRoute;

pub use self::endpoints::service_of;
use self::endpoints::{EndpointIndex, is_ready};
use self::routes::RouteIndex;
use crate::cached_pod::CachedPod;
use crate::identity::{Claim, Identity};
use crate::multi_map::MultiMap;
use crate::pods::{self, Candidate};
use crate::teams::Roster;
use crate::workers::Role;
use crate::{Instance, Instances, annotations};

/// Namespace and name of an object.
pub type ObjectName = (String, String);
/// Pod of the mesh, with the settings of its namespace, and its service.
pub type Member = (Arc<Pod>, Identity);
type Uid = Arc<str>;

/// New state of a pod. It replaces earlier updates of the same pod.
pub struct PodUpdate {
    /// UID of the pod.
    pub uid: Arc<str>,
    /// The pod with its service; `None` if it is not in the mesh.
    pub member: Option<Member>,
    /// Its instance and its proxy, as far as it has them.
    pub instances: Instances,
}

/// Pods with the same claim.
#[derive(Default)]
struct Claimants {
    /// Creation times and UIDs.
    pods: BTreeSet<(i64, Uid)>,
    identity: Option<Identity>,
}

impl Claimants {
    fn uids(&self) -> impl Iterator<Item = Uid> {
        self.pods.iter().map(|(_, uid)| Arc::clone(uid))
    }
}

/// Objects of Kubernetes that decide about the instances of the mesh.
#[derive(Default)]
pub struct MeshIndex {
    /// Namespaces in the mesh.
    namespaces: BTreeMap<String, Arc<Namespace>>,
    /// Pods of all namespaces. The other fields only have those in the mesh's namespaces.
    pods: BTreeMap<Uid, Arc<CachedPod>>,
    by_address: MultiMap<String, Uid>,
    claims: BTreeMap<Claim, Claimants>,
    excluded: BTreeSet<Uid>,
    /// Service in lower case and role of each evaluated pod, and the reverse.
    roles: BTreeMap<Uid, (String, Role)>,
    by_role: MultiMap<(String, Role), Uid>,
    endpoints: EndpointIndex,
    routes: RouteIndex,
    /// Pods that must be evaluated.
    stale: BTreeSet<Uid>,
    /// Teams, for the names of upstreams.
    roster: Roster,
    is_assigned: bool,
    /// Namespaces outside of the mesh, as `NAME/*`.
    outside: BTreeSet<String>,
    has_current_lists: bool,
}

impl MeshIndex {
    /// Notes whether a namespace exists outside of the mesh. Node proxies let the pods of a
    /// namespace wait that is in neither list.
    pub fn set_outside(&mut self, name: &str, is_outside: bool) {
        let pods = format!("{name}{}", model::mesh_pod::ALL_PODS);
        let has_changed =
            if is_outside { self.outside.insert(pods) } else { self.outside.remove(&pods) };
        self.has_current_lists &= !has_changed;
    }

    /// Stores a namespace of the mesh, or removes one that is not in it.
    pub fn set_namespace(&mut self, name: &str, new: Option<Arc<Namespace>>) {
        if self.namespaces.get(name) == new.as_ref() {
            return;
        }
        self.routes.expire_namespace(name);
        let is_member = new.is_some();
        match new {
            Some(new) => self.namespaces.insert(name.to_owned(), new),
            None => self.namespaces.remove(name),
        };
        for pod in Vec::from_iter(self.pods.values().filter(|it| it.namespace == name).cloned()) {
            self.link(&pod, is_member);
            self.drop_unused(&pod.claim);
        }
        self.expire_settings();
    }

    /// Stores the teams of the last assignment.
    pub fn set_roster(&mut self, new: Roster) {
        let has_same_list = self.roster.listed == new.listed;
        for (claim, claimants) in &self.claims {
            if !has_same_list
                || self.roster.qualifies(&claim.namespace) != new.qualifies(&claim.namespace)
            {
                self.stale.extend(claimants.uids());
            }
        }
        self.roster = new;
    }

    /// Returns whether [`Self::open_claims`] has a result.
    #[must_use]
    pub fn needs_assignment(&self) -> bool {
        !self.is_assigned
    }

    /// Stores or removes a pod.
    pub fn set_pod(&mut self, uid: &str, new: Option<&Arc<CachedPod>>) {
        let old = match new {
            Some(new) => self.pods.insert(Arc::clone(&new.uid), Arc::clone(new)),
            None => self.pods.remove(uid),
        };
        let was_excluded = self.excluded.contains(uid);
        for (pod, is_present) in [(old.as_ref(), false), (new, true)] {
            if let Some(pod) = pod.filter(|pod| self.namespaces.contains_key(&pod.namespace)) {
                self.link(pod, is_present);
            }
        }
        if let Some(old) = old {
            self.drop_unused(&old.claim);
        }
        self.has_current_lists &= was_excluded == self.excluded.contains(uid);
    }

    /// Adds a pod to the indexes, or removes it from them.
    fn link(&mut self, pod: &CachedPod, is_present: bool) {
        let uid = || Arc::clone(&pod.uid);
        if pod.is_excluded && is_present {
            self.excluded.insert(uid());
        } else {
            self.excluded.remove(&pod.uid);
        }
        if !pod.takes_part {
            return;
        }
        self.stale.insert(uid());
        for address in &pod.addresses {
            self.by_address.set(address.clone(), uid(), is_present);
        }
        let claimants = self.claims.entry(pod.claim.clone()).or_default();
        self.is_assigned &= claimants.identity.is_some();
        if is_present {
            claimants.pods.insert((pod.created, uid()));
        } else {
            claimants.pods.remove(&(pod.created, uid()));
        }
    }

    fn drop_unused(&mut self, claim: &Claim) {
        if self.claims.get(claim).is_some_and(|it| it.pods.is_empty()) {
            self.claims.remove(claim);
            self.is_assigned = false;
        }
    }

    /// Stores or removes a Service.
    pub fn set_service(&mut self, name: &ObjectName, new: Option<Arc<Service>>) {
        self.routes.set_service(name, new.as_ref());
        match new {
            Some(new) => self.endpoints.services.insert(name.clone(), new),
            None => self.endpoints.services.remove(name),
        };
        let listed = self.endpoints.endpoints(name).filter_map(|it| it.addresses.first());
        self.stale.extend(listed.flat_map(|address| self.by_address.get(address)).cloned());
        let first = Claim { namespace: name.0.clone(), ..Claim::default() };
        for (claim, all) in self.claims.range(first..).take_while(|it| it.0.namespace == name.0) {
            if all.identity.iter().flat_map(|it| namesakes(claim, it)).any(|it| it == name.1) {
                self.stale.extend(all.uids());
            }
        }
    }

    /// Stores or removes an EndpointSlice.
    pub fn set_slice(&mut self, name: ObjectName, new: Option<&Arc<EndpointSlice>>) {
        if let Some(service) =
            new.or(self.endpoints.slices.get(&name)).and_then(|it| service_of(it))
        {
            self.routes.expire(service);
        }
        for address in self.endpoints.set_slice(name, new) {
            self.stale.extend(self.by_address.get(&address).cloned());
        }
    }

    /// Notes that the inputs of the assignment and of the lists may have changed.
    pub fn expire_settings(&mut self) {
        (self.is_assigned, self.has_current_lists) = (false, false);
    }

    /// Returns the names of the namespaces in the mesh.
    #[must_use]
    pub fn namespaces(&self) -> BTreeSet<String> {
        self.namespaces.keys().cloned().collect()
    }

    /// Returns all claims, the oldest first, if they need a new assignment. Further replicas of a
    /// workload need none.
    #[must_use]
    pub fn open_claims(&self) -> Option<Vec<Claim>> {
        (!self.is_assigned).then(|| {
            let mut all = Vec::from_iter(&self.claims);
            all.sort_by_key(|&(_, claimants)| claimants.pods.first());
            all.into_iter().map(|(claim, _)| claim.clone()).collect()
        })
    }

    /// Stores the identities for the result of [`Self::open_claims`].
    pub fn assign(&mut self, claims: &[Claim], identities: Vec<Identity>) {
        for (claim, identity) in claims.iter().zip(identities) {
            if let Some(claimants) = self.claims.get_mut(claim)
                && claimants.identity.as_ref() != Some(&identity)
            {
                claimants.identity = Some(identity);
                self.stale.extend(claimants.uids());
            }
        }
        self.is_assigned = true;
    }

    /// Returns the instances that list the namespaces, if they may have changed since the last call.
    pub fn take_lists(&mut self, operator: &str) -> Option<Instances> {
        (!std::mem::replace(&mut self.has_current_lists, true)).then(|| {
            let outside = self.outside.iter().map(String::as_str);
            pods::lists(
                &self.namespaces(),
                self.excluded.iter().map(|it| &**it).chain(outside),
                operator,
            )
        })
    }

    /// Evaluates one of the pods that changes have affected; `None` if all are current.
    pub fn next_update(&mut self) -> Option<PodUpdate> {
        let uid = self.stale.pop_first()?;
        let (member, candidate) = self.evaluate(&uid).unzip();
        let candidate = candidate.flatten();
        self.set_role(&uid, candidate.as_ref().map(|it| (it.service(), it.role)));
        let instances = member.as_ref().map(|(pod, _)| self.finish(pod, candidate));
        let own = instances.as_ref().and_then(|all| all.get(&*uid));
        self.routes.set_pod(&uid, member.as_ref().map(|(pod, _)| &**pod).zip(own));
        Some(PodUpdate { uid, member, instances: instances.unwrap_or_default() })
    }

    /// Evaluates one of the Services that changes have affected, after all pods. Returns the ID of its
    /// [`ServiceRoute`] in the catalog, and that instance if the Service is routed.
    pub fn next_route(&mut self) -> Option<(String, Option<Instance>)> {
        // Ready endpoints without a pod in the mesh are outside of it, and must stay reachable.
        self.routes.next_update(|name| {
            self.namespaces.contains_key(&name.0) && !self.endpoints.endpoints(name).any(is_ready)
        })
    }

    /// Learns from a registered instance to which service a Service without pods belongs.
    pub fn recall_route(&mut self, instance: &Instance) {
        if let Some(route) = ServiceRoute::of(&instance.meta) {
            self.routes.recall(route);
        }
    }

    /// Returns the instances of a pod again.
    #[must_use]
    pub fn instances(&self, uid: &str) -> Instances {
        self.evaluate(uid).map(|((pod, _), found)| self.finish(&pod, found)).unwrap_or_default()
    }

    /// Returns a pod.
    #[must_use]
    pub fn pod(&self, uid: &str) -> Option<Pod> {
        self.pods.get(uid).map(|pod| pod.decode())
    }

    fn evaluate(&self, uid: &str) -> Option<(Member, Option<Candidate>)> {
        let cached = self.pods.get(uid).filter(|pod| pod.takes_part)?;
        let identity = self.claims.get(&cached.claim)?.identity.clone()?;
        let mut pod = Arc::new(cached.decode());
        annotations::inherit(&mut pod, self.namespaces.get(&cached.namespace)?);
        crate::envoy::resolve_upstreams(&mut pod, &self.roster);
        let list = self.endpoints.around(cached, namesakes(&cached.claim, &identity));
        let candidate = Candidate::of(&pod, &identity.service, &list);
        Some(((pod, identity), candidate))
    }

    fn finish(&self, pod: &Pod, candidate: Option<Candidate>) -> Instances {
        let Some(candidate) = candidate else { return Instances::new() };
        let has_server = self.by_role.has(&(candidate.service(), Role::Server));
        candidate.instances(pod, has_server)
    }

    fn set_role(&mut self, uid: &Uid, new: Option<(String, Role)>) {
        let old = match new.clone() {
            Some(new) => self.roles.insert(Arc::clone(uid), new),
            None => self.roles.remove(uid),
        };
        if old == new {
            return;
        }
        for (key, is_present) in [(old, false), (new, true)] {
            let Some(key) = key else { continue };
            let had_any = self.by_role.has(&key);
            self.by_role.set(key.clone(), Arc::clone(uid), is_present);
            if key.1 == Role::Server && had_any != self.by_role.has(&key) {
                self.stale.extend(self.by_role.get(&(key.0, Role::Unknown)).cloned());
            }
        }
    }
}

/// Returns the names of the Services that can affect pods without listing them.
fn namesakes<'a>(claim: &'a Claim, identity: &'a Identity) -> impl Iterator<Item = String> {
    claim.requested.iter().chain([&identity.service]).map(|name| name.to_ascii_lowercase())
}
