//! Check of a token before a large request is read. It does not replace the authorization of the
//! request.

use budget::Principal;
use model::{ANONYMOUS_ACCESSOR, Token};
use server::acl::{AclQuery, AclResponse, Caller};
use server::request::{
    Action, Body, Consistency, ErrorKind, Query, ReadOptions, Request, RequestError, Response, Rows,
};

/// Returns the identity under which the admission controller counts a caller.
#[must_use]
pub fn principal(caller: &Caller) -> Principal {
    match caller.accessor() {
        "" | ANONYMOUS_ACCESSOR if caller.is_authenticated() => Principal::Anonymous,
        "" | ANONYMOUS_ACCESSOR => Principal::Unverified,
        accessor => Principal::Token(accessor.into()),
    }
}

/// Returns the error for a large request of a caller that can only read and log in.
#[must_use]
pub fn too_large() -> RequestError {
    RequestError::new(
        ErrorKind::Denied,
        "Permission denied: a request of this size needs an ACL token",
    )
}

/// Returns the request that asks the servers of a datacenter about a token.
#[must_use]
pub fn request(datacenter: String, token: Token) -> Request {
    let options = ReadOptions { consistency: Consistency::Stale, ..ReadOptions::default() };
    Request {
        datacenter,
        token,
        action: Action::Read(options, Query::Acl(AclQuery::CallerPermissions)),
    }
}

/// Checks the response to [`request`].
///
/// # Errors
/// Returns [`too_large`] if the caller has no token.
pub fn check(response: &Response) -> Result<(), RequestError> {
    match response {
        Response::Read(_, Body::Rows(Rows::Acl(AclResponse::CallerPermissions(found))))
            if found.everything || !["", ANONYMOUS_ACCESSOR].contains(&found.accessor.as_str()) =>
        {
            Ok(())
        }
        _ => Err(too_large()),
    }
}
