//! Syntax of templates: the part of Go's `text/template` that address templates use.

use super::TemplateError;

/// Deepest nesting of blocks and parentheses.
const DEPTH_MAX: usize = 16;

/// A piece of a template.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Node {
    /// Text that stays as it is.
    Text(String),
    /// The text of a value.
    Print(Pipeline),
    /// `$name := ...`
    Set(String, Pipeline),
    /// `if`
    If { condition: Pipeline, body: Vec<Node>, otherwise: Vec<Node> },
    /// `with`, and its variable if it has one.
    With { variable: String, value: Pipeline, body: Vec<Node>, otherwise: Vec<Node> },
    /// `range`, and the variables for number and element if it has them.
    Range { number: String, element: String, list: Pipeline, body: Vec<Node>, otherwise: Vec<Node> },
}

/// Calls of which each gets the value of the one before as its last argument.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Pipeline {
    /// The source, for messages.
    pub(super) source: String,
    /// Words of each call.
    pub(super) calls: Vec<Vec<Term>>,
}

/// A word of a call.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Term {
    /// In quotes.
    Quoted(String),
    /// A number, or the name of a function.
    Word(String),
    /// `$name`, or `.` with an empty name; then the fields behind it.
    Variable(String, Vec<String>),
    /// In parentheses.
    Nested(Pipeline),
}

/// A template cut into text and actions.
enum Piece<'a> {
    Text(&'a str),
    Action(&'a str),
}

/// Splits a text at `{{` and `}}`. `{{- ` and ` -}}` trim adjacent white space; comments are
/// omitted.
fn pieces(text: &str) -> Result<Vec<Piece<'_>>, TemplateError> {
    let mut pieces = Vec::new();
    let mut rest = text;
    let mut trims = false;
    while let Some((before, after)) = rest.split_once("{{") {
        let not_closed = || TemplateError::NotClosed(text.to_owned());
        let end = end_of_action(after).ok_or_else(not_closed)?;
        let action = &after[..end];
        let next = &after[end + 2..];
        let before = if trims { before.trim_start() } else { before };
        let inner = action.strip_prefix('-').filter(|inner| inner.starts_with(char::is_whitespace));
        pieces.push(Piece::Text(if inner.is_some() { before.trim_end() } else { before }));
        let inner = inner.unwrap_or(action);
        let trimmed = inner.strip_suffix('-').filter(|inner| inner.ends_with(char::is_whitespace));
        trims = trimmed.is_some();
        let inner = trimmed.unwrap_or(inner).trim();
        if !inner.starts_with("/*") {
            pieces.push(Piece::Action(inner));
        }
        rest = next;
    }
    pieces.push(Piece::Text(if trims { rest.trim_start() } else { rest }));
    Ok(pieces)
}

/// Returns the position of the `}}` that closes an action, ignoring quoted ones.
fn end_of_action(text: &str) -> Option<usize> {
    let mut quote = None;
    let mut is_escaped = false;
    for (at, letter) in text.char_indices() {
        match quote {
            Some('"') if letter == '\\' && !is_escaped => {
                is_escaped = true;
                continue;
            }
            Some(open) if letter == open && !is_escaped => quote = None,
            None if letter == '"' || letter == '`' => quote = Some(letter),
            None if text[at..].starts_with("}}") => return Some(at),
            _ => {}
        }
        is_escaped = false;
    }
    None
}

/// Reads a template.
pub(super) fn parse(text: &str) -> Result<Vec<Node>, TemplateError> {
    let pieces = pieces(text)?;
    let mut parser = Parser { pieces: pieces.into_iter(), text };
    let (nodes, end) = parser.block(0)?;
    if end.is_empty() { Ok(nodes) } else { Err(parser.misplaced(end)) }
}

struct Parser<'a> {
    pieces: std::vec::IntoIter<Piece<'a>>,
    text: &'a str,
}

impl<'a> Parser<'a> {
    fn misplaced(&self, action: &str) -> TemplateError {
        let cause = "it does not fit the blocks around it; each if, with and range needs one end"
            .to_owned();
        let function = if action.is_empty() { self.text.to_owned() } else { action.to_owned() };
        TemplateError::Argument { function, cause }
    }

    /// Reads up to an `else` or `end` that belongs to no block inside, which is returned; empty at
    /// the end of the text.
    fn block(&mut self, depth: usize) -> Result<(Vec<Node>, &'a str), TemplateError> {
        let mut nodes = Vec::new();
        while let Some(piece) = self.pieces.next() {
            let action = match piece {
                Piece::Text("") => continue,
                Piece::Text(text) => {
                    nodes.push(Node::Text(text.to_owned()));
                    continue;
                }
                Piece::Action(action) => action,
            };
            let (word, rest) = action.split_once(char::is_whitespace).unwrap_or((action, ""));
            match word {
                "end" | "else" => return Ok((nodes, action)),
                "if" | "with" | "range" => nodes.push(self.control(word, rest, depth + 1)?),
                _ => nodes.push(match assignment(action) {
                    (Some(variables), value) => {
                        Node::Set(variables.trim().to_owned(), pipeline(value)?)
                    }
                    (None, value) => Node::Print(pipeline(value)?),
                }),
            }
        }
        Ok((nodes, ""))
    }

