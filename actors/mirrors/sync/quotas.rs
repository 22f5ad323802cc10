//! Copies the quotas that `mirror.quotas.include` selects. As with ACLs, any error leaves the
//! quotas here as they are.

use mirror::likeness::{DEFAULT_ENTITY, selects_quota};
use mirror::patterns::PatternSet;
use mirror::problem::Problem;
use mirror::sync_step::SyncStep;
use protocol::error_code::ErrorCode;
use protocol::messages::record_mirror_quotas_request::{SourceEntity, SourceQuota};
use protocol::messages::{DescribeClientQuotasRequest, RecordMirrorQuotasRequest};

use crate::host::controller_client;
use crate::mirrors::context::{CALL_TIMEOUT, MirrorContext};
use crate::mirrors::error::Error;
use crate::mirrors::guard::{self, ChangePermit};
use crate::mirrors::source::SOURCE_TIMEOUT;
use crate::mirrors::sync_status::StepResult;

/// Bounds the size of all quotas together, because one sync becomes one Raft entry. They can be
/// much larger than the source's response, which names each entity only once.
const QUOTAS_BYTES_MAX: usize = 8 << 20;

/// Runs the step and records its result. `source` is the outcome of checking the source's id.
pub(super) async fn sync(context: &MirrorContext, source: Result<(), &Error>) {
    let image = context.host.image();
    let mirror = context.mirror();
    let status = &context.shared.syncs;
    let patterns = image.quota_patterns(mirror);
    if patterns.is_empty() {
        return status.remove(SyncStep::Quotas);
    }
    if image.has_failed_over(mirror) {
        return status.skip(SyncStep::Quotas);
    }
    let result = match source {
        Ok(()) => copy(context, patterns).await,
        Err(error) => Err(error.clone()),
    };
    status.record(mirror, SyncStep::Quotas, context.host.clock.wall_time(), result);
}

async fn copy(context: &MirrorContext, patterns: Vec<String>) -> StepResult {
    let host = &context.host;
    let mirror = context.mirror();
    let selection = PatternSet::new(&patterns)?;
    let mut quotas = describe(context).await?;
    quotas.retain(|quota| matches(&selection, quota));
    let request = RecordMirrorQuotasRequest { mirror: mirror.to_owned(), patterns, quotas };

    // Most syncs find no difference, and need not occupy the controller.
    let changes = host.image().decide_record_mirror_quotas(&request)?.records.len();
    if changes > 0 {
        let permit = guard::permit_change(context).await?;
        apply(context, permit, request).await?;
        tracing::info!(mirror, changes, "copied the source's quotas");
    }

    Ok(None)
}

async fn apply(
    context: &MirrorContext,
    _permit: ChangePermit,
    request: RecordMirrorQuotasRequest,
) -> Result<(), Error> {
    let response = controller_client::ask(&context.host, request, CALL_TIMEOUT).await?;
    if response.error_code != 0 {
        let message = response.error_message.unwrap_or_default();
        return Err(Problem::CommandRefused { message }.into());
    }

    Ok(())
}

/// Whether a pattern matches the quota's user, client id or address.
pub(super) fn matches(patterns: &PatternSet, quota: &SourceQuota) -> bool {
    selects_quota(patterns, quota.entity.iter().map(|part| part.entity_name.as_deref()))
}

/// The user, client id or address in one part of a quota's entity.
pub(in crate::mirrors) fn name(part: &SourceEntity) -> &str {
    part.entity_name.as_deref().unwrap_or(DEFAULT_ENTITY)
}

/// Reads all quotas of the source.
pub(in crate::mirrors) async fn describe(
    context: &MirrorContext,
) -> Result<Vec<SourceQuota>, Error> {
    let all = DescribeClientQuotasRequest::default();
    let response = context.client.ask_any(all, SOURCE_TIMEOUT).await?;
    match ErrorCode::from_code(response.error_code) {
        ErrorCode::None => {}
        ErrorCode::ClusterAuthorizationFailed => return Err(Problem::ClusterSettingsDenied.into()),
        code => return Err(Problem::QuotasNotListed { code }.into()),
    }
    let mut quotas = Vec::new();
    let mut bytes = 0;
    for entry in response.entries.unwrap_or_default() {
        let entity: Vec<_> = entry
            .entity
            .into_iter()
            .map(|part| SourceEntity {
                entity_type: part.entity_type,
                entity_name: part.entity_name,
            })
            .collect();
        let size =
            |part: &SourceEntity| size_of_val(part) + part.entity_type.len() + name(part).len();
        for value in entry.values {
            bytes +=
                entity.iter().map(size).sum::<usize>() + value.key.len() + context.mirror().len();
            if bytes > QUOTAS_BYTES_MAX {
                return Err(Problem::TooManyQuotas.into());
            }
            quotas.push(SourceQuota {
                entity: entity.clone(),
                key: value.key,
                value: value.value,
            });
        }
    }
    Ok(quotas)
}
