//! Exported names of metrics: prefix, hostname of gauges, and filter.

/// Naming settings of metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Naming {
    /// First part of every name, usually `consul`.
    pub prefix: String,
    /// Second part of gauge names; empty to omit it.
    pub hostname: String,
    /// Filter for names.
    pub filter: PrefixFilter,
}

impl Default for Naming {
    fn default() -> Self {
        Self {
            prefix: "consul".to_owned(),
            hostname: String::new(),
            filter: PrefixFilter::default(),
        }
    }
}

impl Naming {
    /// Returns the exported name. `gauge` adds the hostname.
    #[must_use]
    pub fn full(&self, name: &str, gauge: bool) -> String {
        let host = if gauge { self.hostname.as_str() } else { "" };
        let parts = [self.prefix.as_str(), host, name];
        parts.iter().filter(|part| !part.is_empty()).copied().collect::<Vec<_>>().join(".")
    }
}

/// Filter rules by name prefix (`telemetry.prefix_filter`). The longest matching prefix applies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrefixFilter {
    /// Prefixes, and whether matching names are allowed.
    pub rules: Vec<(String, bool)>,
    /// True if names without a matching rule are allowed.
    pub default: bool,
}

impl Default for PrefixFilter {
    fn default() -> Self {
        Self { rules: Vec::new(), default: true }
    }
}

impl PrefixFilter {
    /// Parses rules such as `+consul.raft` and `-consul.http`. Also returns the rules that start
    /// with neither sign.
    #[must_use]
    pub fn parse(rules: &[String], default: bool) -> (Self, Vec<String>) {
        let mut good = Vec::new();
        let mut bad = Vec::new();
        for rule in rules {
            match (rule.strip_prefix('+'), rule.strip_prefix('-')) {
                (Some(prefix), _) => good.push((prefix.to_owned(), true)),
                (_, Some(prefix)) => good.push((prefix.to_owned(), false)),
                _ => bad.push(rule.clone()),
            }
        }
        (Self { rules: good, default }, bad)
    }

    /// Returns whether a metric is recorded. Rules match the name with the prefix and without the
    /// hostname.
    #[must_use]
    pub fn admits(&self, name: &str) -> bool {
        let fitting = self.rules.iter().filter(|(prefix, _)| name.starts_with(prefix.as_str()));
        fitting
            .max_by_key(|(prefix, _)| prefix.len())
            .map_or(self.default, |(_, admitted)| *admitted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gauges_carry_the_host_name() {
        let naming = Naming { hostname: "vm".to_owned(), ..Naming::default() };
        assert_eq!(naming.full("runtime.alloc_bytes", true), "consul.vm.runtime.alloc_bytes");
        assert_eq!(naming.full("raft.apply", false), "consul.raft.apply");
    }

    #[test]
    fn the_longest_rule_decides() {
        let rules =
            ["-consul.http".to_owned(), "+consul.http.GET".to_owned(), "consul.dns".to_owned()];
        let (filter, bad) = PrefixFilter::parse(&rules, true);
        assert_eq!(bad, ["consul.dns"]);
        assert!(filter.admits("consul.http.GET.v1.kv._") && filter.admits("consul.raft.apply"));
        assert!(!filter.admits("consul.http.PUT.v1.kv._"));
    }
}
