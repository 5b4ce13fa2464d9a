//! `kubectl consul peer`: creates a `ConsulPeering` in two clusters, and copies the token.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams};
use kube::{Resource as _, ResourceExt as _};
use operator_api::cluster_ref::TOKEN_KEY;
use operator_api::peering::{PeeringStatus, READY, TOKEN_READY, token_digest};
use operator_api::{ConsulPeering, Peering, PeeringRole};
use serde_json::{Value, json};

use crate::arguments::{Arguments, PeerOptions};
use crate::cluster::Cluster;

/// Interval at which both resources are read.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Reasons of conditions that do not end without the user.
const FINAL_REASONS: [&str; 2] = ["NotPermitted", "Exists"];

/// Connects two clusters, or repairs their link.
pub(crate) async fn run(arguments: &Arguments, options: &PeerOptions) -> Result<String> {
    let [first, second] = &arguments.context[..] else {
        bail!(
            "pass --context twice after peer: first the cluster that accepts, then the one that dials"
        );
    };
    let for_first = cluster_set(options, second, &arguments.context)?;
    let for_second = cluster_set(options, first, &arguments.context)?;
    let mut progress = "waiting for the API servers".to_owned();
    let work = async {
        let one = find(arguments, 0).await?;
        let other = find(arguments, 1).await?;
        let accepting = settings(&one, first)?;
        let dialing = settings(&other, second)?;
        let east = &accepting.cluster_name;
        let west = &dialing.cluster_name;
        ensure!(east != west, "both clusters have the spec.peering.clusterName {east}; change one");
        let accept = Side::prepare(first, &one, west, PeeringRole::Accept, for_first).await?;
        let dial = Side::prepare(second, &other, east, PeeringRole::Dial, for_second).await?;
        ensure!(
            accepting.accepts(),
            "{first}: the ConsulCluster accepts no peers; set spec.peering.service, or swap the contexts"
        );
        // Neither cluster changes if one of them refuses its resource.
        for dry_run in [true, false] {
            accept.write(dry_run).await?;
            dial.write(dry_run).await?;
        }
        connect(&accept, &dial, &mut progress).await?;
        Ok(format!("{east} and {west} are peered\n"))
    };
    let result = tokio::time::timeout(options.timeout, Box::pin(work)).await;
    result.with_context(|| format!("not peered yet; repeat the command to continue\n{progress}"))?
}

/// Returns the cluster of the context with this index.
async fn find(arguments: &Arguments, index: usize) -> Result<Cluster> {
    let found = Box::pin(Cluster::find_nth(arguments, index)).await;
    found.with_context(|| arguments.context[index].clone())
}

fn settings<'a>(cluster: &'a Cluster, context: &str) -> Result<&'a Peering> {
    cluster.resource.spec.peering.as_ref().with_context(|| {
        let name = &cluster.name;
        format!("{context}: the ConsulCluster {name} has no name for peers; set spec.peering.clusterName")
    })
}

/// Returns the patch of `spec.clusterSet` for the resource that stands for the context `peer`.
fn cluster_set(options: &PeerOptions, peer: &str, contexts: &[String]) -> Result<Option<Value>> {
    if options.cluster_set_namespaces.is_empty() {
        return Ok(None);
    }
    let mut ranges = Vec::new();
    for entry in &options.endpoint_ranges {
        match entry.rsplit_once('=') {
            Some((context, list)) if context == peer => ranges.extend(list.split(',')),
            Some((context, _)) if contexts.iter().any(|it| it == context) => {}
            _ => bail!("--endpoint-ranges {entry} names none of the contexts; use CONTEXT=RANGE"),
        }
    }
    ensure!(
        !ranges.is_empty(),
        "a cluster set needs the pod addresses of both clusters; add --endpoint-ranges {peer}=RANGE"
    );
    Ok(Some(json!({"namespaces": options.cluster_set_namespaces, "endpointRanges": ranges})))
}

/// Next step towards a working link.
#[derive(Debug, PartialEq)]
enum Step {
    /// The link works with the newest token.
    Done,
    /// One side has a working link to a third cluster, which a token would replace.
    Occupied,
    /// The dialing side needs a token, or is still trying it.
    Connect,
}

fn step(accept: &PeeringStatus, dial: &PeeringStatus) -> Step {
    let ready = [accept, dial].map(|it| it.condition(READY).is_some_and(|it| it.status == "True"));
    let has_newest = accept.token_digest.is_some() && accept.token_digest == dial.token_digest;
    if accept.id != dial.peer_id && ready.contains(&true) {
        Step::Occupied
    } else if ready == [true, true] && has_newest {
        Step::Done
    } else {
        Step::Connect
    }
}

