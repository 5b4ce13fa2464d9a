//! Base64 encoding, with the error messages of Go's decoder.

use std::borrow::Cow;

use base64::engine::general_purpose::{GeneralPurpose, PAD};
use base64::{DecodeError, Engine as _, alphabet};

/// Error for invalid base64, in the words of Go's decoder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("illegal base64 data at input byte {0}")]
pub struct InvalidBase64(pub usize);

/// Like Go's decoder, it ignores unused bits in the last character.
const DECODER: GeneralPurpose =
    GeneralPurpose::new(&alphabet::STANDARD, PAD.with_decode_allow_trailing_bits(true));

/// Decodes standard base64. As in Go, line breaks are ignored.
///
/// # Errors
/// Returns the position of the first invalid byte, without the line breaks.
pub fn decode_base64(text: impl AsRef<[u8]>) -> Result<Vec<u8>, InvalidBase64> {
    let mut text = Cow::Borrowed(text.as_ref());
    if text.contains(&b'\n') || text.contains(&b'\r') {
        text.to_mut().retain(|byte| !matches!(byte, b'\r' | b'\n'));
    }
    DECODER.decode(&text).map_err(|error| {
        InvalidBase64(match error {
            // Padding in the middle is valid by itself; the character after it is not.
            DecodeError::InvalidByte(at, b'=') => at + 1,
            DecodeError::InvalidByte(at, _) | DecodeError::InvalidLastSymbol { offset: at, .. } => {
                at
            }
            DecodeError::InvalidLength(_) | DecodeError::InvalidPadding => text.len() / 4 * 4,
        })
    })
}

/// Encodes standard base64.
#[must_use]
pub fn encode_base64(bytes: &[u8]) -> String {
    cfg_select! {
        any(target_arch = "x86_64", target_arch = "aarch64") => {
            use base64::engine::Simd;
            static ENCODER: std::sync::LazyLock<Simd> =
                std::sync::LazyLock::new(|| Simd::standard(PAD));
            ENCODER.encode(bytes)
        }
        _ => base64::engine::general_purpose::STANDARD.encode(bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_of_each_length_can_be_decoded_again() {
        let bytes = Vec::from_iter((0..=u8::MAX).rev());
        for length in 0..bytes.len() {
            assert_eq!(decode_base64(encode_base64(&bytes[..length])).unwrap(), bytes[..length]);
        }
    }

    #[test]
    fn line_breaks_and_unused_bits_are_ignored() {
        for text in ["YQ==\n", "Y\r\nQ==", "YR=="] {
            assert_eq!(decode_base64(text), Ok(b"a".to_vec()), "{text:?}");
        }
    }

    #[test]
    fn errors_name_the_byte() {
        assert_eq!(decode_base64("AAEC/w=="), Ok(vec![0, 1, 2, 255]));
        for (text, at) in [("zz", 0), ("AAE", 0), ("AAECzz", 4), ("A!EC", 1)] {
            assert_eq!(decode_base64(text), Err(InvalidBase64(at)));
        }
    }
}
