//! Encoding of responses within the size limit of the client.
//!
//! A response that is too large first loses the metadata of nodes. It then contains as many answers
//! as fit, in order, each with its addresses. If not even one answer fits with its addresses, one
//! answer is sent with those that fit. If no answer fits, the response has none and sets TC.

use std::sync::Arc;

use crate::context::{Context, Transport};
use crate::draft::{Draft, Group, Record};
use crate::limits::{RECORD_BYTES_MIN, TCP_BYTES_MAX, UDP_BYTES_MAX, UDP_BYTES_PLAIN};
use crate::question::Edns;
use crate::writer::{Full, Writer};
use crate::{DnsSettings, Question, Rcode};

const RECURSION_DESIRED: u8 = 1;

/// Encodes a response.
#[must_use]
pub fn pack(context: Context<'_>, draft: &Draft) -> Vec<u8> {
    let Context { question, settings, transport, .. } = context;
    let edns = question.edns.as_ref().filter(|_| draft.echoes_edns);
    let opt = edns.map(opt_record).unwrap_or_default();
    let bytes_max = bytes_max(question, transport);
    let limit = if draft.is_limited { plain_answers_max(context) } else { usize::MAX };
    let groups = &draft.groups[..draft.groups.len().min(limit)];
    let packer = Packer { question, draft, settings, opt: &opt, bytes_max };
    let is_cut = groups.len() < draft.groups.len();
    if let Some(message) = packer.plain(groups, is_cut) {
        return message;
    }
    if let Ok(message) = packer.build(groups, Extras::All, is_cut && settings.enable_truncate) {
        return message;
    }
    // Binary search for the largest number of answers that fit with their addresses.
    let mut fits = 0;
    let mut too_many = groups.len() + 1;
    let mut best = None;
    while fits + 1 < too_many {
        let middle = fits.midpoint(too_many);
        let is_truncated = settings.enable_truncate && middle < draft.groups.len();
        match packer.build(&groups[..middle], Extras::Addresses, is_truncated) {
            Ok(message) => (fits, best) = (middle, Some(message)),
            Err(Full) => too_many = middle,
        }
    }
    let one = groups.len().min(1);
    let is_cut = is_cut || groups.len() > 1;
    best.or_else(|| {
        packer.build(&groups[..one], Extras::Fitting, is_cut && settings.enable_truncate).ok()
    })
    .or_else(|| packer.build(&[], Extras::Fitting, true).ok())
    .unwrap_or_default()
}

/// Returns the encoded response of another server if the client accepts its size. Otherwise returns
/// an empty response with TC, so that the client retries over TCP (RFC 2181, section 9).
#[must_use]
pub fn relay(context: Context<'_>, response: Vec<u8>) -> Vec<u8> {
    let Context { question, settings, transport, .. } = context;
    let bytes_max = bytes_max(question, transport);
    if response.len() <= bytes_max {
        return response;
    }
    let draft = Draft { is_authoritative: false, ..Draft::empty(context, Rcode::NoError) };
    let opt = question.edns.as_ref().map(opt_record).unwrap_or_default();
    let packer = Packer { question, draft: &draft, settings, opt: &opt, bytes_max };
    packer.build(&[], Extras::Fitting, true).unwrap_or_default()
}

/// Encodes a request to another server, with recursion desired and without an OPT record.
#[must_use]
pub fn request(question: &Question) -> Vec<u8> {
    Writer::new(question, UDP_BYTES_PLAIN, false).finish([RECURSION_DESIRED, 0], [0; 3], &[])
}

/// Encodes the response BADVERS, which names version 0 of EDNS (RFC 6891, section 6.1.3).
pub(crate) fn bad_version(question: &Question, edns: &Edns) -> Vec<u8> {
    /// Position in the OPT record of the upper bits of the response code, which is 16.
    const EXTENDED_RCODE: usize = 5;
    let mut opt = opt_record(edns);
    opt[EXTENDED_RCODE] = 1;
    let flags = [0x80 | u8::from(question.recursion_desired), 0];
    Writer::new(question, UDP_BYTES_PLAIN, false).finish(flags, [0, 0, 1], &opt)
}

/// Returns the maximum response size that the client accepts.
fn bytes_max(question: &Question, transport: Transport) -> usize {
    match (transport, &question.edns) {
        (Transport::Tcp, _) => TCP_BYTES_MAX,
        (Transport::Udp, None) => UDP_BYTES_PLAIN,
        (Transport::Udp, Some(edns)) => {
            usize::from(edns.payload_bytes).clamp(UDP_BYTES_PLAIN, UDP_BYTES_MAX)
        }
    }
}

