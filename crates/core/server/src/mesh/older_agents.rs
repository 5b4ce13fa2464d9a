//! Routes for agents that do not know route extensions.
//!
//! Such an agent would serve a route without its extensions, for example with a wider match. It
//! refuses the traffic of each service with `TLS.SDS`, so its copy of the route gets that setting.

use std::borrow::Cow;

use model::ConfigEntry;
use model::entry::{CertificateService, EntryBody, ServiceTls};

/// Returns an entry in a form that an older agent serves correctly or not at all.
pub(super) fn safe_form(entry: &ConfigEntry) -> Cow<'_, ConfigEntry> {
    if !entry.body.has_route_extensions() {
        return Cow::Borrowed(entry);
    }
    let close = |tls: &mut Option<ServiceTls>| {
        let cluster_name = "upgrade-this-agent".to_owned();
        tls.get_or_insert_default()
            .sds
            .get_or_insert(CertificateService { cluster_name, ..Default::default() });
    };
    let mut entry = entry.clone();
    match &mut entry.body {
        EntryBody::HttpRoute(route) => {
            let services = route.rules.iter_mut().flat_map(|rule| rule.services.iter_mut());
            services.for_each(|it| close(&mut it.tls));
        }
        EntryBody::TcpRoute(route) => route.services.iter_mut().for_each(|it| close(&mut it.tls)),
        // An older agent cannot decode a TLS listener, and closes the gateway.
        _ => {}
    }
    Cow::Owned(entry)
}

#[cfg(test)]
mod tests {
    use model::EntryKind;
    use model::protection::denying_field;
    use serde_json::json;

    use super::*;

    #[test]
    fn only_routes_with_extensions_are_closed() {
        for (backend, is_closed) in [("mesh", false), ("catalog", true)] {
            let rule = json!({"Services": [{"Name": "web", "Kind": backend}]});
            for (kind, fields) in
                [(EntryKind::HttpRoute, json!({"Rules": [rule]})), (EntryKind::TcpRoute, rule)]
            {
                let entry = ConfigEntry::from_fields(kind, "a", &fields).unwrap();
                assert_eq!(denying_field(&safe_form(&entry)).is_some(), is_closed, "{fields}");
            }
        }
    }
}
