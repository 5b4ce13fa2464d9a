//! Keys of an encrypted pool. The first key encrypts; each of them decrypts, so that keys can be
//! rotated while the pool runs. An encrypted message consists of the version, the nonce, and the
//! ciphertext with its authentication tag. In streams a header with the length is authenticated as
//! well.

use std::sync::Arc;

use crate::limits::KEYS_MAX;
use crate::wire::WireError;
use crate::wire::stream::seal_head;
use aws_lc_rs::aead::{AES_128_GCM, AES_192_GCM, AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

/// Bytes added by encryption: version, nonce and tag.
pub(crate) const SEAL_OVERHEAD: usize = 1 + NONCE + TAG;
const NONCE: usize = 12;
const TAG: usize = 16;
/// Version with padding. The oldest agents write it; this crate only reads it.
const VERSION_PADDED: u8 = 0;
/// Version without padding, written by all other agents.
const VERSION: u8 = 1;

/// Reason for rejecting a key change, in the wording of HashiCorp's agents. The keyring has not
/// changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The key does not have one of the three AES key sizes.
    #[error("key size must be 16, 24 or 32 bytes")]
    Size,
    /// The key to use as primary is not in the keyring.
    #[error("Requested key is not in the keyring")]
    Unknown,
    /// The primary key cannot be removed.
    #[error("Removing the primary key is not allowed")]
    Primary,
    /// The keyring is full. The number of keys is limited because each one is tried on each packet.
    #[error("the keyring is full ({KEYS_MAX} keys); remove a key first")]
    Full,
    /// The keyring has no keys.
    #[error("a keyring needs at least one key")]
    Empty,
}

/// Encryption keys and the random number generator for nonces.
pub struct Keyring {
    keys: Vec<Key>,
    nonces: StdRng,
}

#[derive(Clone)]
struct Key {
    bytes: Vec<u8>,
    cipher: Arc<LessSafeKey>,
}

/// Hides the keys, which are secrets.
impl std::fmt::Debug for Keyring {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Keyring({} keys)", self.keys.len())
    }
}

impl Key {
    fn new(bytes: &[u8]) -> Result<Key, KeyError> {
        let algorithms = [&AES_128_GCM, &AES_192_GCM, &AES_256_GCM];
        let algorithm = algorithms.into_iter().find(|it| it.key_len() == bytes.len());
        let key = algorithm.and_then(|it| UnboundKey::new(it, bytes).ok()).ok_or(KeyError::Size)?;
        Ok(Key { bytes: bytes.to_vec(), cipher: Arc::new(LessSafeKey::new(key)) })
    }
}

impl Keyring {
    /// Creates a keyring with these keys, primary key first. `seed` must come from the system's
    /// random number generator and be used only once.
    pub fn new(keys: &[Vec<u8>], seed: [u8; 32]) -> Result<Keyring, KeyError> {
        let mut ring = Keyring { keys: Vec::new(), nonces: StdRng::from_seed(seed) };
        for key in keys {
            ring.install(key)?;
        }
        if ring.keys.is_empty() { Err(KeyError::Empty) } else { Ok(ring) }
    }

    /// Returns all keys, primary key first.
    pub fn keys(&self) -> Vec<Vec<u8>> {
        self.keys.iter().map(|key| key.bytes.clone()).collect()
    }

    /// Adds a key for decryption. Has no effect if the key exists.
    pub fn install(&mut self, key: &[u8]) -> Result<(), KeyError> {
        let key = Key::new(key)?;
        if self.keys.iter().any(|known| known.bytes == key.bytes) {
            return Ok(());
        }
        if self.keys.len() >= KEYS_MAX {
            return Err(KeyError::Full);
        }
        self.keys.push(key);
        Ok(())
    }

    /// Makes this key the primary key, which encrypts messages.
    pub fn make_primary(&mut self, key: &[u8]) -> Result<(), KeyError> {
        let position =
            self.keys.iter().position(|known| known.bytes == key).ok_or(KeyError::Unknown)?;
        let key = self.keys.remove(position);
        self.keys.insert(0, key);
        Ok(())
    }

    /// Removes a key. Has no effect if the key does not exist.
    pub fn remove(&mut self, key: &[u8]) -> Result<(), KeyError> {
        if self.keys.first().is_some_and(|first| first.bytes == key) {
            return Err(KeyError::Primary);
        }
        self.keys.retain(|known| known.bytes != key);
        Ok(())
    }

    /// Encrypts a datagram.
    pub fn seal_datagram(&mut self, plain: &[u8]) -> Vec<u8> {
        self.seal(&[], plain)
    }

    /// Encrypts a stream frame and prepends its header.
    pub fn seal_frame(&mut self, plain: &[u8]) -> Vec<u8> {
        let mut bytes = seal_head(plain.len() + SEAL_OVERHEAD).to_vec();
        let sealed = self.seal(&bytes, plain);
        bytes.extend_from_slice(&sealed);
        bytes
    }

