//! Truncation of check output at character boundaries.

/// Returns the first `limit` bytes, with a note if the text was truncated. Used for TTL and HTTP
/// checks.
#[must_use]
pub fn truncate(text: &str, limit: usize) -> String {
    if text.len() <= limit {
        return text.to_owned();
    }
    let retained = &text[..text.floor_char_boundary(limit)];
    format!("{retained} ... (captured {limit} of {} bytes)", text.len())
}

impl std::io::Write for Tail {
    fn write(&mut self, piece: &[u8]) -> std::io::Result<usize> {
        self.push(piece);
        Ok(piece.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Buffer for the end of an output that arrives in chunks.
#[derive(Debug)]
pub struct Tail {
    retained: Vec<u8>,
    limit: usize,
    total: u64,
}

impl Tail {
    /// Creates a buffer for the last `limit` bytes.
    #[must_use]
    pub fn new(limit: usize) -> Self {
        Self { retained: Vec::new(), limit, total: 0 }
    }

    /// Returns the number of bytes that it has received.
    pub(crate) fn total(&self) -> u64 {
        self.total
    }

    /// Adds a chunk.
    pub fn push(&mut self, piece: &[u8]) {
        self.total += piece.len() as u64;
        self.retained.extend_from_slice(piece);
        // Truncate rarely, because it moves the whole buffer.
        if self.retained.len() > 2 * self.limit + 4096 {
            self.retained.drain(..self.retained.len() - self.limit);
        }
    }

    /// Returns the last bytes as text.
    #[must_use]
    pub fn into_text(self) -> String {
        let from = self.retained.len().saturating_sub(self.limit);
        String::from_utf8_lossy(&self.retained[from..]).into_owned()
    }

    /// Returns the last bytes as text, with a note if the output was truncated.
    #[must_use]
    pub fn into_noted_text(self) -> String {
        let limit = self.limit;
        let total = self.total;
        let retained = self.into_text();
        if total <= limit as u64 {
            retained
        } else {
            format!("Captured {limit} of {total} bytes\n...\n{retained}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_output_is_kept_whole() {
        assert_eq!(truncate("abc", 3), "abc");
        let mut tail = Tail::new(3);
        tail.push(b"abc");
        assert_eq!(tail.into_noted_text(), "abc");
    }

    #[test]
    fn long_output_says_what_is_missing() {
        assert_eq!(truncate("abcdef", 4), "abcd ... (captured 4 of 6 bytes)");
        assert_eq!(truncate("aää", 2), "a ... (captured 2 of 5 bytes)");
        let mut tail = Tail::new(4);
        for _ in 0..10_000 {
            tail.push(b"ab");
        }
        tail.push(b"cdef");
        assert!(tail.retained.len() < 10_000);
        assert_eq!(tail.into_noted_text(), "Captured 4 of 20004 bytes\n...\ncdef");
    }
}
