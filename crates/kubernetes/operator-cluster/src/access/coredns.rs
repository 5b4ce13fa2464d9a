//! The server block in CoreDNS's configuration that forwards a cluster's domain to its DNS Service.
//! Pure text editing.
//!
//! Two marker lines with the cluster's name enclose the block; everything outside them is never
//! changed.

use thiserror::Error;

/// Prefix of the line before each block; the name of the cluster follows.
const BEGIN: &str = "# begin concord ";
/// Suffix of a cluster's name in the markers of its block for the cluster set.
pub const CLUSTER_SET_BLOCK: &str = " clusterset";

/// Reason why a Corefile was not changed.
#[derive(Debug, Error, PartialEq)]
pub enum CorefileError {
    /// Another server block already handles the domain.
    #[error(
        "CoreDNS already has a server block for {domain}; remove it, or set spec.dns.coreDNS.mode to Manual"
    )]
    DomainTaken {
        /// Domain of the cluster.
        domain: String,
    },
    /// A marker line has no counterpart.
    #[error("the Corefile has a line {marker:?} without its counterpart; repair it by hand")]
    BrokenMarkers {
        /// The marker line.
        marker: String,
    },
}

/// Returns the server block that forwards queries for the domain to the DNS Service.
///
/// It has no cache, which would repeat a single failure of a stopping agent to all pods for five
/// seconds. Older versions of CoreDNS do not start with the setting that prevents this.
pub fn server_block(domain: &str, address: &str) -> String {
    format!("{domain}:53 {{\n    errors\n    forward . {address}\n}}\n")
}

/// Returns the Corefile with the cluster's block. Returns the same text if the block is up to date.
pub fn with_block(
    corefile: &str,
    cluster: &str,
    domain: &str,
    address: &str,
) -> Result<String, CorefileError> {
    with_server_block(corefile, cluster, domain, server_block(domain, address))
}

/// Like [`with_block`], with any server block for the domain.
pub fn with_server_block(
    corefile: &str,
    cluster: &str,
    domain: &str,
    mut block: String,
) -> Result<String, CorefileError> {
    let rest = without_block(corefile, cluster)?;
    if answers_for(&rest, domain) {
        return Err(CorefileError::DomainTaken { domain: domain.to_owned() });
    }
    let (begin, end) = markers(cluster);
    let separator = if rest.is_empty() || rest.ends_with('\n') { "" } else { "\n" };
    // NodeLocal DNSCache listens on specific addresses, so the block must use the same ones.
    if let Some(line) = bind(&rest) {
        block = block.replacen("{\n", &format!("{{\n    {line}\n"), 1);
    }
    let block = format!("{begin}\n{block}{end}\n");
    // The block keeps its position, or several clusters would move theirs to the end in turn.
    Ok(if corefile.contains(&block) {
        corefile.to_owned()
    } else {
        format!("{rest}{separator}{block}")
    })
}

/// Returns the `bind` line of the block for all other names, if it has one.
fn bind(corefile: &str) -> Option<&str> {
    let is_root = |line: &&str| line.starts_with('.') && line.ends_with('{');
    let mut depth = 0;
    for line in corefile.lines().map(str::trim).skip_while(|line| !is_root(line)) {
        match line {
            "}" if depth == 1 => return None,
            "}" => depth -= 1,
            _ if line.ends_with('{') => depth += 1,
            _ if depth == 1 && line.starts_with("bind ") => return Some(line),
            _ => {}
        }
    }
    None
}

/// Returns the names of the clusters that have blocks in a Corefile.
pub fn blocks(corefile: &str) -> Vec<String> {
    corefile.lines().filter_map(|line| line.trim().strip_prefix(BEGIN)).map(str::to_owned).collect()
}

/// Returns the Corefile without the cluster's block. Returns the same text if there is none.
pub fn without_block(corefile: &str, cluster: &str) -> Result<String, CorefileError> {
    let (begin, end) = markers(cluster);
    let mut retained = String::with_capacity(corefile.len());
    let mut inside = false;
    for line in corefile.split_inclusive('\n') {
        let text = line.trim();
        match (inside, text == begin, text == end) {
            (false, true, _) => inside = true,
            (true, _, true) => inside = false,
            (false, _, true) => return Err(CorefileError::BrokenMarkers { marker: end }),
            (true, _, _) => {}
            (false, false, false) => retained.push_str(line),
        }
    }
    if inside { Err(CorefileError::BrokenMarkers { marker: begin }) } else { Ok(retained) }
}

fn markers(cluster: &str) -> (String, String) {
    (format!("{BEGIN}{cluster}"), format!("# end concord {cluster}"))
}

/// Returns the words of a line, without its comment.
fn words(line: &str) -> impl Iterator<Item = &str> {
    let code = line.split_once('#').map_or(line, |(code, _)| code);
    code.split([' ', ',', '\t']).filter(|word| !word.is_empty())
}