    /// Encrypts `plain`. `head` is authenticated but not included in the result.
    pub(crate) fn seal(&mut self, head: &[u8], plain: &[u8]) -> Vec<u8> {
        let mut nonce = [0; NONCE];
        self.nonces.fill_bytes(&mut nonce);
        let mut sealed = Vec::with_capacity(plain.len() + SEAL_OVERHEAD);
        sealed.push(VERSION);
        sealed.extend_from_slice(&nonce);
        sealed.extend_from_slice(plain);
        let key = self
            .keys
            .first()
            .expect("a ring has a key: new() wants one and remove() keeps the first");
        let (nonce, body) = (Nonce::assume_unique_for_key(nonce), &mut sealed[1 + NONCE..]);
        let tag = key.cipher.seal_in_place_separate_tag(nonce, Aad::from(head), body);
        sealed.extend_from_slice(tag.expect("messages are far below 64 GB").as_ref());
        sealed
    }

    /// Returns a copy of the keys with an independent generator for nonces.
    pub(crate) fn fork(&mut self) -> Keyring {
        Keyring { keys: self.keys.clone(), nonces: StdRng::from_rng(&mut self.nonces) }
    }

    /// Decrypts with the first key that matches. `head` is the header of a stream frame, and empty
    /// for a datagram.
    pub fn open(&self, head: &[u8], sealed: &[u8]) -> Result<Vec<u8>, WireError> {
        let (&version, rest) = sealed.split_first().ok_or(WireError::Truncated)?;
        let (nonce, rest) = rest.split_first_chunk::<NONCE>().ok_or(WireError::Truncated)?;
        let (body, tag) = rest.split_last_chunk::<TAG>().ok_or(WireError::Truncated)?;
        if version > VERSION {
            return Err(WireError::Undecipherable);
        }
        let mut plain = vec![0; body.len()];
        for key in &self.keys {
            let nonce = Nonce::assume_unique_for_key(*nonce);
            if key
                .cipher
                .open_separate_gather(nonce, Aad::from(head), body, tag, &mut plain)
                .is_ok()
            {
                if version == VERSION_PADDED {
                    let padding = plain.last().map_or(0, |byte| usize::from(*byte));
                    let len = plain.len().checked_sub(padding).ok_or(WireError::Undecipherable)?;
                    plain.truncate(len);
                }
                return Ok(plain);
            }
        }
        Err(WireError::Undecipherable)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ring(keys: &[&[u8]]) -> Keyring {
        let keys: Vec<Vec<u8>> = keys.iter().map(|key| key.to_vec()).collect();
        Keyring::new(&keys, [7; 32]).unwrap()
    }

    #[test]
    fn only_keys_of_the_keyring_decrypt() {
        for size in [16, 24, 32] {
            let old = vec![1; size];
            let new = vec![2; size];
            let mut writer = ring(&[&new]);
            let sealed = writer.seal(b"head", b"secret");
            assert_eq!(sealed.len(), b"secret".len() + SEAL_OVERHEAD);
            assert_ne!(sealed, writer.seal(b"head", b"secret"), "nonces differ");
            assert_eq!(ring(&[&old, &new]).open(b"head", &sealed), Ok(b"secret".to_vec()));
            assert_eq!(ring(&[&old]).open(b"head", &sealed), Err(WireError::Undecipherable));
            assert_eq!(writer.open(b"tail", &sealed), Err(WireError::Undecipherable));
            for end in 0..sealed.len() {
                assert!(writer.open(b"head", &sealed[..end]).is_err());
            }
            for at in 0..sealed.len() {
                let mut broken = sealed.clone();
                broken[at] ^= 0x40;
                assert!(writer.open(b"head", &broken).is_err(), "byte {at}");
            }
        }
    }

    #[test]
    fn keys_are_changed_by_the_rules() {
        let a = [1; 16];
        let b = [2; 32];
        let mut ring = ring(&[&a]);
        assert_eq!(ring.install(&[0; 15]), Err(KeyError::Size));
        assert_eq!(ring.make_primary(&b), Err(KeyError::Unknown));
        ring.install(&b).unwrap();
        ring.install(&b).unwrap();
        assert_eq!(ring.keys(), [a.to_vec(), b.to_vec()]);
        ring.make_primary(&b).unwrap();
        assert_eq!(ring.remove(&b), Err(KeyError::Primary));
        ring.remove(&a).unwrap();
        ring.remove(&a).unwrap();
        assert_eq!(ring.keys(), [b.to_vec()]);
        for byte in 3..KEYS_MAX as u8 + 2 {
            ring.install(&[byte; 16]).unwrap();
        }
        assert_eq!(ring.install(&a), Err(KeyError::Full));
        assert_eq!(Keyring::new(&[], [0; 32]).err(), Some(KeyError::Empty));
    }
}
