//! Reasons for differences. In their files, a line `## TITLE` is followed by the patterns of the
//! differences that it explains. `*` stands for any text, and `#` starts a comment.

use super::DIR;

struct Pattern {
    file: &'static str,
    title: String,
    text: String,
    is_used: bool,
}

/// The patterns of some files, in order.
pub struct Reasons(Vec<Pattern>);

impl Reasons {
    pub fn read(files: &[&'static str]) -> Self {
        let mut patterns = Vec::new();
        for file in files {
            let mut current = "";
            let text = std::fs::read_to_string(format!("{DIR}/{file}")).expect(file);
            for line in text.lines().filter(|line| !line.is_empty()) {
                if let Some(title) = line.strip_prefix("## ") {
                    current = title;
                } else if !line.starts_with('#') {
                    let (title, text) = (current.to_owned(), line.to_owned());
                    patterns.push(Pattern { file, title, text, is_used: false });
                }
            }
        }
        Self(patterns)
    }

    /// Returns the title of the first pattern that matches a difference.
    pub fn find(&mut self, difference: &str) -> Option<&str> {
        let pattern = self.0.iter_mut().find(|it| matches(&it.text, difference))?;
        pattern.is_used = true;
        Some(&pattern.title)
    }

    /// Returns the patterns of a file that have explained nothing.
    pub fn unused(&self, file: &str) -> Vec<&str> {
        self.0.iter().filter(|it| it.file == file && !it.is_used).map(|it| &*it.text).collect()
    }

    pub fn titles(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|it| &*it.title)
    }
}

fn matches(pattern: &str, text: &str) -> bool {
    let parts = Vec::from_iter(pattern.split('*'));
    let [first, middle @ .., last] = parts.as_slice() else { return pattern == text };
    let inner = text.strip_prefix(first).and_then(|rest| rest.strip_suffix(last));
    let skip = |inner| middle.iter().try_fold(inner, |rest: &str, it| Some(rest.split_once(it)?.1));
    inner.and_then(skip).is_some()
}
