//! Headers of regular files in a tar. The `tar` crate encodes and decodes them. Its reader and
//! builder are not used, because the state writes itself to the output, and because anything but
//! regular files must be refused.

use ::tar::{EntryType, Header};

use super::{ArchiveError, content};

/// Block size in bytes. A header is one block; content is padded to whole blocks.
pub(super) const BLOCK: usize = 512;

/// File in the archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) name: String,
    pub(super) size: u64,
}

impl Entry {
    /// Encodes the header of a file that is readable by its owner only; `now` is in seconds
    /// since 1970. Fails if the name is too long or not a relative path.
    pub(super) fn header(&self, now: u64) -> std::io::Result<[u8; BLOCK]> {
        let mut header = Header::new_ustar();
        header.set_path(&self.name)?;
        header.set_entry_type(EntryType::Regular);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_size(self.size);
        header.set_mtime(now);
        header.set_cksum();
        Ok(*header.as_bytes())
    }

    /// Decodes a header. Returns `None` for the block of zeros that ends the archive.
    pub(super) fn read(block: &[u8; BLOCK]) -> Result<Option<Self>, ArchiveError> {
        if block.iter().all(|byte| *byte == 0) {
            return Ok(None);
        }
        let header = Header::from_byte_slice(block);
        let mut expected = header.clone();
        expected.set_cksum();
        if header.cksum().ok() != expected.cksum().ok() {
            return Err(content("failed reading snapshot: invalid tar header"));
        }
        let name = String::from_utf8_lossy(&header.path_bytes()).into_owned();
        match header.entry_size() {
            Ok(size) if header.entry_type().is_file() => Ok(Some(Self { name, size })),
            // Links, directories, devices and extended headers are refused, whatever their names
            // are.
            _ => Err(content(format!("unexpected file {name:?} in snapshot"))),
        }
    }

    /// Returns the number of padding bytes after the content.
    pub(super) fn padding(&self) -> u64 {
        (BLOCK as u64 - self.size % BLOCK as u64) % BLOCK as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_round_trip() {
        for size in [0, 1, 511, 512, (1 << 33) - 1, 1 << 33, u64::MAX] {
            let entry = Entry { name: "state.bin".to_owned(), size };
            assert_eq!(Entry::read(&entry.header(1_795_375_637).unwrap()).unwrap(), Some(entry));
        }
        assert_eq!(Entry { name: String::new(), size: 513 }.padding(), 511);
        assert_eq!(Entry::read(&[0; BLOCK]).unwrap(), None);
        assert!(Entry::read(&[7; BLOCK]).is_err());
    }

    #[test]
    fn links_are_refused() {
        let block = Entry { name: "lnk".to_owned(), size: 0 }.header(0).unwrap();
        let mut header = Header::from_byte_slice(&block).clone();
        header.set_entry_type(EntryType::Symlink);
        header.set_cksum();
        let error = Entry::read(header.as_bytes()).unwrap_err().to_string();
        assert_eq!(error, "failed to read snapshot file: unexpected file \"lnk\" in snapshot");
    }
}
