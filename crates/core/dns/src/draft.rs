//! Unencoded responses. The records are sorted so that the last ones can be omitted first.

use std::collections::HashSet;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use crate::Name;
use crate::context::Context;
use crate::question::{Rcode, RecordType};

/// Owner of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Owner {
    /// The requested name, in the client's spelling.
    Question,
    /// Another name.
    Name(Name),
}

/// DNS record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Owner name.
    pub owner: Owner,
    /// TTL in seconds.
    pub ttl: u32,
    /// Data.
    pub data: Data,
}

impl Record {
    /// Returns its memory in bytes, as if it shared no name.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let of = |name: &Name| name.labels().map(|label| label.len() + 1).sum::<usize>();
        let owner = if let Owner::Name(name) = &self.owner { of(name) } else { 0 };
        let data = match &self.data {
            Data::A(_) | Data::Aaaa(_) => 0,
            Data::Cname(name)
            | Data::Ns(name)
            | Data::Ptr(name)
            | Data::Srv { target: name, .. } => of(name),
            Data::Txt(text) => text.len(),
            Data::Soa { server, mailbox, .. } => of(server) + of(mailbox),
        };
        size_of::<Group>() + owner + data
    }
}

/// Data of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names and fields come from the RFCs")]
pub enum Data {
    A(Ipv4Addr),
    Aaaa(Ipv6Addr),
    Cname(Name),
    Ns(Name),
    Ptr(Name),
    Txt(String),
    Srv { priority: u16, weight: u16, port: u16, target: Name },
    Soa { server: Name, mailbox: Name, serial: u32, numbers: crate::Soa },
}

impl Data {
    /// Returns the record type.
    #[must_use]
    pub fn record_type(&self) -> RecordType {
        match self {
            Self::A(_) => RecordType::A,
            Self::Aaaa(_) => RecordType::Aaaa,
            Self::Cname(_) => RecordType::Cname,
            Self::Ns(_) => RecordType::Ns,
            Self::Ptr(_) => RecordType::Ptr,
            Self::Txt(_) => RecordType::Txt,
            Self::Srv { .. } => RecordType::Srv,
            Self::Soa { .. } => RecordType::Soa,
        }
    }
}

/// Answer record with the additional records that belong to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// Answer record.
    pub answer: Record,
    /// Additional records.
    pub extras: Vec<Record>,
    /// Further additional records, which the groups of one node share: its metadata.
    pub shared: Option<Arc<[Record]>>,
}

impl Group {
    /// Creates a group without additional records.
    #[must_use]
    pub fn of(answer: Record) -> Arc<Self> {
        Arc::new(Self { answer, extras: Vec::new(), shared: None })
    }

    /// Returns whether it has any additional record.
    pub(crate) fn has_additional(&self) -> bool {
        !self.extras.is_empty() || self.shared.as_deref().is_some_and(|it| !it.is_empty())
    }
}

/// Unencoded response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Draft {
    /// Response code.
    pub rcode: Rcode,
    /// The response is authoritative.
    pub is_authoritative: bool,
    /// Recursion is available.
    pub recursion_available: bool,
    /// Limit the number of records in responses to clients without EDNS.
    pub is_limited: bool,
    /// Respond with an OPT record if the request has one.
    pub echoes_edns: bool,
    /// Answers in order of preference. Responses about the same rows share them.
    pub groups: Vec<Arc<Group>>,
    /// Records of the authority section.
    pub authority: Vec<Record>,
    /// Additional records that do not belong to a single answer.
    pub additional: Vec<Record>,
}

impl Draft {
    /// Creates a response without records.
    #[must_use]
    pub fn empty(context: Context<'_>, rcode: Rcode) -> Self {
        Self {
            rcode,
            is_authoritative: true,
            recursion_available: context.settings.has_recursors,
            is_limited: false,
            echoes_edns: true,
            groups: Vec::new(),
            authority: Vec::new(),
            additional: Vec::new(),
        }
    }

    /// Creates the response for a name that does not exist.
    #[must_use]
    pub fn no_such_name(context: Context<'_>) -> Self {
        Self::empty(context, Rcode::NameError).with_soa(context)
    }

    /// Creates the response for a name that exists, but has no records of the requested type.
    #[must_use]
    pub fn no_data(context: Context<'_>) -> Self {
        Self::empty(context, Rcode::NoError).with_soa(context)
    }

    /// Creates the response for a name outside the zone if there are no recursors.
    #[must_use]
    pub fn refused(context: Context<'_>) -> Self {
        let draft = Self::empty(context, Rcode::Refused);
        Self { is_authoritative: false, recursion_available: false, echoes_edns: false, ..draft }
    }

    /// Creates the response for a failed lookup.
    #[must_use]
    pub fn failed(context: Context<'_>) -> Self {
        Self::empty(context, Rcode::ServerFailure)
    }

    /// Creates the response for a name that the recursors could not resolve.
    #[must_use]
    pub fn not_resolved(context: Context<'_>) -> Self {
        let draft = Self::empty(context, Rcode::ServerFailure);
        Self { is_authoritative: false, recursion_available: true, ..draft }
    }

    /// Adds the SOA record if there are no answers, so that resolvers can cache the negative
    /// response (RFC 2308).
    #[must_use]
    pub fn with_soa(mut self, context: Context<'_>) -> Self {
        if self.groups.is_empty() {
            self.authority.push(soa(context));
        }
        self
    }

    /// Returns the memory of the records, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let mut seen = HashSet::new();
        let shared = self.groups.iter().filter_map(|group| group.shared.as_ref());
        let shared =
            shared.filter(|records| seen.insert(records.as_ptr())).flat_map(|it| it.iter());
        let own = self.groups.iter().flat_map(|it| std::iter::once(&it.answer).chain(&it.extras));
        own.chain(shared).chain(&self.authority).chain(&self.additional).map(Record::bytes).sum()
    }

    pub(crate) fn push(&mut self, owner: Owner, ttl: u32, data: Data) {
        self.groups.push(Group::of(Record { owner, ttl, data }));
    }
}

/// Returns the SOA record of the zone.
pub(crate) fn soa(context: Context<'_>) -> Record {
    let settings = context.settings;
    let domain = context.domain();
    let within = |label: &'static str| {
        let labels = std::iter::once(label.as_bytes()).chain(domain.labels());
        Name::from_labels(labels).unwrap_or_else(|_| domain.clone())
    };
    Record {
        owner: Owner::Name(domain.clone()),
        ttl: settings.soa.min_ttl,
        data: Data::Soa {
            server: within("ns"),
            mailbox: within("hostmaster"),
            serial: context.unix_seconds,
            numbers: settings.soa,
        },
    }
}
