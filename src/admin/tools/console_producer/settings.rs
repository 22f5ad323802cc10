//! Reads the producer's settings from client properties, with the defaults of this tool.

use std::time::Duration;

use anyhow::{Result, bail};
use client::producer::{ACKS_ALL, ProducerSettings};
use protocol::compression::Compression;

use crate::properties::Properties;

const BATCH_BYTES_DEFAULT: usize = 512 << 10;
/// The Java producer's default batch size: records without a key spread as they do there.
const STICKY_BYTES_DEFAULT: usize = 16 << 10;

/// Takes the settings from `properties`. With `sync`, a batch holds one record.
pub fn take(properties: &mut Properties, sync: bool) -> Result<ProducerSettings> {
    properties.refuse("transactional.id", "this tool writes outside of transactions")?;
    properties.refuse("partitioner.class", "Java classes cannot run here")?;
    properties.refuse("interceptor.classes", "Java classes cannot run here")?;
    let choices = [("all", ACKS_ALL), ("-1", ACKS_ALL), ("1", 1), ("0", 1)];
    let acks = properties.take_choice("acks", &choices)?.unwrap_or(ACKS_ALL);
    let is_idempotent = properties.take("enable.idempotence")?.unwrap_or(acks == ACKS_ALL);
    if is_idempotent && acks != ACKS_ALL {
        bail!("enable.idempotence=true needs acks=all");
    }
    let mut bytes =
        |key| properties.take::<u32>(key).map(|setting| setting.map(|number| number as usize));
    let record_bytes_max = bytes("max.request.size")?.unwrap_or(1 << 20).min(1 << 30);
    let batch_bytes = bytes("batch.size")?;
    let batch_bytes_max = batch_bytes.unwrap_or(BATCH_BYTES_DEFAULT).min(record_bytes_max);
    let ignore_keys = properties.take("partitioner.ignore.keys")?.unwrap_or(false);
    let codecs = Compression::ALL.map(|codec| (codec.name(), codec));
    let compression = properties.take_choice("compression.type", &codecs)?;
    let retries = properties.take("retries")?.unwrap_or(u32::MAX);
    let mut millis = |key, default| {
        let given = properties.take_millis(key);
        given.map(|duration| duration.unwrap_or(Duration::from_millis(default)))
    };
    Ok(ProducerSettings {
        record_bytes_max,
        batch_bytes_max: if sync { 0 } else { batch_bytes_max },
        sticky_bytes: batch_bytes.unwrap_or(STICKY_BYTES_DEFAULT),
        ignore_keys,
        acks,
        is_idempotent,
        compression: compression.unwrap_or(Compression::None),
        retries,
        linger: millis("linger.ms", 0)?,
        retry_backoff: millis("retry.backoff.ms", 100)?,
        request_timeout: millis("request.timeout.ms", 5_000)?,
        delivery_timeout: millis("delivery.timeout.ms", 120_000)?,
        metadata_age_max: millis("metadata.max.age.ms", 300_000)?,
    })
}
