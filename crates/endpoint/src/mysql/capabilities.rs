//! The capabilities that client and server have agreed on.

use super::UnreadableSession;

/// The first byte of a greeting.
pub(super) const PROTOCOL_VERSION: u8 = 10;

/// The number of the connection, from the server's greeting. It comes after the version.
pub(super) fn connection(greeting: &[u8]) -> Option<u32> {
    let number = greeting.get(memchr::memchr(0, greeting)? + 1..)?;
    Some(u32::from_le_bytes(*number.first_chunk()?))
}

/// The random bytes of the server's greeting. They come in two parts.
pub(super) fn nonce(greeting: &[u8]) -> Option<Vec<u8>> {
    let rest = greeting.get(memchr::memchr(0, greeting)? + 1..)?;
    Some([rest.get(4..12)?, rest.get(31..43)?].concat())
}

/// The servers that differ in the SQL of a move.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum ServerFlavor {
    #[default]
    MySql,
    MariaDb,
    /// Before 11.1.
    OldMariaDb,
}

impl ServerFlavor {
    pub(super) fn of(greeting: &[u8], offered: Capabilities) -> Self {
        let version = greeting.get(1..).unwrap_or_default();
        if offered.0 & Capabilities::CLIENT_MYSQL != 0 {
            Self::MySql
        } else if ["5.", "10.", "11.0."].iter().any(|start| version.starts_with(start.as_bytes())) {
            Self::OldMariaDb
        } else {
            Self::MariaDb
        }
    }
}

/// Capability flags. The lower 32 bits are those of MySQL, the upper 32 bits are MariaDB's own.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct Capabilities(u64);

impl Capabilities {
    /// Set by all clients and servers, except those that use MariaDB's extensions and so the upper 32 bits.
    const CLIENT_MYSQL: u64 = 1;
    /// The login names a schema.
    const CLIENT_CONNECT_WITH_DB: u64 = 1 << 3;
    /// All packets after the authentication are compressed.
    const CLIENT_COMPRESS: u64 = 1 << 5;
    /// The server may ask the client for a file: `LOAD DATA LOCAL`.
    const CLIENT_LOCAL_FILES: u64 = 1 << 7;
    /// The protocol since MySQL 4.1.
    const CLIENT_PROTOCOL_41: u64 = 1 << 9;
    /// TLS begins after a first, short response of the client.
    const CLIENT_SSL: u64 = 1 << 11;
    /// The login names an authentication plugin.
    const CLIENT_PLUGIN_AUTH: u64 = 1 << 19;
    /// There are no EOF packets. The rows end with an OK packet instead.
    const CLIENT_DEPRECATE_EOF: u64 = 1 << 24;
    /// The MySQL server may omit column definitions.
    const CLIENT_OPTIONAL_RESULTSET_METADATA: u64 = 1 << 25;
    /// All packets after the authentication are compressed with zstd.
    const CLIENT_ZSTD_COMPRESSION_ALGORITHM: u64 = 1 << 26;
    /// A query to MySQL begins with attributes.
    const CLIENT_QUERY_ATTRIBUTES: u64 = 1 << 27;
    /// Flags without a meaning for the server.
    const CLIENT_OPTIONS: u64 = 3 << 30;
    /// The MariaDB server may report the progress of a statement.
    const MARIADB_CLIENT_PROGRESS: u64 = 1 << 32;
    /// The MariaDB server may omit column definitions.
    const MARIADB_CLIENT_CACHE_METADATA: u64 = 1 << 36;

    /// With one of these capabilities, the endpoint can't read the packets: they are compressed, encrypted,
    /// or have a form that is not implemented here. No greeting of an endpoint passes them on.
    pub(super) const UNREADABLE: u32 = (Self::CLIENT_COMPRESS
        | Self::CLIENT_SSL
        | Self::CLIENT_OPTIONAL_RESULTSET_METADATA
        | Self::CLIENT_ZSTD_COMPRESSION_ALGORITHM) as u32;

    /// [`Self::CLIENT_SSL`] in the second byte of the flags.
    pub(super) const SSL_BIT: u8 = 1 << 3;

    /// [`Self::CLIENT_COMPRESS`] in the first byte of the flags.
    pub(super) const COMPRESS_BIT: u8 = 1 << 5;

    /// The first two bytes of the flags in a greeting. `None`: this is not a greeting of protocol 10.
    pub(super) fn first_flags(greeting: &mut [u8]) -> Option<&mut [u8; 2]> {
        Self::offered(greeting)?;
        let version = memchr::memchr(0, greeting)?;
        greeting.get_mut(version + 1 + 13..)?.first_chunk_mut()
    }

