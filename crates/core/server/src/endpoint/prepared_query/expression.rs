//! Interpolation of `${...}` expressions: variables, `match(N)`, numbers, strings and integer
//! arithmetic. `$${` produces a literal `${`.

use crate::limits::EXPRESSION_DEPTH_MAX;

/// Variables for expressions.
pub(super) struct Scope<'a> {
    /// Requested name.
    pub(super) full: &'a str,
    /// Name of the template.
    pub(super) prefix: &'a str,
    /// Rest of the name after the template's name.
    pub(super) suffix: &'a str,
    /// Returns a capture group of the regular expression.
    pub(super) group: &'a dyn Fn(i64) -> Option<String>,
}

/// Reason why a text cannot be interpolated.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum WrongText {
    /// Syntax error.
    Format,
    /// Semantic error, with its description.
    Meaning(String),
}

#[derive(Clone, Debug)]
enum Value {
    Text(String),
    Number(i64),
    Real(f64),
}

/// Reason why a calculation has no result.
#[derive(Debug, thiserror::Error)]
enum NumberError {
    #[error("{0:?} is not a whole number")]
    Text(String),
    #[error("divide by zero or overflow")]
    Overflow,
}

impl Value {
    fn into_text(self) -> String {
        match self {
            Self::Text(text) => text,
            Self::Number(number) => number.to_string(),
            Self::Real(number) => number.to_string(),
        }
    }

    fn into_number(self) -> Result<i64, NumberError> {
        match self {
            Self::Number(number) => Ok(number),
            // The fraction is truncated, as in HIL, the template language that Consul uses.
            Self::Real(number) => Ok(number as i64),
            Self::Text(text) => text.parse().map_err(|_| NumberError::Text(text)),
        }
    }
}

/// Interpolates a text. Syntax errors take precedence over semantic errors.
pub(super) fn fill(scope: &Scope<'_>, text: &str) -> Result<String, WrongText> {
    let mut filled = String::new();
    let mut rest = text;
    let mut wrong = None;
    while let Some(at) = rest.find("${") {
        let (before, after) = rest.split_at(at);
        if let Some(plain) = before.strip_suffix('$') {
            filled.push_str(plain);
            filled.push_str("${");
            rest = &after[2..];
            continue;
        }
        filled.push_str(before);
        let mut reader =
            Reader { scope, whole: text, at: text.len() - after.len() + 2, depth: 0, wrong };
        let value = reader.sum()?;
        reader.expect('}')?;
        filled.push_str(&value.into_text());
        rest = &text[reader.at..];
        wrong = reader.wrong;
    }
    filled.push_str(rest);
    match wrong {
        Some(reason) => Err(WrongText::Meaning(reason)),
        None => Ok(filled),
    }
}

struct Reader<'a> {
    scope: &'a Scope<'a>,
    whole: &'a str,
    at: usize,
    depth: usize,
    /// First semantic error.
    wrong: Option<String>,
}

