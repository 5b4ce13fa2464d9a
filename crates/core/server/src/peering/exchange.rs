//! Protocol between peered clusters. One side dials and sends all requests, and the other side
//! responds. Each request contains the secret of the peering, so that any server of the other
//! cluster can forward it to its leader.

use model::{Peering, PeeringState, Token};
use state::View;

use crate::limits::PEER_SECRET_BYTES_MAX;
use crate::request::peering::{ImportedVersions, PeerCall};

/// Result of the authentication of a peer.
#[derive(Clone, Debug, PartialEq)]
pub enum Admission {
    /// The peer is authenticated.
    Admitted,
    /// The peer is authenticated once this change of the peering is written.
    Changed(Box<Peering>),
    /// The secret is invalid.
    Refused,
}

/// Authenticates a message by its secrets. The first message contains the one-time secret and the
/// permanent secret, which then replaces it. Repeating the first message is allowed, because its
/// response may have been lost.
#[must_use]
pub fn admit(peering: &Peering, call: &PeerCall) -> Admission {
    let is_known = matches(&peering.secret, &call.secret);
    if !is_known && !matches(&peering.establishment_secret, &call.establishment_secret) {
        return Admission::Refused;
    }
    if !(1..=PEER_SECRET_BYTES_MAX).contains(&call.secret.secret().len()) || peering.is_dialer() {
        return Admission::Refused;
    }
    if is_known && peering.state == PeeringState::Active {
        return Admission::Admitted;
    }
    let establishment_secret =
        if is_known { peering.establishment_secret.clone() } else { Token::default() };
    let state = PeeringState::Active;
    let changed =
        Peering { state, establishment_secret, secret: call.secret.clone(), ..peering.clone() };
    Admission::Changed(Box::new(changed))
}

/// Compares secrets in constant time. An empty secret never matches.
fn matches(known: &Token, given: &Token) -> bool {
    let digest = |token: &Token| {
        aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, token.secret().as_bytes())
    };
    let known_digest = digest(known);
    let given_digest = digest(given);
    let pairs = known_digest.as_ref().iter().zip(given_digest.as_ref());
    let difference = pairs.fold(0, |difference, (one, other)| difference | (one ^ other));
    !known.secret().is_empty() && std::hint::black_box(difference) == 0
}

/// Returns the services imported from a peer, with their versions.
#[must_use]
pub fn imported_versions(view: &View, peering: &Peering) -> ImportedVersions {
    let imported = view.imported_services(&peering.name);
    imported.map(|imported| (imported.service.service.clone(), imported.service.version)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::peering::PeerMessage;

    fn call(establishment_secret: &str, secret: &str) -> PeerCall {
        PeerCall {
            peering: "id".to_owned(),
            establishment_secret: Token::new(establishment_secret),
            secret: Token::new(secret),
            message: PeerMessage::Versions,
        }
    }

    #[test]
    fn the_one_time_secret_is_valid_once() {
        let pending = Peering { establishment_secret: Token::new("once"), ..Peering::default() };
        assert_eq!(admit(&pending, &call("guess", "a")), Admission::Refused);
        assert_eq!(admit(&pending, &call("", "")), Admission::Refused);
        assert_eq!(admit(&pending, &call("once", "")), Admission::Refused);
        let Admission::Changed(active) = admit(&pending, &call("once", "a")) else {
            panic!("not admitted")
        };
        assert_eq!(
            (active.state, active.establishment_secret.secret()),
            (PeeringState::Active, "")
        );
        assert_eq!(admit(&active, &call("once", "a")), Admission::Admitted, "the answer was lost");
        assert_eq!(
            admit(&active, &call("once", "b")),
            Admission::Refused,
            "somebody else has the token"
        );
        assert_eq!(admit(&active, &call("", "")), Admission::Refused);
    }

    #[test]
    fn the_old_secret_is_valid_until_a_new_token_is_used() {
        let active = Peering {
            state: PeeringState::Failing,
            establishment_secret: Token::new("second"),
            secret: Token::new("a"),
            ..Peering::default()
        };
        let Admission::Changed(revived) = admit(&active, &call("", "a")) else {
            panic!("not admitted")
        };
        assert_eq!(
            (revived.state, revived.establishment_secret.secret()),
            (PeeringState::Active, "second")
        );
        let Admission::Changed(renewed) = admit(&revived, &call("second", "b")) else {
            panic!("not admitted")
        };
        assert_eq!(admit(&renewed, &call("", "a")), Admission::Refused);
    }
}
