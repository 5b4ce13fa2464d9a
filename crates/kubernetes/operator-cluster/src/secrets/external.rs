//! Gossip key and tokens for servers that run elsewhere. The user provides all of them, and the
//! operator neither creates nor rotates one.

use model::Token;
use operator_api::ConsulCluster;
use operator_api::security::SecretKey;
use operator_runtime::connect::connect_as_management;

use super::gossip::Keys;
use super::{InUse, SecretError, Store, StoredSecrets, acl};

impl Store<'_> {
    /// Reads the user's key and tokens. If one is wrong, the agents keep the previous one.
    pub(super) async fn read_external(
        &self,
        cluster: &ConsulCluster,
        in_use: &InUse,
        stored: &mut StoredSecrets,
    ) -> Result<(), SecretError> {
        let StoredSecrets { secret_values: values, rejected, .. } = stored;
        let mut or_previous = |new: Result<String, SecretError>, old: Option<&str>| match (new, old)
        {
            (Err(error), Some(old)) if error.needs_user_action() => {
                rejected.push(error.to_string());
                Ok(old.to_owned())
            }
            (new, _) => new,
        };
        let spec = &cluster.spec;
        if let Some(from) = &spec.gossip.secret_ref {
            let new = self.gossip_key_of_user(&from.name, &from.key).await;
            let primary = or_previous(new, in_use.gossip.as_deref())?;
            values.gossip = Some(Keys { primary, ..Keys::default() });
        }
        if let Some(from) = &spec.acl.agent_token {
            let old = in_use.agent.as_deref();
            values.agent = Token::new(or_previous(self.checked(cluster, from, old).await, old)?);
        }
        if let Some(from) = spec.acl.dns_token.as_ref().and_then(|it| it.secret_ref.as_ref()) {
            let old = in_use.dns.as_deref();
            values.dns =
                Some(Token::new(or_previous(self.checked(cluster, from, old).await, old)?));
        }
        Ok(())
    }

    /// Returns the token that the agents get. A changed one would reach all of them at once, so the
    /// servers must confirm it. Only the first one cannot wait: the operator asks through an agent.
    async fn checked(
        &self,
        cluster: &ConsulCluster,
        from: &SecretKey,
        old: Option<&str>,
    ) -> Result<String, SecretError> {
        let unsuitable = || SecretError::Format {
            from: from.clone(),
            expected: "a token of the external servers that has no access to ACLs",
        };
        let new = self.value(from).await?.ok_or_else(unsuitable)?;
        if old == Some(&*new) {
            return Ok(new);
        }
        let verdict = match connect_as_management(&self.client, cluster).await {
            Ok(client) => acl::suits_nodes(&client, &Token::new(&new)).await.ok(),
            Err(_) => None,
        };
        match verdict {
            Some(true) => Ok(new),
            Some(false) => Err(unsuitable()),
            // The status reports that the servers do not respond.
            None => Ok(old.map_or(new, str::to_owned)),
        }
    }
}
