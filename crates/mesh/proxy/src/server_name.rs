//! Server names of TLS connections in the mesh:
//! `[SUBSET.]SERVICE.NAMESPACE.DATACENTER.internal.TRUST-DOMAIN`.

/// A service, as a server name describes it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Destination {
    /// Subset of the instances; empty for all.
    pub subset: String,
    /// Name of the service.
    pub service: String,
    /// Datacenter.
    pub datacenter: String,
}

impl Destination {
    /// Reads a server name; `None` if it has another form.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let (location, trust_domain) = name.split_once(".internal.")?;
        let labels: Vec<&str> = location.split('.').collect();
        let (subset, service, datacenter) = match labels[..] {
            [service, _, datacenter] => ("", service, datacenter),
            [subset, service, _, datacenter] => (subset, service, datacenter),
            _ => return None,
        };
        let is_complete = !service.is_empty() && !datacenter.is_empty() && !trust_domain.is_empty();
        is_complete.then(|| Self {
            subset: subset.to_owned(),
            service: service.to_owned(),
            datacenter: datacenter.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_names_contain_a_service() {
        let read = |name| Destination::parse(name).map(|it| (it.subset, it.service, it.datacenter));
        let found = |subset: &str, service: &str| {
            Some((subset.to_owned(), service.to_owned(), "dc1".to_owned()))
        };
        assert_eq!(read("db.default.dc1.internal.5e.consul"), found("", "db"));
        assert_eq!(read("v1.db.default.dc1.internal.5e.consul"), found("v1", "db"));
        for name in [
            "db.default.dc1.internal.",
            "example.com",
            "..dc1.internal.x",
            "a.b.c.d.e.internal.x",
            "",
        ] {
            assert_eq!(read(name), None, "{name}");
        }
    }
}
