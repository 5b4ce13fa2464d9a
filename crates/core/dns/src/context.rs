//! Circumstances of a request that affect its response.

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

/// Transport of the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// UDP datagram.
    Udp,
    /// TCP stream, with messages of up to 64 KiB.
    Tcp,
}
