//! Evaluation of templates.

use super::syntax::{Node, Pipeline, Term, parse};
use super::{TemplateError, source, step};
use crate::host::{Host, Interface};

/// Most actions that are evaluated for one template: blocks of `range` inside each other multiply.
const ACTIONS_MAX: usize = 10_000;

/// A value in a template.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Value {
    /// Interfaces of the host.
    Interfaces(Vec<Interface>),
    /// An element of such a list.
    Interface(Interface),
    /// Text.
    Text(String),
    /// A number.
    Number(i64),
    /// A truth value.
    Bool(bool),
}

impl Value {
    /// Returns whether `if` and `with` treat it as true.
    fn is_true(&self) -> bool {
        match self {
            Self::Interfaces(found) => !found.is_empty(),
            Self::Interface(_) => true,
            Self::Text(text) => !text.is_empty(),
            Self::Number(number) => *number != 0,
            Self::Bool(value) => *value,
        }
    }

    /// Returns the output of an action, or `None` for interfaces.
    fn text(&self) -> Option<String> {
        match self {
            Self::Interfaces(_) | Self::Interface(_) => None,
            Self::Text(text) => Some(text.clone()),
            Self::Number(number) => Some(number.to_string()),
            Self::Bool(value) => Some(value.to_string()),
        }
    }
}

/// Evaluates a template.
pub(super) fn evaluate(host: &Host, text: &str) -> Result<String, TemplateError> {
    let variables = vec![("$".to_owned(), Value::Interfaces(host.interfaces.clone()))];
    let dot = Value::Interfaces(host.interfaces.clone());
    let mut run = Run { host, variables, dot, out: String::new(), actions: 0 };
    run.nodes(&parse(text)?)?;
    Ok(run.out)
}

struct Run<'a> {
    host: &'a Host,
    /// Variables in scope, with the innermost last.
    variables: Vec<(String, Value)>,
    dot: Value,
    out: String,
    actions: usize,
}

impl Run<'_> {
    fn nodes(&mut self, nodes: &[Node]) -> Result<(), TemplateError> {
        let outer = self.variables.len();
        for node in nodes {
            self.node(node)?;
        }
        self.variables.truncate(outer);
        Ok(())
    }

    fn node(&mut self, node: &Node) -> Result<(), TemplateError> {
        self.actions += 1;
        if self.actions > ACTIONS_MAX {
            let cause = format!("the template has more than {ACTIONS_MAX} steps");
            return Err(TemplateError::Argument { function: "range".to_owned(), cause });
        }
        match node {
            Node::Text(text) => self.out.push_str(text),
            Node::Print(pipeline) => {
                let text = self.value(pipeline)?.text();
                self.out
                    .push_str(&text.ok_or_else(|| TemplateError::NoText(pipeline.source.clone()))?);
            }
            Node::Set(name, value) => {
                let value = self.value(value)?;
                self.variables.push((name.clone(), value));
            }
            Node::If { condition, body, otherwise } => {
                let is_true = self.value(condition)?.is_true();
                self.nodes(if is_true { body } else { otherwise })?;
            }
            Node::With { variable, value, body, otherwise } => match self.value(value)? {
                value if value.is_true() => {
                    self.within(value.clone(), vec![(variable, value)], body)?;
                }
                _ => self.nodes(otherwise)?,
            },
            Node::Range { number, element, list, body, otherwise } => {
                let found = match self.value(list)? {
                    Value::Interfaces(found) => found,
                    _ => {
                        let cause = "it is no list of interfaces".to_owned();
                        return Err(TemplateError::Argument {
                            function: list.source.clone(),
                            cause,
                        });
                    }
                };
                if found.is_empty() {
                    self.nodes(otherwise)?;
                }
                for (at, found) in (0..).zip(found) {
                    let value = Value::Interface(found);
                    let variables = vec![(number, Value::Number(at)), (element, value.clone())];
                    self.within(value, variables, body)?;
                }
            }
        }
        Ok(())
    }

    /// Evaluates a block in which the dot and some variables have other values. Variables without a
    /// name are left out.
    fn within(
        &mut self,
        dot: Value,
        variables: Vec<(&String, Value)>,
        body: &[Node],
    ) -> Result<(), TemplateError> {
        let outer = self.variables.len();
        let outer_dot = std::mem::replace(&mut self.dot, dot);
        let named = variables.into_iter().filter(|(name, _)| !name.is_empty());
        self.variables.extend(named.map(|(name, value)| (name.clone(), value)));
        self.nodes(body)?;
        self.variables.truncate(outer);
        self.dot = outer_dot;
        Ok(())
    }

    fn value(&self, pipeline: &Pipeline) -> Result<Value, TemplateError> {
        let mut piped: Option<Value> = None;
        for call in &pipeline.calls {
            let Some((first, rest)) = call.split_first() else { continue };
            let mut arguments =
                rest.iter().map(|term| self.term(term)).collect::<Result<Vec<_>, _>>()?;
            arguments.extend(piped.take());
            piped = Some(match first {
                Term::Word(name) if name.parse::<i64>().is_err() => self.call(name, &arguments)?,
                other if arguments.is_empty() => self.term(other)?,
                _ => return Err(TemplateError::Unknown(pipeline.source.clone())),
            });
        }
        piped.ok_or_else(|| TemplateError::Unknown(pipeline.source.clone()))
    }

    fn term(&self, term: &Term) -> Result<Value, TemplateError> {
        match term {
            Term::Quoted(text) => Ok(Value::Text(text.clone())),
            Term::Nested(pipeline) => self.value(pipeline),
            Term::Word(word) => Ok(match (word.as_str(), word.parse::<i64>()) {
                ("true", _) => Value::Bool(true),
                ("false", _) => Value::Bool(false),
                (_, Ok(number)) => Value::Number(number),
                // A function without arguments, or a text without quotes.
                _ => source(self.host, &[word]).unwrap_or_else(|| Value::Text(word.clone())),
            }),
            Term::Variable(name, fields) => {
                let unknown = || {
                    let parts: Vec<&str> =
                        std::iter::once(name).chain(fields).map(String::as_str).collect();
                    TemplateError::Unknown(parts.join("."))
                };
                let found = match name.as_str() {
                    "" => &self.dot,
                    name => self
                        .variables
                        .iter()
                        .rev()
                        .find(|(known, _)| known == name)
                        .ok_or_else(unknown)
                        .map(|(_, value)| value)?,
                };
                match (fields.as_slice(), found) {
                    ([], found) => Ok(found.clone()),
                    ([field], Value::Interface(found)) => {
                        field_of(found, field).ok_or_else(unknown)
                    }
                    _ => Err(unknown()),
                }
            }
        }
    }

    fn call(&self, name: &str, arguments: &[Value]) -> Result<Value, TemplateError> {
        if let Some(value) = compared(name, arguments) {
            return Ok(value);
        }
        let texts: Vec<String> = arguments.iter().filter_map(Value::text).collect();
        let words: Vec<&str> =
            std::iter::once(name).chain(texts.iter().map(String::as_str)).collect();
        let rendered = words.join(" ");
        let found = match arguments.last() {
            Some(Value::Interfaces(found)) => found.clone(),
            Some(Value::Interface(found)) => vec![found.clone()],
            _ => return source(self.host, &words).ok_or_else(|| after_text(&words, rendered)),
        };
        let argument =
            |cause: String| TemplateError::Argument { function: rendered.clone(), cause };
        step(self.host, &words, found)
            .ok_or_else(|| TemplateError::Unknown(rendered.clone()))?
            .map_err(argument)
    }
}

