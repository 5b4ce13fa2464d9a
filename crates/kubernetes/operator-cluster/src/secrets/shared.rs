//! Data shared with the primary datacenter: the gossip key, the certificate authority and the
//! tokens. They are copied to the cluster's own Secrets, by the operator or manually, so that they
//! are available while the primary datacenter is not.

use kube::Client;
use kube::api::Api;
use kube_support::lookup::Lookup as _;
use operator_api::names::Names;
use operator_api::{ConsulCluster, ConsulClusterSpec, TlsMode};

use super::authority::CertificateAuthority;
use super::data::Data;
use super::{SecretError, Store, refused};

/// Function that returns the name of a cluster's Secret.
type Naming = fn(&Names) -> String;

/// Updates the copies from the primary datacenter.
///
/// # Errors
/// Fails when the primary datacenter does not share its Secrets with this cluster, or when a Secret
/// exists in neither of them.
pub async fn take_over(
    client: &Client,
    own: &Store<'_>,
    cluster: &ConsulCluster,
) -> Result<(), SecretError> {
    let spec = &cluster.spec;
    let primary = match &spec.federation.cluster {
        Some(other) => primary(client, &Names::from(other), cluster).await?,
        None => None,
    };
    let theirs = primary.as_ref().map(|names| Store::new(client, names));
    for name in shared(spec) {
        let ours = name(own.names);
        let copy = own.read(&ours).await?;
        let original = match &theirs {
            Some(store) => store.read(&name(store.names)).await?,
            None => None,
        };
        match original {
            Some(original) if copy.as_ref().is_some_and(|copy| is_recreated(copy, &original)) => {
                let reason = format!(
                    "the primary datacenter was recreated with another CA, which the agents here do not trust: recreate this cluster with deletionPolicy Delete, or restore the Secret {ours} there"
                );
                return Err(SecretError::NotShared(reason));
            }
            Some(original) if copy.as_ref() != Some(&original) => {
                own.write(&ours, &original).await?;
            }
            None if copy.is_none() => return Err(SecretError::NotCopied { name: ours }),
            _ => {}
        }
    }
    Ok(())
}

/// Reports whether a CA does not succeed the previous one, so that the agents do not trust it.
/// False for all other Secrets.
fn is_recreated(old: &Data, new: &Data) -> bool {
    let old = CertificateAuthority::of(old);
    let new = CertificateAuthority::of(new);
    old.zip(new).is_some_and(|(old, new)| !new.trusted().contains(&old.current.certificate))
}

/// Returns the Secrets that are the same in all datacenters. The CA comes first: it determines
/// whether the others can be replaced.
fn shared(spec: &ConsulClusterSpec) -> Vec<Naming> {
    let all: [(bool, Naming); 4] = [
        (spec.tls.mode == TlsMode::OperatorManaged, Names::authority_secret),
        (spec.gossip.encrypted, Names::gossip_secret),
        (spec.acl.enabled, Names::management_token),
        (spec.acl.enabled, Names::agent_token),
    ];
    all.into_iter().filter(|(is_wanted, _)| *is_wanted).map(|(_, name)| name).collect()
}

/// Returns the names of the primary datacenter's cluster; `None` if it no longer exists, so that
/// the copies are used.
async fn primary(
    client: &Client,
    names: &Names,
    cluster: &ConsulCluster,
) -> Result<Option<Names>, SecretError> {
    let clusters: Api<ConsulCluster> = Api::namespaced(client.clone(), &names.namespace);
    let found = match clusters.find(&names.cluster).await {
        Err(kube::Error::Api(status)) if status.code == 403 => {
            let namespace = &names.namespace;
            return Err(SecretError::NotShared(format!(
                "the operator has no access to the namespace {namespace}: use spec.federation.join and copy the Secrets manually"
            )));
        }
        found => found.map_err(|source| refused(&names.cluster, source))?,
    };
    let Some(primary) = found else { return Ok(None) };
    match refusal(&primary, cluster) {
        Some(reason) => Err(SecretError::NotShared(reason)),
        None => Ok(Some(names.clone())),
    }
}

/// Returns the reason why a cluster cannot join the primary datacenter, if any.
fn refusal(primary: &ConsulCluster, cluster: &ConsulCluster) -> Option<String> {
    let Names { cluster: name, namespace } = Names::of(primary);
    let theirs = &primary.spec;
    let own = &cluster.spec;
    let ours = Names::of(cluster).namespace;
    if !theirs.federation.shared_with.contains(&ours) {
        return Some(format!(
            "{namespace}/{name} does not name {ours} in its spec.federation.sharedWith"
        ));
    }
    let same = [
        (
            "federation.primaryDatacenter",
            own.federation.primary_datacenter.as_ref() == Some(&theirs.datacenter),
        ),
        ("domain", own.domain == theirs.domain),
        ("gossip.encrypted", own.gossip.encrypted == theirs.gossip.encrypted),
        ("tls.mode", own.tls.mode == theirs.tls.mode),
        ("acl.enabled", own.acl.enabled == theirs.acl.enabled),
    ];
    let (field, _) = same.into_iter().find(|(_, is_same)| !is_same)?;
    Some(format!("spec.{field} must be the same as in the primary datacenter {namespace}/{name}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(namespace: &str, spec: &str) -> ConsulCluster {
        let text = format!(
            "{{apiVersion: concord.dev/v1alpha1, kind: ConsulCluster, metadata: {{name: consul, namespace: {namespace}}}, \
              spec: {spec}}}"
        );
        serde_yaml::from_str(&text).expect("a cluster of the right shape")
    }

    #[test]
    fn a_ca_can_be_succeeded_but_not_replaced() {
        let life = std::time::Duration::from_secs(365 * 24 * 3600);
        let first = CertificateAuthority::new("one", life, 0).expect("an authority");
        let second =
            first.next("one", life, Some("r"), 180, 1).expect("an authority").expect("a successor");
        let other = CertificateAuthority::new("one", life, 0).expect("an authority");
        assert!(!is_recreated(&first.data(), &second.data()));
        assert!(is_recreated(&first.data(), &other.data()));
        let old = Data::from([("key".into(), "a".into())]);
        let new = Data::from([("key".into(), "b".into())]);
        assert!(!is_recreated(&old, &new), "a gossip key tells nothing");
    }

    #[test]
    fn only_compatible_and_authorized_clusters_get_the_keys() {
        let second = "datacenter: dc2, federation: {primaryDatacenter: dc1, cluster: {name: consul, namespace: east}}";
        let primary = cluster("east", "{federation: {sharedWith: [west]}}");
        let reason = |namespace: &str, more: &str| {
            refusal(&primary, &cluster(namespace, &format!("{{{second}{more}}}")))
                .unwrap_or_default()
        };
        assert_eq!(reason("west", ""), "");
        assert!(reason("south", "").contains("does not name south"), "{}", reason("south", ""));
        assert!(reason("west", ", domain: other").contains("spec.domain"));
        assert!(reason("west", ", acl: {enabled: true}").contains("spec.acl.enabled"));
        let elsewhere = cluster("east", "{datacenter: dc3, federation: {sharedWith: [west]}}");
        let reason =
            refusal(&elsewhere, &cluster("west", &format!("{{{second}}}"))).unwrap_or_default();
        assert!(reason.contains("spec.federation.primaryDatacenter"), "{reason}");
    }
}
