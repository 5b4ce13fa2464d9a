//! Lists of errors in responses.

/// Formats several errors as one text, as the responses of Consul do.
#[must_use]
pub fn multi_error<T: AsRef<str>>(errors: &[T]) -> String {
    let noun = if errors.len() == 1 { "error" } else { "errors" };
    let lines: String = errors.iter().map(|error| format!("\t* {}\n", error.as_ref())).collect();
    format!("{} {noun} occurred:\n{lines}\n", errors.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_counted_and_listed() {
        assert_eq!(multi_error(&["a"]), "1 error occurred:\n\t* a\n\n");
        assert_eq!(multi_error(&["a", "b"]), "2 errors occurred:\n\t* a\n\t* b\n\n");
    }
}
