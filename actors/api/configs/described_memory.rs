//! The memory for responses that list settings, which are far larger than their requests.

use protocol::api::Request;
use protocol::messages::DescribeConfigsRequest;
use raft::{MetadataImage, ResourceKind};

use crate::host::Host;
use crate::limits::sizes::DESCRIBED_BYTES;

/// One setting or synonym without its texts, including what the allocator adds to them.
const ENTRY_BYTES: usize = 136;

/// A text is in the response, and in a buffer for its encoding that grows by doubling.
const TEXT_COPIES: usize = 3;

/// All settings of a topic. Synonyms take as much again, and the documentation twice as much.
const RESOURCE_BYTES: usize = 16 * 1024;

/// A smaller response costs nothing, so that it never waits.
const FREE_BYTES: usize = 256 * 1024;

/// The memory of one setting or synonym with these texts, until the response is encoded.
pub(in crate::api) fn of_entry(
    name: &str,
    value: Option<&str>,
    documentation: Option<&str>,
) -> usize {
    let texts = name.len() + value.map_or(0, str::len) + documentation.map_or(0, str::len);
    ENTRY_BYTES + TEXT_COPIES * texts
}

/// What the settings in its response add to the price of a client's request.
pub(crate) fn price(host: &Host, request: &Request) -> usize {
    let bytes = if let Request::DescribeConfigs(request) = request {
        estimate(&host.image(), request)
    } else if let Request::CreateTopics(request) = request
        // A real creation would hold its memory for long, and its topics take more anyway.
        && request.validate_only
    {
        request.topics.len() * RESOURCE_BYTES
    } else {
        0
    };
    if bytes < FREE_BYTES { 0 } else { bytes.min(host.memory.size(DESCRIBED_BYTES)) }
}

fn estimate(image: &MetadataImage, request: &DescribeConfigsRequest) -> usize {
    let copies = 1 + usize::from(request.include_synonyms);
    let all_bytes = RESOURCE_BYTES * (copies + 2 * usize::from(request.include_documentation));
    let mut bytes = 0;
    for resource in &request.resources {
        // Keys that the request names have their own price.
        bytes += if resource.configuration_keys.is_none() { all_bytes } else { 0 };
        if let Some(kind) = ResourceKind::from_code(resource.resource_type) {
            let own = image.configs.settings(kind, &resource.resource_name);
            bytes += copies * TEXT_COPIES * own.values().map(String::len).sum::<usize>();
        }
    }
    bytes
}
