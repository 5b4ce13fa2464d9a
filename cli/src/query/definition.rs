//! Definition of a prepared query: from flags and files, and as text.

use anyhow::{Context as _, Result, bail};
use lenient::{Decoder, Node};
use model::{PreparedQuery, QueryTarget, ServiceQuery, TextMap};

use crate::flags::{Flag, Parsed, ValueKind};
use crate::input;
use crate::output::fields;

const DNS_TTL: Flag =
    Flag::new("dns-ttl", ValueKind::Text("duration"), "TTL for DNS answers, such as 10s.");
const FAILOVER_DATACENTER: Flag = Flag::new(
    "failover-datacenter",
    ValueKind::Text("name"),
    "Datacenter to try if no instance is healthy. May be repeated.",
);
const FAILOVER_NEAREST: Flag = Flag::new(
    "failover-nearest",
    ValueKind::Uint,
    "Fail over to this many of the nearest datacenters before trying those given by \
     -failover-datacenter.",
);
const NAME: Flag = Flag::new("name", ValueKind::Text("string"), "Name of the query.");
const NEAR: Flag = Flag::new(
    "near",
    ValueKind::Text("node"),
    "Sort by round-trip time to the given node. Pass _agent for the agent's node, or _ip for the \
     node with the caller's IP address.",
);
const ONLY_PASSING: Flag = Flag::new(
    "only-passing",
    ValueKind::Bool,
    "Exclude instances with warnings as well as critical ones.",
);
const SERVICE: Flag = Flag::new("service", ValueKind::Text("name"), "Service to look up.");
const TAG: Flag = Flag::new(
    "tag",
    ValueKind::Text("string"),
    "Tag that instances must have; prefix it with ! to exclude the tag instead. May be repeated.",
);

/// Flags that set fields of a query.
pub(super) const FLAGS: &[Flag] =
    &[DNS_TTL, FAILOVER_DATACENTER, FAILOVER_NEAREST, NAME, NEAR, ONLY_PASSING, SERVICE, TAG];

/// Returns the query that replaces `old`, with its ID.
pub(super) fn defined(
    parsed: &Parsed,
    file: Option<&String>,
    old: PreparedQuery,
) -> Result<PreparedQuery> {
    let Some(path) = file else { return with_flags(parsed, old) };
    let path = path.trim_start_matches('@');
    let text = match input::file_text(path) {
        Err(error) if path != "-" && !std::path::Path::new(path).exists() => bail!(
            "{error}\nThe argument is a file. Without one, use flags such as -name and -service."
        ),
        text => text?,
    };
    let new = decode(&text).context("Error in the definition of the query")?;
    let name = if new.name.is_empty() { old.name } else { new.name };
    with_flags(parsed, PreparedQuery { id: old.id, name, ..new })
}

/// Decodes JSON or HCL. An unknown or repeated field that has a value is an error.
fn decode(text: &str) -> Result<PreparedQuery> {
    let document = model::Json::Object(hcl::parse(text)?.root);
    let check = |field: &Decoder<'_>| {
        let is_one_of =
            |names: &[&str]| names.iter().any(|it| lenient::same_name(it, field.name()));
        // Consul prints these fields with each query.
        let is_implied = is_one_of(&["RaftIndex"])
            || (is_one_of(&["Namespace", "Partition"])
                && *field.node() == Node::Text(model::DEFAULT_NAMESPACE.into()));
        if is_implied || !field.node().is_set() { Ok(()) } else { lenient::refuse(field) }
    };
    Ok(Decoder::new(&Node::from(&document), &check).weak().decode()?)
}

fn with_flags(parsed: &Parsed, mut query: PreparedQuery) -> Result<PreparedQuery> {
    let lookup = &mut query.service;
    for (flag, field) in [
        (NAME, &mut query.name),
        (DNS_TTL, &mut query.dns.ttl),
        (SERVICE, &mut lookup.service),
        (NEAR, &mut lookup.near),
    ] {
        if let Some(value) = parsed.value(flag) {
            value.clone_into(field);
        }
    }
    for (flag, field) in
        [(TAG, &mut lookup.tags), (FAILOVER_DATACENTER, &mut lookup.failover.datacenters)]
    {
        if parsed.value(flag).is_some() {
            let values = parsed.values(flag).filter(|value| !value.is_empty());
            *field = Some(values.map(str::to_owned).collect());
        }
    }
    if parsed.value(ONLY_PASSING).is_some() {
        lookup.only_passing = parsed.is_set(ONLY_PASSING);
    }
    if let Some(count) = parsed.uint(FAILOVER_NEAREST) {
        lookup.failover.nearest_n = count.try_into().context("-failover-nearest is too large")?;
    }
    Ok(query)
}