/// Returns whether a word, such as `dns://consul.:53`, names the domain.
fn is_zone(word: &str, domain: &str) -> bool {
    let address = word.trim_matches(['"', '{']).trim_start_matches("dns://");
    let zone = address.split_once(':').map_or(address, |(zone, _)| zone);
    zone.trim_end_matches('.').eq_ignore_ascii_case(domain.trim_end_matches('.'))
}

/// Returns whether a server block has the domain among its zones. CoreDNS does not start with two.
pub fn has_server_block(corefile: &str, domain: &str) -> bool {
    let mut depth = 0;
    corefile.lines().flat_map(words).any(|word| {
        depth += i32::from(word == "{") - i32::from(word == "}");
        depth == 0 && is_zone(word, domain)
    })
}

/// Returns whether a server block, or a plugin with a block of options, names the domain.
fn answers_for(corefile: &str, domain: &str) -> bool {
    let openings = corefile.lines().filter(|it| words(it).any(|word| word.ends_with('{')));
    has_server_block(corefile, domain) || openings.flat_map(words).any(|it| is_zone(it, domain))
}

/// Returns whether the option `multicluster` names the domain.
pub fn serves_imports(corefile: &str, domain: &str) -> bool {
    let lines = corefile.lines().filter(|it| words(it).next() == Some("multicluster"));
    lines.flat_map(words).any(|it| is_zone(it, domain))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: &str = ".:53 {\n    errors\n    kubernetes cluster.local\n}\n";

    #[test]
    fn adds_and_removes_its_own_block_only() {
        let with = with_block(PLAIN, "default/consul", "consul", "10.96.0.53").unwrap();
        assert!(with.starts_with(PLAIN), "{with}");
        assert!(with.contains("consul:53 {\n    errors\n    forward . 10.96.0.53\n}\n"), "{with}");
        assert_eq!(without_block(&with, "default/consul").unwrap(), PLAIN);
        assert_eq!(without_block(&with, "default/other").unwrap(), with);
    }

    #[test]
    fn adding_a_block_is_idempotent_and_updates_the_address() {
        let once = with_block(PLAIN, "default/consul", "consul", "10.96.0.53").unwrap();
        assert_eq!(with_block(&once, "default/consul", "consul", "10.96.0.53").unwrap(), once);
        let moved = with_block(&once, "default/consul", "consul", "10.96.0.54").unwrap();
        assert_eq!(moved, once.replace("10.96.0.53", "10.96.0.54"));
    }

    #[test]
    fn leaves_the_file_alone_when_the_domain_is_taken() {
        for block in [
            "consul {\n}\n",
            "consul:53 {\n}\n",
            "a.example consul.:5353 {\n}\n",
            "dns://consul {\n}\n",
            "Consul:53 {\n}\n",
            "a,\nconsul {\n}\n",
            "consul, \na {\n}\n",
            "consul:53 { # by hand\n}\n",
            "consul:53\n{\n}\n",
            "\"consul:53\" {\n}\n",
        ] {
            let result =
                with_block(&format!("{PLAIN}{block}"), "default/consul", "consul", "10.96.0.53");
            assert_eq!(
                result,
                Err(CorefileError::DomainTaken { domain: "consul".to_owned() }),
                "{block}"
            );
        }
        let two = with_block(PLAIN, "a/consul", "consul", "10.96.0.53").unwrap();
        assert!(with_block(&two, "b/consul", "consul", "10.96.0.54").is_err());
    }

    #[test]
    fn two_clusters_do_not_move_their_blocks_in_turn() {
        let one = with_block(PLAIN, "a/consul", "consul", "10.96.0.53").unwrap();
        let two = with_block(&one, "b/consul", "other", "10.96.0.54").unwrap();
        assert_eq!(with_block(&two, "a/consul", "consul", "10.96.0.53").unwrap(), two);
    }

    #[test]
    fn blocks_bind_to_the_addresses_of_node_local_dns() {
        let local =
            ".:53 {\n    errors\n    bind 169.254.20.10 10.96.0.10\n    forward . 10.0.0.1\n}\n";
        let with = with_block(local, "a/consul", "consul", "10.96.0.53").unwrap();
        assert!(
            with.contains("consul:53 {\n    bind 169.254.20.10 10.96.0.10\n    errors\n"),
            "{with}"
        );
        assert_eq!(blocks(&with), ["a/consul"]);
        assert_eq!(with_block(&with, "a/consul", "consul", "10.96.0.53").unwrap(), with);
    }

    #[test]
    fn reports_broken_markers() {
        for text in ["# begin concord a/b\n", "# end concord a/b\n"] {
            assert!(
                matches!(without_block(text, "a/b"), Err(CorefileError::BrokenMarkers { .. })),
                "{text}"
            );
        }
    }

    #[test]
    fn a_file_without_a_last_newline_gets_one() {
        let with = with_block(".:53 {\n}", "a/b", "consul", "10.0.0.1").unwrap();
        assert!(with.starts_with(".:53 {\n}\n# begin"), "{with}");
    }
}