/// Copies tokens until both sides report a working link. `progress` has the last printed state.
async fn connect(accept: &Side<'_>, dial: &Side<'_>, progress: &mut String) -> Result<()> {
    // Only the servers know whether an earlier token is still unused.
    let mut needs_new_token = accept.before.is_some();
    let mut has_begun = false;
    loop {
        let one = accept.read().await?;
        let other = dial.read().await?;
        let mut state = format!("{}\n{}", accept.describe(&one)?, dial.describe(&other)?);
        let observed = accept.observation(&one).zip(dial.observation(&other));
        match observed.map(|(accept, dial)| step(accept, dial)) {
            Some(Step::Done) => return Ok(()),
            Some(Step::Occupied) if !has_begun => state.push_str(
                "\none side has not noticed the end of its link yet, or is peered with another cluster \
                 of this name; in that case, change spec.peering.clusterName",
            ),
            None | Some(Step::Occupied) => {}
            Some(Step::Connect) => {
                has_begun = true;
                if let Some(token) = accept.issued_token(&one).await? {
                    if std::mem::take(&mut needs_new_token) {
                        accept.discard_token(&one).await?;
                    } else {
                        dial.store_token(&other, token).await?;
                    }
                }
            }
        }
        for line in state.lines().filter(|line| !progress.lines().any(|old| old == *line)) {
            eprintln!("{line}");
        }
        *progress = state;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// One of the two clusters.
struct Side<'a> {
    context: &'a str,
    /// Name of the other cluster, and so of the resource.
    peer: &'a str,
    peerings: Api<ConsulPeering>,
    secrets: Api<Secret>,
    /// The resource before this command.
    before: Option<ConsulPeering>,
    /// Fields to set. An existing resource keeps the others.
    spec: Value,
}

impl<'a> Side<'a> {
    async fn prepare(
        context: &'a str,
        cluster: &Cluster,
        peer: &'a str,
        role: PeeringRole,
        cluster_set: Option<Value>,
    ) -> Result<Self> {
        let peerings: Api<ConsulPeering> =
            Api::namespaced(cluster.kube.clone(), &cluster.namespace);
        let before = peerings.get_opt(peer).await.with_context(|| context.to_owned())?;
        let mut spec = json!({"cluster": {"name": cluster.name}, "role": role});
        match &before {
            Some(before) => ensure!(
                before.spec.role == role,
                "{context}: consulpeering/{peer} has the other role; swap the contexts, or delete it"
            ),
            None => {
                spec["token"] = json!({"name": format!("{peer}-peering-token"), "key": TOKEN_KEY});
            }
        }
        if let Some(cluster_set) = cluster_set {
            spec["clusterSet"] = cluster_set;
        }
        let secrets = Api::namespaced(cluster.kube.clone(), &cluster.namespace);
        Ok(Self { context, peer, peerings, secrets, before, spec })
    }

    fn failed(&self, action: &str) -> String {
        format!("{}: cannot {action} consulpeering/{}", self.context, self.peer)
    }

    async fn write(&self, dry_run: bool) -> Result<()> {
        let written = if self.before.is_some() {
            let params = PatchParams { dry_run, ..PatchParams::default() };
            self.peerings.patch(self.peer, &params, &Patch::Merge(json!({"spec": self.spec}))).await
        } else {
            let resource =
                ConsulPeering::new(self.peer, serde_json::from_value(self.spec.clone())?);
            self.peerings.create(&PostParams { dry_run, ..PostParams::default() }, &resource).await
        };
        written.map(drop).with_context(|| self.failed("write"))
    }

    async fn read(&self) -> Result<ConsulPeering> {
        self.peerings.get(self.peer).await.with_context(|| self.failed("read"))
    }

    /// Returns the status if the operator has measured it since the start of this command.
    fn observation<'r>(&self, resource: &'r ConsulPeering) -> Option<&'r PeeringStatus> {
        let old = self.before.as_ref().and_then(|it| it.status.as_ref()?.observed_at.as_ref());
        current_status(resource).filter(|status| status.observed_at.as_ref() != old)
    }

    /// Returns a line about the state of the resource. Fails if waiting cannot help.
    fn describe(&self, resource: &ConsulPeering) -> Result<String> {
        let name = format!("{}: consulpeering/{}", self.context, self.peer);
        let is_fresh = self.observation(resource).is_some();
        let Some(condition) = current_status(resource).and_then(|status| {
            let problem = status.condition(TOKEN_READY).filter(|it| it.status != "True");
            problem.or_else(|| status.condition(READY).filter(|_| is_fresh))
        }) else {
            return Ok(format!("{name}: waiting for the operator"));
        };
        let line = format!("{name}: {}", condition.message);
        // A condition from before this command may have been resolved.
        let is_new = is_fresh
            || self
                .before
                .as_ref()
                .is_none_or(|it| it.meta().generation != resource.meta().generation);
        match condition.reason.as_str() {
            reason if is_new && FINAL_REASONS.contains(&reason) => bail!(line),
            // Their messages advise what this command does.
            "NoToken" | "Terminated" | "Rejected" => Ok(format!("{name}: needs a new token")),
            "WaitingForPeer" => Ok(format!("{name}: waiting for the peer")),
            _ => Ok(line),
        }
    }

    async fn secret(&self, resource: &ConsulPeering) -> Result<Option<Secret>> {
        let found = self.secrets.get_opt(&resource.spec.token.name).await;
        found.with_context(|| self.failed("read the token of"))
    }

    /// Returns the token in the Secret if the operator has issued it, so that no other Secret is
    /// ever copied or deleted.
    async fn issued_token(&self, resource: &ConsulPeering) -> Result<Option<ByteString>> {
        let Some(digest) = current_status(resource).and_then(|it| it.token_digest.as_ref()) else {
            return Ok(None);
        };
        let token =
            self.secret(resource).await?.and_then(|it| it.data?.remove(&resource.spec.token.key));
        Ok(token.filter(|token| token_digest(&token.0) == *digest))
    }

    async fn discard_token(&self, resource: &ConsulPeering) -> Result<()> {
        let deleted =
            self.secrets.delete(&resource.spec.token.name, &DeleteParams::default()).await;
        deleted.with_context(|| self.failed("delete the token of"))?;
        eprintln!("{}: requested a new token", self.context);
        Ok(())
    }

    async fn store_token(&self, resource: &ConsulPeering, token: ByteString) -> Result<()> {
        let place = &resource.spec.token;
        let live = self.secret(resource).await?;
        let old = live.as_ref().and_then(|it| it.data.as_ref()?.get(&place.key));
        if old == Some(&token) {
            return Ok(());
        }
        // The author of a resource can name a Secret that only the user of this command may change.
        ensure!(
            old.is_none_or(|old| is_peering_token(&old.0)),
            "{}: the Secret {} holds something else than a peering token; delete it, or change spec.token",
            self.context,
            place.name
        );
        let mut secret =
            Secret { data: Some([(place.key.clone(), token)].into()), ..Secret::default() };
        secret.metadata.name = Some(place.name.clone());
        let written = if live.is_some() {
            self.secrets.patch(&place.name, &PatchParams::default(), &Patch::Merge(&secret)).await
        } else {
            secret.owner_references_mut().extend(resource.owner_ref(&()));
            self.secrets.create(&PostParams::default(), &secret).await
        };
        written.with_context(|| self.failed("write the token of"))?;
        eprintln!("{}: copied the token to secret/{}", self.context, place.name);
        Ok(())
    }
}

