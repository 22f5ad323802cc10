//! The quotas that mirrors copy from their sources.
//!
//! A mirror changes and removes only the quotas that it has copied. A quota that a client sets on
//! this cluster is local, even if it was a copy before. Copies also become local once all topics
//! are stopped, or when the mirror no longer copies quotas. If two mirrors have the same quota,
//! the first to copy it owns it. A client can hand a quota over to a mirror, as a failback does
//! with those that it takes to the source.

use std::collections::BTreeMap;

use config::QUOTAS_INCLUDE;
use config::schema::split_list;
use protocol::messages::alter_client_quotas_request::{EntityData, OpData};
use protocol::messages::record_mirror_quotas_request::SourceQuota;
use protocol::messages::{RecordMirrorQuotasRequest, RecordMirrorQuotasResponse};

use super::{ClientQuota, MirrorQuota, QuotaEntity, QuotasImage, alter};
use crate::metadata::decision::Decision;
use crate::metadata::error::Error;
use crate::metadata::image::MetadataImage;
use crate::metadata::mirror_name::MirrorName;
use crate::metadata::records::{MetadataRecord, ResourceKind};

impl TryFrom<&SourceQuota> for ClientQuota {
    type Error = Error;

    fn try_from(source_quota: &SourceQuota) -> Result<ClientQuota, Error> {
        let parts = source_quota.entity.iter().cloned();
        let parts = parts.map(|part| EntityData {
            entity_type: part.entity_type,
            entity_name: part.entity_name,
        });
        let entity = alter::entity(&parts.collect::<Vec<_>>())?;
        let key = alter::key(&entity, &source_quota.key)?;
        Ok(ClientQuota { entity, key, value: Some(alter::value(key, source_quota.value)?) })
    }
}

impl QuotasImage {
    /// Whether a source's quota is set here, to the same value.
    pub fn contains(&self, source_quota: &SourceQuota) -> bool {
        ClientQuota::try_from(source_quota)
            .is_ok_and(|quota| self.get(&quota.entity, quota.key) == quota.value)
    }

    /// Whether this cluster has a value for a source's quota that `mirror` may not replace.
    pub fn overrides(&self, mirror: &str, source_quota: &SourceQuota) -> bool {
        ClientQuota::try_from(source_quota).is_ok_and(|ClientQuota { entity, key, .. }| {
            self.get(&entity, key).is_some()
                && self.copiers.get(&(entity, key)).is_none_or(|copier| **copier != *mirror)
        })
    }

    pub(crate) fn replay_copy(&mut self, MirrorQuota { mirror, quota }: &MirrorQuota) {
        self.replay(quota);
        self.copiers.insert((quota.entity.clone(), quota.key), mirror.clone());
    }
}

impl MetadataImage {
    /// The entries of a mirror's `mirror.quotas.include`; none if it copies no quotas.
    pub fn quota_patterns(&self, mirror: &str) -> Vec<String> {
        let list = self.configs.get(ResourceKind::Mirror, mirror, QUOTAS_INCLUDE);
        list.map(split_list).unwrap_or_default()
    }

    /// Brings a mirror's copies up to date with those quotas of its source that are valid here.
    ///
    /// # Errors
    /// The mirror's patterns are not those of the request (42).
    pub fn decide_record_mirror_quotas(
        &self,
        request: &RecordMirrorQuotasRequest,
    ) -> Result<Decision<RecordMirrorQuotasResponse>, Error> {
        let mirror = MirrorName::from(request.mirror.as_str());
        let quotas = &self.quotas;
        if request.patterns.is_empty() || self.quota_patterns(&mirror) != request.patterns {
            let reason = format!("'{QUOTAS_INCLUDE}' has changed in the meantime.");
            return Err(Error::InvalidRequest { reason });
        }
        if self.has_failed_over(&mirror) {
            return Ok(Decision::unchanged(RecordMirrorQuotasResponse::default()));
        }
        let copied = quotas.copiers.iter().filter(|(_, copier)| **copier == mirror);
        // Each earlier copy is removed, unless the loop finds that the source still has it.
        let mut wanted: BTreeMap<_, _> = copied.map(|(id, _)| (id.clone(), None)).collect();
        for source_quota in &request.quotas {
            let Ok(quota) = ClientQuota::try_from(source_quota) else { continue };
            let is_unset = quotas.get(&quota.entity, quota.key).is_none();
            let id = (quota.entity, quota.key);
            if is_unset || wanted.contains_key(&id) {
                wanted.insert(id, quota.value);
            }
        }
        wanted.retain(|(entity, key), value| quotas.get(entity, *key) != *value);
        let records = wanted.into_iter().map(|((entity, key), value)| {
            let copier = value.is_some().then_some(&mirror);
            ClientQuota { entity, key, value }.into_record(copier)
        });
        Ok(Decision::new(records.collect(), RecordMirrorQuotasResponse::default()))
    }

