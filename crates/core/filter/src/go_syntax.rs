//! Translation of regular expressions from Go's syntax to the syntax of `regex-syntax`.
//!
//! Invalid parts are passed on unchanged, so that the parser reports them.

/// Returns an expression with the meaning that `pattern` has in Go.
pub(crate) fn translate(pattern: &str) -> String {
    let mut translator = Translator { rest: pattern, out: String::with_capacity(pattern.len()) };
    while let Some(next) = translator.bump() {
        match next {
            '\\' => translator.escape(),
            '[' => translator.class(),
            '(' => translator.group(),
            '{' if !is_count(translator.rest) => translator.literal('{'),
            other => translator.out.push(other),
        }
    }
    translator.out
}

/// Returns whether the text after a brace is a repetition count. Otherwise the brace is a literal.
fn is_count(text: &str) -> bool {
    let is_number =
        |it: &str| !it.is_empty() && (it == "0" || !it.starts_with('0')) && !it.contains(',');
    let (count, after) =
        text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != ',').unwrap_or(text.len()));
    let (least, most) = count.split_once(',').unwrap_or((count, ""));
    after.starts_with('}') && is_number(least) && (most.is_empty() || is_number(most))
}

struct Translator<'a> {
    rest: &'a str,
    out: String,
}

impl<'a> Translator<'a> {
    fn bump(&mut self) -> Option<char> {
        self.take(self.rest.chars().next()?.len_utf8()).chars().next()
    }

    fn take(&mut self, bytes: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(bytes);
        self.rest = rest;
        taken
    }

    fn eat(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    /// Takes the text up to and including `end`, or all of it.
    fn through(&mut self, end: &str) -> &'a str {
        self.take(self.rest.find(end).map_or(self.rest.len(), |at| at + end.len()))
    }

    fn literal(&mut self, character: char) {
        self.out.extend(regex_syntax::is_meta_character(character).then_some('\\'));
        self.out.push(character);
    }

    /// Translates the text after a backslash outside of a class.
    fn escape(&mut self) {
        if self.eat("Q") {
            let quoted = self.through(r"\E");
            quoted
                .strip_suffix(r"\E")
                .unwrap_or(quoted)
                .chars()
                .for_each(|character| self.literal(character));
        } else if self.eat("b") {
            self.out.push_str(r"(?-u:\b)");
        } else if self.eat("B") {
            self.out.push_str(r"(?-u:\B)");
        } else {
            self.escaped_item();
        }
    }

    /// Translates the text after a backslash. Returns whether it is a single character, which can
    /// start a range.
    fn escaped_item(&mut self) -> bool {
        let digits =
            self.rest.bytes().take(3).take_while(|byte| matches!(byte, b'0'..=b'7')).count();
        if digits > 1 || self.rest.starts_with('0') {
            let code = u32::from_str_radix(self.take(digits), 8).unwrap_or_default();
            self.out.push_str(&format!("\\x{{{code:x}}}"));
            return true;
        }
        match self.bump() {
            Some(name @ ('d' | 's' | 'w' | 'D' | 'S' | 'W')) => {
                let members = match name.to_ascii_lowercase() {
                    'd' => "0-9",
                    's' => r"\t\n\f\r\x20",
                    _ => "0-9A-Z_a-z",
                };
                self.out.extend([if name.is_ascii_uppercase() { "[^" } else { "[" }, members, "]"]);
                return false;
            }
            Some(name @ ('p' | 'P')) => {
                let is_inverted = self.rest.starts_with("{^");
                let is_braced = self.eat("{^") || self.eat("{");
                let one = self.rest.chars().next().map_or(0, char::len_utf8);
                let (open, class) =
                    if is_braced { ("{", self.through("}")) } else { ("", self.take(one)) };
                self.out.extend([
                    if (name == 'P') == is_inverted { r"\p" } else { r"\P" },
                    open,
                    class,
                ]);
                return false;
            }
            Some('x') => {
                let two = self.rest.bytes().take(2).take_while(u8::is_ascii_hexdigit).count();
                let code =
                    if self.rest.starts_with('{') { self.through("}") } else { self.take(two) };
                self.out.extend([r"\x", code]);
            }
            Some(symbol) if symbol.is_ascii() && !symbol.is_ascii_alphanumeric() => {
                self.literal(symbol);
            }
            other => self.out.extend(std::iter::once('\\').chain(other)),
        }
        true
    }

    /// Translates the text after an opening bracket. Go has neither nested classes nor set
    /// operations.
    fn class(&mut self) {
        let open = if self.eat("^") { "[^" } else { "[" };
        self.out.push_str(open);
        loop {
            let letters = |it: &str| {
                it.bytes().take_while(|byte| byte.is_ascii_lowercase() || *byte == b'^').count()
            };
            if self
                .rest
                .strip_prefix("[:")
                .is_some_and(|name| name[letters(name)..].starts_with(":]"))
            {
                let named = self.through(":]");
                self.out.push_str(named);
            } else if self.class_item() && !self.rest.starts_with("-]") && self.eat("-") {
                self.out.push('-');
                self.class_item();
            }
            if self.eat("]") {
                return self.out.push(']');
            }
            if self.rest.is_empty() {
                return;
            }
        }
    }

    /// Translates one member of a class. Returns whether it is a single character.
    fn class_item(&mut self) -> bool {
        match self.bump() {
            Some('\\') => self.escaped_item(),
            Some(character) => {
                self.literal(character);
                true
            }
            None => false,
        }
    }

    /// Translates the text after an opening parenthesis. Names of groups are dropped, because
    /// nothing refers to them and Go accepts more of them. Flags may be repeated or missing.
    fn group(&mut self) {
        let word = |text: &str| {
            text.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || *byte == b'_').count()
        };
        let name = self.rest.strip_prefix("?P<").or_else(|| self.rest.strip_prefix("?<"));
        if name.is_some_and(|name| word(name) > 0 && name[word(name)..].starts_with('>')) {
            self.through(">");
            return self.out.push('(');
        }
        let text = self.rest.strip_prefix('?').unwrap_or_default();
        let (flags, after) =
            text.split_at(text.find(|c| !"imsU-".contains(c)).unwrap_or(text.len()));
        let (set, cleared) = flags.split_once('-').unwrap_or((flags, ""));
        if !after.starts_with([':', ')']) || flags.ends_with('-') || cleared.contains('-') {
            return self.out.push('(');
        }
        self.rest = after;
        if flags.is_empty() && self.eat(")") {
            return;
        }
        self.out.push_str("(?");
        self.out
            .extend("imsU".chars().filter(|flag| set.contains(*flag) && !cleared.contains(*flag)));
        self.out.extend((!cleared.is_empty()).then_some('-'));
        self.out.extend("imsU".chars().filter(|flag| cleared.contains(*flag)));
    }
}
