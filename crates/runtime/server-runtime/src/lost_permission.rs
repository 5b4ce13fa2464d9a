//! The leader's confirmation that the token of a proxy has lost a permission. The proxy then closes
//! after a grace period, so each doubt counts against the loss.

use model::{AclToken, Token};
use raft::node::ProposeError;
use rpc::message::Method;
use server::operation;
use server::request::Consistency;
use server::request::acl::ProxyPermission;

use crate::server::Server;

impl Server {
    /// Returns whether a token lacks a permission for another reason than a restore or replication
    /// lag.
    pub(crate) async fn has_lost_permission(
        &self,
        token: &Token,
        needed: &ProxyPermission,
    ) -> Result<bool, ProposeError> {
        self.raft.ready_to_read(Consistency::Consistent).await?;
        if let ProxyPermission::MissingInLinks { policies, roles } = needed.clone() {
            let view = self.raft.reader().view();
            let token = AclToken { policies, roles, ..AclToken::default() };
            return Ok(view.links_index(&token) > view.restore_index());
        }
        let caller = self.caller(token).map_err(ProposeError::Failed)?;
        // This index is read last, so that a restore in between counts.
        let is_lost = caller.has_lost(needed, self.raft.reader().load().restore_index());
        let Some(primary) = self.replicator().primary.as_ref().filter(|_| is_lost) else {
            return Ok(is_lost);
        };
        if !self.replicator().has_current_acls() {
            return Ok(false);
        }
        // Replication turns a restore in the primary datacenter into ordinary writes.
        let (asked, token) = match caller.token().filter(|it| it.local) {
            None => (ProxyPermission::MissingElsewhere, token.clone()),
            Some(local) if local.modify_index >= caller.permissions_index() => return Ok(true),
            Some(local) => {
                let (policies, roles) = (local.policies.clone(), local.roles.clone());
                (ProxyPermission::MissingInLinks { policies, roles }, Token::default())
            }
        };
        let (request, decoder) =
            operation::has_lost_permission(asked).into_request(&primary.datacenter, token);
        let response = self.datacenters().call(&request, Method::ToPrimary).await;
        response.and_then(|it| decoder.decode(it)).map_err(ProposeError::Failed)
    }
}