/// Returns the error for a function whose input is not a list of interfaces.
fn after_text(words: &[&str], rendered: String) -> TemplateError {
    const STEPS: [&str; 10] =
        ["include", "exclude", "sort", "unique", "limit", "offset", "math", "attr", "Attr", "join"];
    if words.len() < 2 || !STEPS.contains(&words[0]) {
        return TemplateError::Unknown(rendered);
    }
    let cause = "it comes after a text; only interfaces can be narrowed down".to_owned();
    TemplateError::Argument { function: rendered, cause }
}

fn field_of(found: &Interface, field: &str) -> Option<Value> {
    match field {
        "Name" => Some(Value::Text(found.name.clone())),
        "MTU" => Some(Value::Number(found.mtu.into())),
        _ => None,
    }
}

/// Applies the comparison and logic functions of Go templates. Returns `None` for other names or
/// arguments.
fn compared(name: &str, arguments: &[Value]) -> Option<Value> {
    use std::cmp::Ordering::{Equal, Greater, Less};
    let order = |one: &Value, other: &Value| match (one, other) {
        (Value::Number(one), Value::Number(other)) => Some(one.cmp(other)),
        (Value::Text(one), Value::Text(other)) => Some(one.cmp(other)),
        (Value::Bool(one), Value::Bool(other)) => Some(one.cmp(other)),
        _ => None,
    };
    let ordered = |wanted: &[std::cmp::Ordering]| match arguments {
        [one, other] => Some(Value::Bool(wanted.contains(&order(one, other)?))),
        _ => None,
    };
    match (name, arguments) {
        // It may have several values to compare with.
        ("eq", [one, others @ ..]) if !others.is_empty() => {
            Some(Value::Bool(others.iter().any(|other| order(one, other) == Some(Equal))))
        }
        ("ne", _) => ordered(&[Less, Greater]),
        ("lt", _) => ordered(&[Less]),
        ("le", _) => ordered(&[Less, Equal]),
        ("gt", _) => ordered(&[Greater]),
        ("ge", _) => ordered(&[Greater, Equal]),
        ("not", [value]) => Some(Value::Bool(!value.is_true())),
        ("and", [.., last]) => {
            arguments.iter().find(|value| !value.is_true()).or(Some(last)).cloned()
        }
        ("or", [.., last]) => {
            arguments.iter().find(|value| value.is_true()).or(Some(last)).cloned()
        }
        ("len", [Value::Interfaces(found)]) => i64::try_from(found.len()).ok().map(Value::Number),
        ("len", [Value::Text(text)]) => i64::try_from(text.len()).ok().map(Value::Number),
        ("print", _) => {
            arguments.iter().map(Value::text).collect::<Option<String>>().map(Value::Text)
        }
        _ => None,
    }
}
