//! Circumstances of a request that affect its response.

use crate::Name;
use crate::question::Question;
use crate::settings::DnsSettings;

/// Inputs of a response besides the rows.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    /// Request.
    pub question: &'a Question,
    /// DNS settings of the agent.
    pub settings: &'a DnsSettings,
    /// Client address, if known.
    pub client: Option<std::net::IpAddr>,
    /// Transport of the response.
    pub transport: Transport,
    /// Seconds since 1970, used as the serial number of the zone.
    pub unix_seconds: u32,
}

impl<'a> Context<'a> {
    /// Returns the domain that contains the requested name, or else the main one. If one domain
    /// contains the other, the longer one applies.
    pub(crate) fn domain(self) -> &'a Name {
        let main = &self.settings.domain;
        let depth = |domain: &Name| {
            self.question.name.labels_before(domain).map_or(usize::MAX, |labels| labels.len())
        };
        self.settings.alt_domain.as_ref().filter(|other| depth(other) < depth(main)).unwrap_or(main)
    }
}

/// Transport of the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// UDP datagram.
    Udp,
    /// TCP stream, with messages of up to 64 KiB.
    Tcp,
}
