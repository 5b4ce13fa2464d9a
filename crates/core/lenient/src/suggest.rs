//! The closest of several names to one that does not exist.

/// Returns the candidate with the smallest edit distance, if it is close enough to be a typo.
pub fn closest<'a>(name: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let name = name.to_ascii_lowercase();
    let length = name.chars().count();
    let allowed = (length / 3).clamp(1, 4);
    candidates
        .into_iter()
        // Callers of the HTTP API choose the name, and the distance of a long one is expensive.
        .filter(|candidate| candidate.chars().count().abs_diff(length) <= allowed)
        .map(|candidate| (strsim::levenshtein(&name, &candidate.to_ascii_lowercase()), candidate))
        .filter(|(edits, _)| *edits <= allowed)
        .min_by_key(|(edits, _)| *edits)
        .map(|(_, candidate)| candidate)
}

#[cfg(test)]
mod tests {
    use super::closest;

    #[test]
    fn finds_what_was_meant() {
        let names = ["datacenter", "data_dir", "server", "retry_join"];
        assert_eq!(closest("datacentre", names), Some("datacenter"));
        assert_eq!(closest("retryjoin", names), Some("retry_join"));
        assert_eq!(closest("DataDir", names), Some("data_dir"));
        assert_eq!(closest("quux", names), None);
    }
}
