//! Encodes and decodes request headers (versions 1 and 2) and response headers (0 and 1); KIP-482
//! added the newer versions. An ApiVersions response always has the oldest, because its client
//! does not know the server's versions yet (KIP-511).

use crate::api::ApiKey;
use crate::error::Error;
use crate::reader::Reader;
use crate::writer::{put_null_string, put_string};
use bytes::{BufMut, BytesMut};

/// The client id keeps its old encoding even in a flexible header.
const CLIENT_ID_IS_FLEXIBLE: bool = false;

/// The header before the body of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestHeader {
    /// The API's number, which may be unknown to us.
    pub api_key: i16,
    /// The version of the body.
    pub api_version: i16,
    /// Returned in the response.
    pub correlation_id: i32,
    /// The name that the client gives itself.
    pub client_id: Option<String>,
}

impl RequestHeader {
    /// Decodes a header. For an unknown key the tagged fields are left unread, because it is
    /// unknown whether there are any.
    ///
    /// # Errors
    ///
    /// If the bytes are not a header.
    pub fn decode(input: &mut Reader) -> Result<RequestHeader, Error> {
        let header = RequestHeader {
            api_key: input.i16()?,
            api_version: input.i16()?,
            correlation_id: input.i32()?,
            client_id: input.nullable_string(CLIENT_ID_IS_FLEXIBLE)?,
        };
        if header.is_flexible() {
            input.skip_tagged_fields()?;
        }
        Ok(header)
    }

    /// Appends the header in the version that its key and API version require.
    ///
    /// # Errors
    ///
    /// If the client id is longer than 32,767 bytes.
    pub fn encode(&self, out: &mut BytesMut) -> Result<(), Error> {
        out.put_i16(self.api_key);
        out.put_i16(self.api_version);
        out.put_i32(self.correlation_id);
        match &self.client_id {
            Some(client_id) => put_string(out, CLIENT_ID_IS_FLEXIBLE, client_id)?,
            None => put_null_string(out, CLIENT_ID_IS_FLEXIBLE),
        }
        if self.is_flexible() {
            out.put_u8(0);
        }
        Ok(())
    }

    fn is_flexible(&self) -> bool {
        ApiKey::from_i16(self.api_key)
            .is_some_and(|key| key.request_header_version(self.api_version) == 2)
    }
}

/// The header before the body of a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ResponseHeader {
    /// The correlation id of the request.
    pub correlation_id: i32,
}

impl ResponseHeader {
    /// Decodes the header of a response to a request with this key and version.
    ///
    /// # Errors
    ///
    /// If the bytes are not a header.
    pub fn decode(key: ApiKey, version: i16, input: &mut Reader) -> Result<ResponseHeader, Error> {
        let header = ResponseHeader { correlation_id: input.i32()? };
        if key.response_header_version(version) == 1 {
            input.skip_tagged_fields()?;
        }
        Ok(header)
    }

    /// Appends the header of a response to a request with this key and version.
    pub fn encode(self, key: ApiKey, version: i16, out: &mut BytesMut) {
        out.put_i32(self.correlation_id);
        if key.response_header_version(version) == 1 {
            out.put_u8(0);
        }
    }
}