    /// The records that make local quotas copies, if they still have these values and the mirror
    /// copies any quotas.
    pub(super) fn hand_over_quotas(
        &self,
        mirror: &str,
        entity: &QuotaEntity,
        quotas: &[OpData],
    ) -> Result<Vec<MetadataRecord>, Error> {
        if self.quota_patterns(mirror).is_empty() {
            return Ok(Vec::new());
        }

        let mirror = MirrorName::from(mirror);
        let mut records = Vec::new();
        for quota in quotas {
            let key = alter::key(entity, &quota.key)?;
            let value = Some(alter::value(key, quota.value)?);
            let is_copy = self.quotas.copiers.contains_key(&(entity.clone(), key));
            if !is_copy && self.quotas.get(entity, key) == value {
                let quota = ClientQuota { entity: entity.clone(), key, value };
                records.push(quota.into_record(Some(&mirror)));
            }
        }
        Ok(records)
    }

    /// Makes a mirror's copies local if its `mirror.quotas.include` has become empty.
    pub(crate) fn on_quota_patterns_changed(&mut self, mirror: &str) {
        if self.quota_patterns(mirror).is_empty() {
            let copiers = std::mem::take(&mut self.quotas.copiers).into_iter();
            self.quotas.copiers = copiers.filter(|(_, copier)| **copier != *mirror).collect();
        }
    }
}

impl ClientQuota {
    pub(super) fn into_record(self, copier: Option<&MirrorName>) -> MetadataRecord {
        match copier.cloned() {
            Some(mirror) => MetadataRecord::MirrorQuota(MirrorQuota { mirror, quota: self }),
            None => MetadataRecord::ClientQuota(self),
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::messages::RecordMirrorStatusRequest;
    use protocol::messages::record_mirror_quotas_request::SourceEntity;

    use super::*;
    use crate::metadata::records::ConfigRecord;

    fn quota(user: &str, value: f64) -> SourceQuota {
        let user = SourceEntity { entity_type: "user".into(), entity_name: Some(user.into()) };
        SourceQuota { entity: vec![user], key: "producer_byte_rate".into(), value }
    }

    fn include(value: Option<String>) -> MetadataRecord {
        let name = "m".into();
        let key = QUOTAS_INCLUDE.into();
        MetadataRecord::Config(ConfigRecord { resource: ResourceKind::Mirror, name, key, value })
    }

    fn sync(image: &mut MetadataImage, quotas: &[SourceQuota]) -> usize {
        let mirror = "m".into();
        let patterns = vec![".*".into()];
        let request = RecordMirrorQuotasRequest { mirror, patterns, quotas: quotas.to_vec() };
        let records = image.decide_record_mirror_quotas(&request).unwrap().records;
        image.replay_batch(&records).unwrap();
        records.len()
    }

    #[test]
    fn mirror_changes_only_its_own_copies() {
        let mut image = MetadataImage::default();
        let all = include(Some(".*".into()));
        let local = ClientQuota::try_from(&quota("local", 1.0)).unwrap().into_record(None);
        image.replay_batch(&[all.clone(), local]).unwrap();
        let source_quota =
            [quota("local", 2.0), quota("a", 2.0), quota("b", 2.0), quota("bad", -1.0)];
        assert_eq!([sync(&mut image, &source_quota), sync(&mut image, &source_quota)], [2, 0]);
        assert_eq!(sync(&mut image, &[quota("a", 3.0)]), 2);
        let probes = [quota("local", 1.0), quota("a", 3.0), quota("b", 2.0)];
        assert_eq!(probes.map(|probe| image.quotas.contains(&probe)), [true, true, false]);
        image.replay_batch(&[include(None), all]).unwrap();
        assert_eq!(sync(&mut image, &[]), 0, "the copy has become local");
    }

    #[test]
    fn snapshot_keeps_the_copies_and_the_status_of_a_mirror() {
        let mut image = MetadataImage::default();
        let mut restored = MetadataImage::default();
        image.replay_batch(&[include(Some(".*".into()))]).unwrap();
        sync(&mut image, &[quota("a", 2.0)]);
        for comparison in ["{}".into(), "".into()] {
            let mirror = "m".into();
            let status = RecordMirrorStatusRequest {
                mirror,
                comparison,
                lapsed_ms: 5,
                ..Default::default()
            };
            let records = image.decide_record_mirror_status(&status).unwrap().records;
            image.replay_batch(&records).unwrap();
        }
        restored.replay_batch(&image.to_records()).unwrap();
        assert_eq!(restored.mirrors.timeline("m").lapsed_ms, Some(5));
        assert_eq!((restored.quotas, restored.mirrors), (image.quotas, image.mirrors));
    }
}
