//! The Kafka wire format: bytes in, structs out. No I/O, no async.
//!
//! The messages are generated from the tables in `schemas/`; `api` maps them to API keys and
//! headers, `frame` wraps them in length-prefixed frames, and `items` divides and refuses them.

pub mod api;
pub mod backoff;
pub mod batch;
pub mod commit_metadata;
pub mod compression;
pub mod control;
mod decode;
pub mod error;
pub mod error_code;
pub mod fetch_head;
pub mod fetch_response;
pub mod frame;
pub mod header;
pub mod ids;
pub mod inspect;
pub mod items;
pub mod messages;
mod mirror_commands;
pub mod offset_change;
pub mod offset_origin;
pub mod queries;
pub mod reader;
pub mod record;
pub mod replication_stream;
mod single_item;
pub mod transaction;
pub mod writer;

pub use error::Error;
pub use messages::Message;
pub use reader::Reader;