/// Returns the configured limit of records in service responses. It applies to UDP clients without
/// a larger buffer size.
fn plain_answers_max(context: Context<'_>) -> usize {
    let Context { question, settings, transport, .. } = context;
    let is_small = transport == Transport::Udp && bytes_max(question, transport) == UDP_BYTES_PLAIN;
    if is_small { settings.udp_answer_limit.max(1) } else { usize::MAX }
}

/// Returns one more than the maximum number of answers that may fit, so that omitted answers can be
/// detected.
pub(crate) fn answers_wanted(context: Context<'_>) -> usize {
    let fitting = bytes_max(context.question, context.transport) / RECORD_BYTES_MIN;
    fitting.min(plain_answers_max(context)).saturating_add(1)
}

/// Additional records of a message.
#[derive(Clone, Copy, PartialEq)]
enum Extras {
    All,
    /// All but the metadata of nodes.
    Addresses,
    /// Those for which there is space.
    Fitting,
}

struct Packer<'a> {
    question: &'a Question,
    draft: &'a Draft,
    settings: &'a DnsSettings,
    opt: &'a [u8],
    bytes_max: usize,
}

impl<'a> Packer<'a> {
    /// Starts a message and reserves space for the OPT record.
    fn begin(&self) -> Writer<'a> {
        let mut writer =
            Writer::new(self.question, self.bytes_max, !self.settings.disable_compression);
        writer.reserve(self.opt.len());
        writer
    }

    /// Encodes as many answers as fit, if there are no additional or authority records. Returns
    /// `None` if there are, or if not even one answer fits.
    fn plain(&self, groups: &[Arc<Group>], is_cut: bool) -> Option<Vec<u8>> {
        let has_more = !self.draft.authority.is_empty() || !self.draft.additional.is_empty();
        if has_more || groups.iter().any(|group| group.has_additional()) {
            return None;
        }
        let mut writer = self.begin();
        let count = groups.iter().take_while(|group| writer.record(&group.answer).is_ok()).count();
        if count == 0 {
            return None;
        }
        let is_truncated = self.settings.enable_truncate && (is_cut || count < groups.len());
        Some(writer.finish(
            self.flags(is_truncated),
            [count as u16, 0, u16::from(!self.opt.is_empty())],
            self.opt,
        ))
    }

    /// Encodes a message with these answers.
    fn build(
        &self,
        groups: &[Arc<Group>],
        wanted: Extras,
        is_truncated: bool,
    ) -> Result<Vec<u8>, Full> {
        let needs_extras = wanted != Extras::Fitting;
        let mut writer = self.begin();
        for group in groups {
            writer.record(&group.answer)?;
        }
        let authority = add_extras(&mut writer, self.draft.authority.iter(), needs_extras)?;
        let extras = groups.iter().flat_map(|group| {
            let metadata = group.shared.as_deref().filter(|_| wanted == Extras::All);
            group.extras.iter().chain(metadata.unwrap_or_default())
        });
        let extras = extras.chain(&self.draft.additional);
        let additional =
            add_extras(&mut writer, extras, needs_extras)? + u16::from(!self.opt.is_empty());
        let counts = [groups.len() as u16, authority, additional];
        Ok(writer.finish(self.flags(is_truncated), counts, self.opt))
    }

    fn flags(&self, is_truncated: bool) -> [u8; 2] {
        let draft = self.draft;
        let first = 0x80
            | u8::from(draft.is_authoritative) << 2
            | u8::from(is_truncated) << 1
            | u8::from(self.question.recursion_desired);
        [first, u8::from(draft.recursion_available) << 7 | draft.rcode.number()]
    }
}

fn add_extras<'r>(
    writer: &mut Writer<'_>,
    extras: impl Iterator<Item = &'r Record>,
    needs_all: bool,
) -> Result<u16, Full> {
    let mut count = 0;
    for record in extras {
        match writer.record(record) {
            Ok(()) => count += 1,
            Err(Full) if needs_all => return Err(Full),
            Err(Full) => {}
        }
    }
    Ok(count)
}

/// Returns the OPT record of the response: the client's buffer size, and its subnet with scope 0,
/// because no response depends on the subnet.
fn opt_record(edns: &Edns) -> Vec<u8> {
    let mut opt = vec![0];
    opt.extend_from_slice(&41_u16.to_be_bytes());
    opt.extend_from_slice(&edns.payload_bytes.to_be_bytes());
    opt.extend_from_slice(&[0; 4]);
    let Some(subnet) = &edns.client_subnet else {
        opt.extend_from_slice(&[0; 2]);
        return opt;
    };
    let option_bytes = 4 + subnet.address.len() as u16;
    for number in [option_bytes + 4, 8, option_bytes, subnet.family] {
        opt.extend_from_slice(&number.to_be_bytes());
    }
    opt.extend_from_slice(&[subnet.source_prefix, 0]);
    opt.extend_from_slice(&subnet.address);
    opt
}
