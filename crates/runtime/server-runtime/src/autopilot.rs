//! Responses to requests about autopilot and usage.

use std::collections::BTreeMap;

use model::{AutopilotConfig, ServerId};
use server::endpoint::autopilot;
use server::request::{Cluster, Consistency, Response};

use crate::server::Server;

impl Server {
    /// Returns the current autopilot configuration.
    pub(super) fn autopilot_config(&self) -> AutopilotConfig {
        autopilot::config(&self.raft().reader().load())
    }

    /// Returns the number of registered objects.
    pub(super) fn usage(&self, consistency: Consistency) -> Response {
        let view = self.raft().reader().view();
        let meta = self.read_meta(view.index(), consistency);
        Response::Usage(meta, autopilot::usage(&view))
    }

    /// Returns the leader's response to a request about autopilot or usage.
    pub(super) fn autopilot_response(&self, request: &Cluster) -> Response {
        let config = self.autopilot_config();
        match request {
            Cluster::AutopilotHealth => {
                Response::AutopilotHealth(self.raft().autopilot_health(&config))
            }
            Cluster::AutopilotState => {
                Response::AutopilotState(self.raft().autopilot_state(&config, &self.metas()))
            }
            Cluster::Usage { .. } => self.usage(Consistency::Default),
            _ => Response::AutopilotConfig(config),
        }
    }

    /// Returns the node metadata of the servers.
    fn metas(&self) -> BTreeMap<ServerId, BTreeMap<String, String>> {
        let view = self.raft().reader().view();
        let servers = self.raft().configuration().servers;
        let meta =
            |server: model::RaftServer| Some((server.id, view.node(&server.node)?.meta.clone()?));
        servers.into_iter().filter_map(meta).collect()
    }
}