impl Reader<'_> {
    /// Records a semantic error and returns a valid value, so that parsing can continue.
    fn note(&mut self, reason: String) -> Value {
        self.wrong.get_or_insert(reason);
        Value::Number(0)
    }

    fn calculate(&mut self, a: Value, b: Value, operate: fn(i64, i64) -> Option<i64>) -> Value {
        let numbers = a.into_number().and_then(|a| Ok((a, b.into_number()?)));
        let result = numbers.and_then(|(a, b)| operate(a, b).ok_or(NumberError::Overflow));
        result.map_or_else(|reason| self.note(reason.to_string()), Value::Number)
    }

    fn peek(&mut self) -> Option<char> {
        let rest = &self.whole[self.at..];
        self.at += rest.len() - rest.trim_start().len();
        self.whole[self.at..].chars().next()
    }

    fn take(&mut self, wanted: char) -> bool {
        let found = self.peek() == Some(wanted);
        if found {
            self.at += wanted.len_utf8();
        }
        found
    }

    fn expect(&mut self, wanted: char) -> Result<(), WrongText> {
        if self.take(wanted) { Ok(()) } else { Err(WrongText::Format) }
    }

    /// All operators have the same precedence and are evaluated from left to right, as in HIL.
    fn sum(&mut self) -> Result<Value, WrongText> {
        let mut value = self.factor()?;
        loop {
            let operate: fn(i64, i64) -> Option<i64> = match self.peek() {
                Some('+') => i64::checked_add,
                Some('-') => i64::checked_sub,
                Some('*') => i64::checked_mul,
                Some('/') => i64::checked_div,
                Some('%') => i64::checked_rem,
                _ => return Ok(value),
            };
            self.at += 1;
            let right = self.factor()?;
            value = self.calculate(value, right, operate);
        }
    }

    fn factor(&mut self) -> Result<Value, WrongText> {
        self.depth += 1;
        if self.depth > EXPRESSION_DEPTH_MAX {
            return Err(WrongText::Format);
        }
        let value = match self.peek() {
            Some('(') => {
                self.at += 1;
                let value = self.sum()?;
                self.expect(')')?;
                value
            }
            Some('-') => {
                self.at += 1;
                let right = self.factor()?;
                self.calculate(Value::Number(0), right, i64::checked_sub)
            }
            Some('"') => self.quoted()?,
            Some('0'..='9') => self.number()?,
            Some(first) if first.is_ascii_alphabetic() || first == '_' => self.name()?,
            _ => return Err(WrongText::Format),
        };
        self.depth -= 1;
        Ok(value)
    }

    fn word(&mut self, belongs: impl Fn(char) -> bool) -> String {
        let word: String =
            self.whole[self.at..].chars().take_while(|letter| belongs(*letter)).collect();
        self.at += word.len();
        word
    }

    fn quoted(&mut self) -> Result<Value, WrongText> {
        self.at += 1;
        let text = self.word(|letter| letter != '"' && letter != '\\');
        self.expect('"')?;
        Ok(Value::Text(text))
    }

    fn number(&mut self) -> Result<Value, WrongText> {
        let word = self.word(|letter| letter.is_ascii_digit() || letter == '.');
        if word.contains('.') {
            word.parse().map(Value::Real).map_err(|_| WrongText::Format)
        } else {
            word.parse().map(Value::Number).map_err(|_| WrongText::Format)
        }
    }

    fn name(&mut self) -> Result<Value, WrongText> {
        let location = self.location();
        let name = self.word(|letter| {
            letter.is_ascii_alphanumeric() || matches!(letter, '_' | '.' | '-' | '*')
        });
        if self.take('(') {
            return self.call(&name, &location);
        }
        let text = match name.as_str() {
            "name.full" => self.scope.full,
            "name.prefix" => self.scope.prefix,
            "name.suffix" => self.scope.suffix,
            // Network segments are not supported.
            "agent.segment" => "",
            _ => return Ok(self.note(format!("{location}: unknown variable accessed: {name}"))),
        };
        Ok(Value::Text(text.to_owned()))
    }

    fn call(&mut self, name: &str, location: &str) -> Result<Value, WrongText> {
        let mut arguments = Vec::new();
        if !self.take(')') {
            loop {
                arguments.push(self.sum()?);
                if self.take(')') {
                    break;
                }
                self.expect(',')?;
            }
        }
        if name != "match" {
            return Ok(self.note(format!("{location}: unknown function called: {name}")));
        }
        let count = arguments.len();
        match (arguments.pop(), count) {
            (Some(argument), 1) => {
                let text = |number| Value::Text((self.scope.group)(number).unwrap_or_default());
                Ok(match argument.into_number().map(text) {
                    Ok(value) => value,
                    Err(reason) => self.note(reason.to_string()),
                })
            }
            _ => Ok(self.note(format!("{location}: match: expected 1 arguments, got {count}"))),
        }
    }

    /// Returns the current line and column, starting at 1.
    fn location(&self) -> String {
        let before = &self.whole[..self.at];
        let line = before.matches('\n').count() + 1;
        // On later lines, columns start at 2, as in HIL.
        let first = if line > 1 { 2 } else { 1 };
        let column = before.rsplit('\n').next().unwrap_or_default().chars().count() + first;
        format!("{line}:{column}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(text: &str) -> Result<String, WrongText> {
        let group = |number| (number == 1).then(|| "one".to_owned());
        fill(&Scope { full: "geo-web", prefix: "geo-", suffix: "web", group: &group }, text)
    }

    #[test]
    fn expressions_are_interpolated() {
        let cases = [
            ("plain", "plain"),
            ("${name.full}/${ name.suffix }/${name.prefix}", "geo-web/web/geo-"),
            ("${match(1)}${match(2)}${match(-1)}x", "onex"),
            ("$${match(1)} ${agent.segment}$", "${match(1)} $"),
            ("${1+2*3}${match(\"1\")}${\"q\"}${(7-1)/2}", "9oneq3"),
            ("}", "}"),
        ];
        for (text, expected) in cases {
            assert_eq!(filled(text), Ok(expected.to_owned()), "{text}");
        }
    }

    #[test]
    fn errors_contain_cause_and_position() {
        let meaning = |text: &str| Err(WrongText::Meaning(text.to_owned()));
        assert_eq!(filled("a\n ${nope}"), meaning("2:5: unknown variable accessed: nope"));
        assert_eq!(filled("${foo(1)}"), meaning("1:3: unknown function called: foo"));
        assert_eq!(filled("${match()}"), meaning("1:3: match: expected 1 arguments, got 0"));
        for text in ["${", "${}", "${match(1", "${name.full", "${true ? 1 : 2}", "${\"q}"] {
            assert_eq!(filled(text), Err(WrongText::Format), "{text}");
        }
        assert_eq!(filled(&format!("${{{}", "(".repeat(10_000))), Err(WrongText::Format));
    }

    #[test]
    fn any_text_is_interpolated_or_rejected() {
        proptest::proptest!(|(text in "[${}()a-z.0-9\"+*/% \u{e9}-]{0,30}")| { let _ = filled(&text); });
    }
}
