//! Sizes of the DNS protocol (RFC 1035, RFC 6891), in bytes unless stated otherwise.

/// Size of the message header.
pub const HEADER_BYTES: usize = 12;

/// Maximum length of a label.
pub const LABEL_BYTES_MAX: usize = 63;

/// Maximum length of a name in the wire format, without the terminating zero.
pub const NAME_BYTES_MAX: usize = 254;

/// Maximum number of compression pointers in one name, which equals its maximum number of labels.
pub const POINTERS_MAX: usize = 127;

/// Maximum size of a UDP message if the client does not specify one.
pub const UDP_BYTES_PLAIN: usize = 512;

/// Maximum payload of a UDP datagram over IPv4.
pub const UDP_BYTES_MAX: usize = 65_507;

/// Maximum size of a TCP message.
pub const TCP_BYTES_MAX: usize = 65_535;

/// Maximum length of a string in a TXT record.
pub const TEXT_BYTES_MAX: usize = 255;

/// Maximum offset in a compression pointer.
pub const POINTER_OFFSET_MAX: usize = 0x3fff;

/// Maximum number of records in a request besides its question.
pub const REQUEST_RECORDS_MAX: u16 = 2;

/// Maximum number of name servers in a response.
pub const NAME_SERVERS_MAX: usize = 3;

/// Minimum size of a record in a service response: an IPv4 address with a compressed name.
pub const RECORD_BYTES_MIN: usize = 16;