    /// Reads the body of a block that begins with `word rest`.
    fn control(&mut self, word: &str, rest: &str, depth: usize) -> Result<Node, TemplateError> {
        if depth > DEPTH_MAX {
            return Err(self.misplaced(word));
        }
        let (body, end) = self.block(depth)?;
        let otherwise = match end.split_once(char::is_whitespace).unwrap_or((end, "")) {
            ("end", "") => Vec::new(),
            ("else", "") => {
                let (otherwise, end) = self.block(depth)?;
                if end != "end" {
                    return Err(self.misplaced(end));
                }
                otherwise
            }
            // `else if` is a block in the else part that ends with the outer one.
            ("else", next) => {
                let (word, rest) =
                    next.trim_start().split_once(char::is_whitespace).unwrap_or((next, ""));
                if !matches!(word, "if" | "with") {
                    return Err(self.misplaced(end));
                }
                vec![self.control(word, rest, depth + 1)?]
            }
            _ => return Err(self.misplaced(end)),
        };
        let (variables, value) = assignment(rest);
        let variables = variables.unwrap_or_default();
        let value = pipeline(value)?;
        Ok(match word {
            "if" => Node::If { condition: value, body, otherwise },
            "with" => Node::With { variable: variables.trim().to_owned(), value, body, otherwise },
            _ => {
                let (number, element) = variables.split_once(',').unwrap_or(("", variables));
                let number = number.trim().to_owned();
                let element = element.trim().to_owned();
                Node::Range { number, element, list: value, body, otherwise }
            }
        })
    }
}

/// Returns the variables and the value of `$a, $b := value`.
fn assignment(text: &str) -> (Option<&str>, &str) {
    match text.split_once(":=").or_else(|| text.split_once(" = ")) {
        Some((variables, value)) if variables.trim_start().starts_with('$') => {
            (Some(variables), value)
        }
        _ => (None, text),
    }
}

/// Reads a pipeline.
fn pipeline(text: &str) -> Result<Pipeline, TemplateError> {
    let unknown = || TemplateError::Unknown(text.trim().to_owned());
    let mut letters = text.chars().peekable();
    let calls = calls(&mut letters, 0).ok_or_else(unknown)?;
    if letters.next().is_some() {
        return Err(unknown());
    }
    Ok(Pipeline { source: text.trim().to_owned(), calls })
}

type CharStream<'a> = std::iter::Peekable<std::str::Chars<'a>>;

/// Reads calls up to the end or a closing parenthesis; `None` if one of them is empty or a quote is
/// not closed.
fn calls(letters: &mut CharStream<'_>, depth: usize) -> Option<Vec<Vec<Term>>> {
    let mut calls = vec![Vec::new()];
    while let Some(letter) = letters.next_if(|letter| *letter != ')') {
        let term = match letter {
            '|' => {
                calls.push(Vec::new());
                continue;
            }
            letter if letter.is_whitespace() => continue,
            '"' | '`' => Term::Quoted(quoted(letters, letter)?),
            '(' if depth < DEPTH_MAX => {
                let calls = self::calls(letters, depth + 1)?;
                letters.next_if_eq(&')')?;
                Term::Nested(Pipeline { source: "(...)".to_owned(), calls })
            }
            letter => word(letters, letter),
        };
        calls.last_mut()?.push(term);
    }
    calls.iter().all(|call| !call.is_empty()).then_some(calls)
}

/// Reads the rest of a quoted text. In double quotes, a backslash escapes quotes and backslashes.
fn quoted(letters: &mut CharStream<'_>, quote: char) -> Option<String> {
    let mut text = String::new();
    loop {
        match letters.next()? {
            '\\' if quote == '"'
                && letters.peek().is_some_and(|next| ['"', '\\'].contains(next)) =>
            {
                text.extend(letters.next());
            }
            letter if letter == quote => return Some(text),
            letter => text.push(letter),
        }
    }
}

fn word(letters: &mut CharStream<'_>, first: char) -> Term {
    let mut word = String::from(first);
    while let Some(letter) =
        letters.next_if(|letter| !letter.is_whitespace() && !"|()\"`".contains(*letter))
    {
        word.push(letter);
    }
    if !word.starts_with(['$', '.']) {
        return Term::Word(word);
    }
    let mut parts = word.split('.').map(str::to_owned);
    let name = parts.next().unwrap_or_default();
    Term::Variable(name, parts.filter(|field| !field.is_empty()).collect())
}