/// Returns the status if it describes the current spec.
fn current_status(resource: &ConsulPeering) -> Option<&PeeringStatus> {
    let status = resource.status.as_ref()?;
    (Some(status.condition(READY)?.observed_generation) == resource.meta().generation)
        .then_some(status)
}

fn is_peering_token(bytes: &[u8]) -> bool {
    model::decode_base64(text_file::decode_lossy(bytes).trim()).is_ok_and(|json| {
        serde_json::from_slice::<Value>(&json).is_ok_and(|token| token["PeerID"].is_string())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(id: &str, digest: &str, ready: &str) -> PeeringStatus {
        let ready = json!({"type": READY, "status": ready, "reason": "", "message": ""});
        let status = json!({"id": id, "peerID": id, "tokenDigest": digest, "conditions": [ready]});
        serde_json::from_value(status).unwrap()
    }

    #[test]
    fn a_working_link_to_a_third_cluster_is_never_replaced() {
        let active = status("1", "a", "True");
        assert_eq!(step(&active, &active), Step::Done);
        assert_eq!(step(&active, &status("1", "old", "True")), Step::Connect);
        assert_eq!(step(&active, &status("1", "a", "False")), Step::Connect);
        assert_eq!(step(&active, &PeeringStatus::default()), Step::Occupied);
        assert_eq!(step(&status("2", "b", "False"), &active), Step::Occupied);
        assert_eq!(step(&status("2", "b", "False"), &status("1", "a", "False")), Step::Connect);
    }

    #[test]
    fn each_resource_gets_the_ranges_of_its_peer() {
        let for_peer_b = |ranges: &str| {
            let options = PeerOptions {
                cluster_set_namespaces: vec!["shop".to_owned()],
                endpoint_ranges: ranges.split(' ').map(str::to_owned).collect(),
                timeout: Duration::ZERO,
            };
            cluster_set(&options, "b", &["a".to_owned(), "b".to_owned()])
        };
        let set = for_peer_b("a=10.1.0.0/16 b=10.2.0.0/16,fd00::/64").unwrap().unwrap();
        assert_eq!(set["endpointRanges"], json!(["10.2.0.0/16", "fd00::/64"]));
        assert!(for_peer_b("a=10.1.0.0/16").is_err());
        assert!(for_peer_b("b=10.2.0.0/16 c=10.3.0.0/16").is_err());
    }
}
