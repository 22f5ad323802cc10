//! Copies the quotas that `mirror.quotas.include` selects. As with ACLs, any error leaves the
//! quotas here as they are.

use mirror::patterns::PatternSet;
use protocol::error_code::ErrorCode;
use protocol::messages::record_mirror_quotas_request::{SourceEntity, SourceQuota};
use protocol::messages::{
    DescribeClientQuotasRequest, DescribeClientQuotasResponse, RecordMirrorQuotasRequest,
    RecordMirrorQuotasResponse,
};

use super::{CALL_DEADLINE, SOURCE_DEADLINE, SyncContext, expect};
use crate::host::controller_client;
use crate::mirrors::sync_status::{Step, StepResult};

/// One sync is one Raft entry, and a response names each entity only once.
const QUOTAS_BYTES_MAX: usize = 8 << 20;

/// Runs the step and records its result. `source` is the outcome of checking the source's id.
pub(super) async fn sync(context: &SyncContext, source: Result<(), &str>) {
    let (image, mirror, status) = (context.host.image(), context.mirror(), &context.shared.syncs);
    let patterns = image.quota_patterns(mirror);
    let result = match source {
        _ if patterns.is_empty() => return status.remove(Step::Quotas),
        _ if image.has_failed_over(mirror) => return status.skip(Step::Quotas),
        Ok(()) => copy(context, patterns).await,
        Err(error) => Err(error.to_owned()),
    };
    status.record(mirror, Step::Quotas, context.host.clock.wall_time(), result);
}

async fn copy(context: &SyncContext, patterns: Vec<String>) -> StepResult {
    let (host, mirror) = (&context.host, context.mirror());
    let selection = PatternSet::new(&patterns).map_err(|error| error.to_string())?;
    let mut quotas = describe(context).await?;
    quotas.retain(|quota| matches(&selection, quota));
    let request = RecordMirrorQuotasRequest { mirror: mirror.to_owned(), patterns, quotas };
    // Most syncs find no difference, and need not occupy the controller.
    let decision = host.image().decide_record_mirror_quotas(&request);
    let changes = decision.map_err(|error| error.to_string())?.records.len();
    if changes > 0 {
        let response: RecordMirrorQuotasResponse =
            expect(controller_client::call(host, request.into(), CALL_DEADLINE).await)?;
        if response.error_code != 0 {
            return Err(response.error_message.unwrap_or_default());
        }
        tracing::info!(mirror, changes, "copied the source's quotas");
    }
    Ok(None)
}

/// Whether a pattern matches the quota's user, client id or address.
pub(super) fn matches(patterns: &PatternSet, quota: &SourceQuota) -> bool {
    quota.entity.iter().any(|part| patterns.matches(name(part)))
}

pub(super) fn name(part: &SourceEntity) -> &str {
    part.entity_name.as_deref().unwrap_or("<default>")
}

/// All quotas of the source.
pub(super) async fn describe(context: &SyncContext) -> Result<Vec<SourceQuota>, String> {
    let all = DescribeClientQuotasRequest::default();
    let response: DescribeClientQuotasResponse =
        expect(context.client.call_any(all, SOURCE_DEADLINE).await)?;
    match ErrorCode::from_code(response.error_code) {
        ErrorCode::None => {}
        ErrorCode::ClusterAuthorizationFailed => {
            return Err("the mirror's user needs DESCRIBE_CONFIGS on the source cluster".into());
        }
        other => return Err(format!("the source does not list its quotas: {other}")),
    }
    let (mut quotas, mut bytes) = (Vec::new(), 0);
    for entry in response.entries.unwrap_or_default() {
        let entity = Vec::from_iter(entry.entity.into_iter().map(|part| SourceEntity {
            entity_type: part.entity_type,
            entity_name: part.entity_name,
        }));
        let size =
            |part: &SourceEntity| size_of_val(part) + part.entity_type.len() + name(part).len();
        for value in entry.values {
            bytes +=
                entity.iter().map(size).sum::<usize>() + value.key.len() + context.mirror().len();
            if bytes > QUOTAS_BYTES_MAX {
                return Err("the source has too many quotas".to_owned());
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
