//! Interpolation of `${...}` variables in names.

use crate::limits::BOUND_NAME_BYTES_MAX;

/// Error of a bind name, with Consul's text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BindNameError {
    /// The text cannot be parsed.
    #[error("parse error: syntax error")]
    Syntax,
    /// The values make the name too long.
    #[error("the result is longer than {BOUND_NAME_BYTES_MAX} bytes")]
    TooLong,
    /// Unknown variable.
    #[error("1:{column}: unknown variable accessed: {name}")]
    Variable {
        /// Column, starting with 1.
        column: usize,
        /// Name of the variable.
        name: String,
    },
    /// Function call, which is not supported.
    #[error("1:{column}: unknown function called: {name}")]
    Function {
        /// Column, starting with 1.
        column: usize,
        /// Name of the function.
        name: String,
    },
}

/// Replaces the variables in a text with their values. `$${` produces a literal `${`.
///
/// # Errors
/// Returns an error if the text cannot be parsed or contains an unknown variable.
pub fn interpolate(
    text: &str,
    value: &dyn Fn(&str) -> Option<String>,
) -> Result<String, BindNameError> {
    let mut out = String::new();
    let mut rest = text;
    while let Some(at) = rest.find("${") {
        let before = &rest[..at];
        let after = &rest[at + 2..];
        if let Some(literal) = before.strip_suffix('$') {
            out.push_str(literal);
            out.push_str("${");
            rest = after;
            continue;
        }
        out.push_str(before);
        let end = after.find('}').ok_or(BindNameError::Syntax)?;
        let inside = &after[..end];
        let name = inside.trim();
        let column = text.len() - after.len() + (inside.len() - inside.trim_start().len()) + 1;
        if let Some((function, _)) =
            name.split_once('(').filter(|(function, _)| is_variable(function))
        {
            return Err(BindNameError::Function { column, name: function.to_owned() });
        }
        if !is_variable(name) {
            return Err(BindNameError::Syntax);
        }
        let found =
            value(name).ok_or_else(|| BindNameError::Variable { column, name: name.to_owned() })?;
        out.push_str(&found);
        if out.len() > BOUND_NAME_BYTES_MAX {
            return Err(BindNameError::TooLong);
        }
        rest = &after[end + 1..];
    }
    out.push_str(rest);
    Ok(out)
}

fn is_variable(text: &str) -> bool {
    !text.is_empty()
        && text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-' | '*'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(text: &str) -> Result<String, String> {
        let known = |name: &str| (name == "value.name").then(|| "web".to_owned());
        interpolate(text, &known).map_err(|error| error.to_string())
    }

    #[test]
    fn variables_are_replaced() {
        assert_eq!(with("plain"), Ok("plain".to_owned()));
        assert_eq!(with("s-${value.name}-${ value.name }"), Ok("s-web-web".to_owned()));
        assert_eq!(with("$${value.name}"), Ok("${value.name}".to_owned()));
        assert_eq!(with("a$b}{"), Ok("a$b}{".to_owned()));
    }

    #[test]
    fn errors_contain_the_position() {
        assert_eq!(with("x-${bad}"), Err("1:5: unknown variable accessed: bad".to_owned()));
        assert_eq!(
            with("${upper(value.name)}"),
            Err("1:3: unknown function called: upper".to_owned())
        );
        for text in ["x-${value.name", "${}", "${a b}", "${é}"] {
            assert_eq!(with(text), Err("parse error: syntax error".to_owned()), "{text}");
        }
    }
}
