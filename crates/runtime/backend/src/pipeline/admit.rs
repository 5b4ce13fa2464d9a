//! Admission: the memory of a request, and the permit to decode a large one.

use budget::limits::{DECODED_FREE_BYTES, REQUEST_OVERHEAD_BYTES};
use budget::{Account, Class, Flow, Overloaded, Permit, Queue, Reservation};
use model::Token;
use server::request::{ErrorKind, RequestError};

use super::{Lifetime, Work};
use crate::acl_resolver::AclResolver;
use crate::authentication;

/// Returns the error for a request that exceeds a budget.
#[must_use]
pub fn busy(error: Overloaded) -> RequestError {
    RequestError::new(ErrorKind::Busy, String::from(error))
}

/// Checks that a caller may send a large request. `elsewhere` is the destination if it is another
/// datacenter.
///
/// # Errors
/// Fails if the caller has no valid token, or no server can verify it.
pub async fn authenticate_large(
    resolver: &AclResolver,
    token: Token,
    elsewhere: Option<&str>,
) -> Result<(), RequestError> {
    match resolver.caller(&token).await {
        Ok(caller) if caller.is_authenticated() => Ok(()),
        Ok(_) if elsewhere.is_none() => Err(authentication::too_large()),
        // The token may be newer than the cache of this agent, or local to another datacenter.
        Ok(_) | Err(_) => {
            let datacenter = elsewhere.unwrap_or_default();
            let asked = resolver.backend().send(datacenter, token, authentication::request());
            authentication::check(&asked.await?.1)
        }
    }
}

/// Permission to decode a request.
#[derive(Default)]
pub struct Decoding {
    bytes: usize,
    /// The reservation covers a large request while it waits, and later its response.
    large: Option<(Reservation, Permit)>,
}

impl Decoding {
    /// Waits until a request may be decoded that then takes `bytes`. A small one never waits,
    /// because its content decides its priority.
    ///
    /// # Errors
    /// Fails if the agent is overloaded.
    pub async fn admit(account: &Account, bytes: usize) -> Result<Self, RequestError> {
        if bytes <= DECODED_FREE_BYTES {
            return Ok(Self::unneeded(bytes));
        }
        let large = Box::pin(async {
            let waiting = REQUEST_OVERHEAD_BYTES + DECODED_FREE_BYTES;
            let memory = account.reserve(Class::Request, waiting).await?;
            Ok((memory, account.enqueue(Queue::Decoding, bytes).await?))
        });
        Ok(Self { bytes, large: Some(large.await.map_err(busy)?) })
    }

    /// Stands for a request that takes `bytes`, and whose protocol limits their number.
    #[must_use]
    pub fn unneeded(bytes: usize) -> Self {
        Self { bytes, large: None }
    }
}

/// Memory of an admitted request.
#[derive(Default)]
pub struct Admission {
    /// The request itself.
    pub memory: Reservation,
    permit: Permit,
    can_be_shed: bool,
}

impl Admission {
    /// Waits for the memory of a request.
    ///
    /// # Errors
    /// Fails if the agent is overloaded.
    pub async fn new(
        account: &Account,
        work: &Work,
        Decoding { bytes, large }: Decoding,
    ) -> Result<Self, RequestError> {
        let (class, bytes) = (work.class(account.flow()), REQUEST_OVERHEAD_BYTES + bytes);
        let memory = match large {
            Some((memory, permit)) if work.lifetime == Lifetime::Brief => {
                return Ok(Self { memory, permit, can_be_shed: false });
            }
            // Others wait for the permit, so a request that waits must count its memory itself.
            Some(held) => {
                drop(held);
                account.try_reserve(class, bytes)
            }
            None => account.reserve(class, bytes).await,
        };
        let can_be_shed = class <= Class::LockWatch;
        Ok(Self { memory: memory.map_err(busy)?, permit: Permit::default(), can_be_shed })
    }

    /// Counts a body that arrived after the admission, and waits until it may be decoded. `bytes`
    /// is its decoded size, and `head_bytes` the size of the rest of the request.
    ///
    /// # Errors
    /// Fails if the agent is overloaded.
    pub async fn add_body(
        &mut self,
        account: impl FnOnce() -> Account,
        head_bytes: usize,
        bytes: usize,
    ) -> Result<(), Overloaded> {
        if bytes <= DECODED_FREE_BYTES {
            return self.memory.resize_or_wait(REQUEST_OVERHEAD_BYTES + head_bytes + bytes).await;
        }
        self.permit = account().enqueue(Queue::Decoding, bytes).await?;
        Ok(())
    }

    /// Returns the result of a request, or an error once others need its memory more.
    ///
    /// # Errors
    /// Also returns the error of `work`.
    pub async fn unless_shed<T>(
        &self,
        work: impl Future<Output = Result<T, RequestError>> + Unpin,
    ) -> Result<T, RequestError> {
        tokio::select! {
            biased;
            result = work => result,
            error = self.memory.shed(), if self.can_be_shed => Err(busy(error)),
        }
    }

    /// Returns the memory for a response that waits to be sent, which can no longer be shed.
    #[must_use]
    pub fn into_response(self, caller: &Flow) -> Reservation {
        if self.can_be_shed {
            self.memory.reassign(caller, Class::Response);
        }
        self.memory
    }
}
