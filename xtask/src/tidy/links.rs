//! Checks links between documents: the file and the heading must exist, and the index must list
//! each page. Pages that code names must exist too, and each alert must link to the runbook.

use std::path::Path;

use anyhow::Result;

use super::violation::Violation;
use crate::tools;

const INDEX: &str = "docs/README.md";
const ALERTS: &str = "packaging/prometheus/alerts.yaml";
const RUNBOOK: &str = "docs/operations/runbook.md";

pub(super) fn check() -> Result<Vec<Violation>> {
    let root = tools::root();
    let index = std::fs::read_to_string(root.join(INDEX))?;
    let mut violations = Vec::new();
    for document in &tools::source_files("md")? {
        let path = root.join(document);
        let Ok(text) = std::fs::read_to_string(&path) else { continue };
        for link in links(&text).filter(|link| !link.contains("://") && !exists(&path, link)) {
            violations.push(format!("{document} links to {link}, which does not exist"));
        }
        let page = document.strip_prefix("docs/").filter(|_| document != INDEX);
        if page.is_some_and(|page| !links(&index).any(|link| link == page)) {
            violations.push(format!("{INDEX} does not list {document}"));
        }
    }
    for extension in ["rs", "yaml", "yml", "hcl"] {
        for source in &tools::source_files(extension)? {
            let text = std::fs::read_to_string(root.join(source))?;
            for page in named_pages(&text).filter(|page| !exists(&root.join("README.md"), page)) {
                violations.push(format!("{source} names {page}, which does not exist"));
            }
        }
    }
    let rules = std::fs::read_to_string(root.join(ALERTS))?;
    for alert in alerts_without_runbook(&rules) {
        violations.push(format!("{ALERTS}: {alert} does not link to a section of {RUNBOOK}"));
    }
    Ok(violations)
}

/// Returns the paths of pages in a source file that start at the root, with their anchors.
fn named_pages(text: &str) -> impl Iterator<Item = &str> {
    text.split(|letter: char| !letter.is_alphanumeric() && !"/.#-_".contains(letter))
        .map(|word| word.trim_end_matches('.'))
        .filter(|word| word.starts_with("docs/") && word.contains(".md"))
}

/// Returns the names of the alerts that link to no section of the runbook.
fn alerts_without_runbook(rules: &str) -> impl Iterator<Item = &str> {
    let annotation = format!("runbook: {RUNBOOK}#");
    let alerts = rules.split("- alert: ").skip(1);
    alerts.filter(move |rule| !rule.contains(&annotation)).filter_map(|rule| rule.lines().next())
}

/// Returns the lines outside of code blocks.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    text.split("```").step_by(2).flat_map(str::lines)
}

fn links(text: &str) -> impl Iterator<Item = &str> {
    let outside_code = prose(text).flat_map(|line| line.split('`').step_by(2));
    outside_code
        .flat_map(|part| part.split("](").skip(1))
        .filter_map(|rest| Some(rest.split_once(')')?.0))
}

fn exists(from: &Path, link: &str) -> bool {
    let (file, fragment) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { from.to_path_buf() } else { from.with_file_name(file) };
    if fragment.is_empty() {
        return target.exists();
    }
    let text = std::fs::read_to_string(target).unwrap_or_default();
    prose(&text).filter(|line| line.starts_with('#')).any(|heading| anchor(heading) == fragment)
}

/// Returns the anchor that mdBook and code hosts give to a heading.
pub fn anchor(heading: &str) -> String {
    let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    title.chars().filter(|letter| letter.is_alphanumeric() || matches!(letter, '-' | '_')).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_in_code_and_alerts_without_a_section_are_found() {
        let rules = format!(
            "# See {INDEX}. Not https://example.com/{INDEX}\n\
             - alert: A\n  runbook: {RUNBOOK}#a-b\n- alert: B\n  runbook: {RUNBOOK}\n- alert: C\n"
        );
        let section = format!("{RUNBOOK}#a-b");
        assert_eq!(named_pages(&rules).collect::<Vec<_>>(), [INDEX, section.as_str(), RUNBOOK]);
        assert_eq!(alerts_without_runbook(&rules).collect::<Vec<_>>(), ["B", "C"]);
    }

    #[test]
    fn missing_files_and_headings_are_found() {
        let dir = tempfile::tempdir().unwrap();
        let page = dir.path().join("a.md");
        let text = "## The `tls` block, again\n[`a`](#the-tls-block-again) [b](a.md#code) `[c](d)` [e](b.md)\n```\n# code\n```";
        std::fs::write(&page, text).unwrap();
        let broken: Vec<&str> = links(text).filter(|link| !exists(&page, link)).collect();
        assert_eq!(broken, ["a.md#code", "b.md"]);
    }
}