    /// The capabilities that a server's greeting offers. `None`: this is not a greeting of protocol 10.
    pub(super) fn offered(greeting: &[u8]) -> Option<Self> {
        let (&PROTOCOL_VERSION, rest) = greeting.split_first()? else { return None };
        let rest = rest.get(memchr::memchr(0, rest)? + 1..)?;
        // 13 bytes contain the thread, the first part of the scramble and a zero. Then come flags, character
        // set, status, more flags, and the length of the scramble.
        let &[a, b, _, _, _, c, d, _] = rest.get(13..)?.first_chunk()?;
        let low = u64::from(u32::from_le_bytes([a, b, c, d]));
        Some(Self(low | Self::extended(low, rest.get(13 + 8 + 6..))?))
    }

    /// The offered capabilities that the client accepts in its response. `None`: the session can't be
    /// followed any further.
    pub(super) fn accepted(self, response: &[u8]) -> Option<Self> {
        let low = u64::from(u32::from_le_bytes(*response.first_chunk()?));
        // MariaDB's own flags come after the flags, the maximum packet size, the character set and 19 unused
        // bytes.
        let both = self.0 & (low | Self::extended(low, response.get(28..))?);
        (both & Self::CLIENT_PROTOCOL_41 != 0).then_some(Self(both))
    }

    /// Returns why the endpoint could not read the session after this response. The server has not seen the
    /// changed greeting, so it would grant what the client asks for.
    pub(super) fn unreadable(response: &[u8]) -> Option<UnreadableSession> {
        let flags = u64::from(u32::from_le_bytes(*response.first_chunk()?) & Self::UNREADABLE);
        match flags {
            0 => None,
            Self::CLIENT_OPTIONAL_RESULTSET_METADATA => Some(UnreadableSession::OptionalMetadata),
            _ if flags & Self::CLIENT_SSL != 0 => Some(UnreadableSession::Tls),
            _ => Some(UnreadableSession::Compression),
        }
    }

    /// Returns whether a client's response has the format of MySQL 4.1 and later.
    pub(super) fn is_protocol_41(response: &[u8]) -> bool {
        let flags = response.first_chunk().map_or(0, |flags| u16::from_le_bytes(*flags));
        u64::from(flags) & Self::CLIENT_PROTOCOL_41 != 0
    }

    fn extended(low: u64, at: Option<&[u8]>) -> Option<u64> {
        if low & Self::CLIENT_MYSQL != 0 {
            return Some(0);
        }
        Some(u64::from(u32::from_le_bytes(*at?.first_chunk()?)) << 32)
    }

    /// Returns whether a server with this offer can go on with a session.
    pub(super) fn includes(self, session: Self) -> bool {
        session.0 & !self.0 & !Self::CLIENT_OPTIONS == 0
    }

    /// Removes all other flags from the start of a response, because a newer server might grant them.
    pub(super) fn restrict(self, mut response: [u8; 32]) -> [u8; 32] {
        let masks = (self.0 | Self::CLIENT_MYSQL).to_le_bytes();
        let [a, b, c, d, .., e, f, g, h] = &mut response;
        for (byte, mask) in [a, b, c, d, e, f, g, h].into_iter().zip(masks) {
            *byte &= mask;
        }
        response
    }

    pub(super) fn login_has_schema(self) -> bool {
        self.0 & Self::CLIENT_CONNECT_WITH_DB != 0
    }

    pub(super) fn login_has_plugin(self) -> bool {
        self.0 & Self::CLIENT_PLUGIN_AUTH != 0
    }

    /// Returns whether the server may ask the client for a file.
    pub(super) fn local_files(self) -> bool {
        self.0 & Self::CLIENT_LOCAL_FILES != 0
    }

    /// Returns whether a query begins with attributes.
    pub(super) fn query_attributes(self) -> bool {
        self.0 & Self::CLIENT_QUERY_ATTRIBUTES != 0
    }

    /// The content of a `COM_QUERY`, with no attributes in one set.
    pub(super) fn query(self, statement: impl AsRef<[u8]>) -> Vec<u8> {
        let head: &[u8] = if self.query_attributes() { &[0x03, 0, 1] } else { &[0x03] };
        [head, statement.as_ref()].concat()
    }

    /// Returns whether the server may send progress reports. Otherwise, their number is that of an error.
    pub(super) fn progress(self) -> bool {
        self.0 & Self::MARIADB_CLIENT_PROGRESS != 0
    }

    /// Returns whether there are no EOF packets.
    pub(super) fn deprecate_eof(self) -> bool {
        self.0 & Self::CLIENT_DEPRECATE_EOF != 0
    }

    /// Returns whether a column count says if definitions follow.
    pub(super) fn cache_metadata(self) -> bool {
        self.0 & Self::MARIADB_CLIENT_CACHE_METADATA != 0
    }
}
