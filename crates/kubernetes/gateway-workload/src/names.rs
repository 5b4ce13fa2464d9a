//! Names and labels of the objects of a gateway.

use model::digest::sha256;
use model::hex;

/// Value of the label `app.kubernetes.io/name`.
pub const PROGRAM: &str = "concord-gateway";
/// Label whose value is the same for all gateways of one kind and one cluster.
pub const FLEET_LABEL: &str = "concord.dev/gateway-fleet";
/// Label that selects the pods of one gateway.
pub(crate) const SELECTOR_LABEL: &str = "concord.dev/gateway";
/// Annotation of a pod with the service that it was started as.
pub(crate) const IDENTITY_ANNOTATION: &str = "concord.dev/gateway-identity";
/// Maximum length of the name of a Service, and of the value of a label.
const NAME_MAX: usize = 63;
/// End of the names of the objects of a Gateway.
const SUFFIX: &str = "-concord";
/// Bytes of the digest in a name that had to be changed.
const DIGEST_BYTES: usize = 6;

/// Returns the name of the Deployment, Service and ServiceAccount of a Gateway.
#[must_use]
pub fn object_name(gateway: &str) -> String {
    let name = format!("{gateway}{SUFFIX}");
    if name.len() <= NAME_MAX && name.starts_with(char::is_alphabetic) && !name.contains('.') {
        return name;
    }
    let end = format!("-{}{SUFFIX}", hex(&sha256(gateway).as_ref()[..DIGEST_BYTES]));
    let start = format!("g-{}", gateway.replace('.', "-"));
    start.chars().take(NAME_MAX - end.len()).chain(end.chars()).collect()
}

/// Returns the name of the Secret with the copies of the certificates of a Gateway.
#[must_use]
pub fn certificate_secret(gateway: &str) -> String {
    format!("{}-certificates", object_name(gateway))
}

/// Returns the name of the Secret with the ACL token, for the name of a Deployment.
#[must_use]
pub fn token_secret(deployment: &str) -> String {
    format!("{deployment}-token")
}

/// Returns the value that stands for the name of an owner in a label.
pub(crate) fn label_value(owner: &str) -> String {
    if owner.len() <= NAME_MAX { owner.to_owned() } else { object_name(owner) }
}