/// Returns the targets of the failover in their order; empty if there are none.
pub(super) fn failover(lookup: &ServiceQuery) -> String {
    let failover = &lookup.failover;
    let target = |target: &QueryTarget| match target.peer.as_str() {
        "" => target.datacenter.clone(),
        peer => format!("peer {peer}"),
    };
    let group = &lookup.sameness_group;
    let mut all = Vec::new();
    all.extend((!group.is_empty()).then(|| format!("sameness group {group}")));
    all.extend((failover.nearest_n > 0).then(|| format!("{} nearest", failover.nearest_n)));
    all.extend(failover.datacenters.iter().flatten().cloned());
    all.extend(failover.targets.iter().flatten().map(target));
    all.join(", ")
}

/// Returns a line for each field that is set. The lines never contain the token.
pub(super) fn describe(query: &PreparedQuery) -> Vec<String> {
    let lookup = &query.service;
    let pairs = |map: Option<&TextMap>| {
        let pairs = map.into_iter().flatten().map(|(key, value)| format!("{key}={value}"));
        Vec::from_iter(pairs).join(", ")
    };
    let only_if = |is_set: bool, text: &str| if is_set { text } else { "" }.to_owned();
    let ignored = lookup.ignore_check_ids.iter().flatten().map(|id| id.as_str());
    let has_token = !query.token.secret().is_empty();
    fields(&[
        ("ID", query.id.clone()),
        ("Name", query.name.clone()),
        ("Template", query.template.kind.clone()),
        ("Regexp", query.template.regexp.clone()),
        ("Service", lookup.service.clone()),
        ("Peer", lookup.peer.clone()),
        ("Connect", only_if(lookup.connect, "true")),
        ("Tags", lookup.tags.as_deref().unwrap_or_default().join(", ")),
        ("Node meta", pairs(lookup.node_meta.as_ref())),
        ("Service meta", pairs(lookup.service_meta.as_ref())),
        ("Only passing", lookup.only_passing.to_string()),
        ("Ignored checks", Vec::from_iter(ignored).join(", ")),
        ("Near", lookup.near.clone()),
        ("Failover", failover(lookup)),
        ("DNS TTL", query.dns.ttl.clone()),
        ("Session", query.session.to_string()),
        ("Token", only_if(has_token, "set; it replaces the token of each caller")),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::parse;

    #[test]
    fn files_are_json_or_hcl_and_unknown_fields_are_refused() {
        let json = r#"{"Name": "q", "Service": {"Service": "${name.suffix}", "Namespace": "", "OnlyPassing": true}}"#;
        let hcl = "name = \"q\"\nservice { service = \"${name.suffix}\"\nOnlyPassing = true }";
        for text in [json, hcl] {
            let query = decode(text).unwrap();
            assert_eq!((&*query.name, &*query.service.service), ("q", "${name.suffix}"));
            let error = decode(&text.replace("Passing", "Pasing")).unwrap_err().to_string();
            assert!(error.contains(".OnlyPasing"), "{error}");
        }
    }

    #[test]
    fn flags_change_only_their_fields() {
        let old = r#"{"Name": "q", "Token": "secret", "Service": {"Service": "web", "Tags": ["a"], "OnlyPassing": true}}"#;
        let words = ["-tag=", "-failover-nearest=2", "-failover-datacenter=dc2"].map(str::to_owned);
        let new = with_flags(&parse(FLAGS, &words).unwrap(), decode(old).unwrap()).unwrap();
        assert_eq!(new.token.secret(), "secret");
        let wanted = [
            "Name:          q",
            "Service:       web",
            "Only passing:  true",
            "Failover:      2 nearest, dc2",
            "Token:         set; it replaces the token of each caller",
        ];
        assert_eq!(describe(&new), wanted);
    }
}
