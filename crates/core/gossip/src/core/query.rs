//! Serf queries from other members. They are forwarded, and answered if they are internal to Serf.
//! `own_queries.rs` contains the queries that this node sends.

use std::net::SocketAddr;

use super::GossipCore;
use super::conflict::CONFLICT_QUERY;
use crate::wire::msgpack::Reader;
use crate::wire::serf::{Query, QueryResponse, SerfMessage};
use crate::wire::swim::Message;

/// Maximum number of members through which a response is relayed.
const RELAY_FACTOR_MAX: u8 = 5;

impl GossipCore {
    pub(super) fn on_query(&mut self, query: &Query) {
        self.clocks.query.witness(query.ltime);
        if !self.queries.note(query.ltime, query.id, self.clocks.query.time()) {
            return;
        }
        if !query.no_broadcast() {
            let bytes = Message::User(SerfMessage::Query(query.clone()).encode()).encode();
            self.queues.queries.push(None, bytes);
            self.arm_gossip();
        }
        self.reply_to(query);
    }

    /// Responds to a query if its filters match this node.
    pub(super) fn reply_to(&mut self, query: &Query) {
        // Respond to members only, so that this node cannot be used to send traffic to arbitrary
        // hosts. A node that queries its own name may have lost it to a member and is then not a
        // member itself.
        let is_sender_known =
            self.peers.values().any(|peer| peer.addr == query.addr) || self.is_namesake(query);
        if !is_sender_known || !query.filters.iter().all(|filter| self.passes(filter)) {
            return;
        }
        if query.wants_ack() {
            self.answer(query, 1, Vec::new());
        }
        match query.name.strip_prefix("_serf_") {
            Some("conflict") => {
                if let Some(payload) = self.address_of(&query.payload) {
                    self.answer(query, 0, payload);
                }
            }
            Some(verb @ ("install-key" | "use-key" | "remove-key" | "list-keys")) => {
                self.on_key_query(verb, query);
            }
            Some(_) | None => {}
        }
    }

    /// Returns whether a query asks for the sender's own name and another member has that name.
    fn is_namesake(&self, query: &Query) -> bool {
        query.name == CONFLICT_QUERY
            && query.payload == query.source.as_bytes()
            && self.peers.contains_key(query.source.as_str())
    }

    /// Returns the address at which this node knows another one, as an encoded response.
    fn address_of(&self, name: &[u8]) -> Option<Vec<u8>> {
        let name = std::str::from_utf8(name).ok()?;
        let peer = self.peers.get(name).filter(|peer| peer.name != self.name)?;
        Some(SerfMessage::ConflictResponse { name: name.to_owned(), addr: peer.addr }.encode())
    }

    pub(super) fn answer(&mut self, query: &Query, flags: u32, payload: Vec<u8>) {
        let from = self.name.to_string();
        let response = QueryResponse { ltime: query.ltime, id: query.id, from, flags, payload };
        if query.addr == self.me().addr {
            return self.on_query_response(response);
        }
        let response = SerfMessage::QueryResponse(response);
        self.send_serf(query.addr, &response);
        let me = self.name.clone();
        let requester = query.addr;
        let count = usize::from(query.relay_factor.min(RELAY_FACTOR_MAX));
        let helpers =
            self.random_peers(count, |p| p.swim.is_up() && p.name != me && p.addr != requester);
        let name = query.source.clone();
        let relayed = SerfMessage::Relay { to: requester, name, message: response.encode() };
        for helper in helpers {
            self.send_serf(helper, &relayed);
        }
    }

    /// Returns whether a filter matches this node. Tag filters with a regular expression are not
    /// supported and never match, because a missing response is safer than an unwanted one.
    fn passes(&self, filter: &[u8]) -> bool {
        match filter.split_first() {
            Some((0, body)) => {
                let mut names = Reader::new(body);
                let Ok(count) = names.array() else { return false };
                (0..count).map_while(|_| names.raw().ok()).any(|name| name == self.name.as_bytes())
            }
            Some((1, body)) => tag_filter(body).is_some_and(|(tag, wanted)| {
                self.me().tags.get(&tag).is_some_and(|value| value.contains(&*wanted))
            }),
            _ => false,
        }
    }

    pub(super) fn on_relay(&mut self, to: SocketAddr, message: &[u8]) {
        let known = self.peers.values().any(|peer| peer.addr == to);
        if known && let Ok(response @ SerfMessage::QueryResponse(_)) = SerfMessage::decode(message)
        {
            self.send_serf(to, &response);
        }
    }
}

/// Returns the tag name and the plain text it must contain, or `None` if the expression is a
/// regular expression.
fn tag_filter(body: &[u8]) -> Option<(String, String)> {
    let mut r = Reader::new(body);
    let mut tag = String::new();
    let mut wanted = String::new();
    for _ in 0..r.map().ok()? {
        match r.raw().ok()? {
            b"Tag" => tag = r.text().ok()?,
            b"Expr" => wanted = r.text().ok()?,
            _ => r.skip().ok()?,
        }
    }
    let plain = !wanted.contains(['\\', '^', '$', '.', '|', '?', '*', '+', '(', ')', '[', '{']);
    plain.then_some((tag, wanted))
}
