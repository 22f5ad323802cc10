//! Brokers: registration, fencing, controlled shutdown.
//!
//! Owns which brokers may lead. Never measures time: the controller decides when a session has
//! expired.
//!
//! The partition changes may not fit into one log entry. So any prefix of the records leaves a
//! working cluster, and the rest is decided again: a broker leaves its partitions before it is
//! fenced, and leads again only after it is unfenced.

use protocol::ids::{BrokerEpoch, DirectoryId, NodeId, TopicIdPartition};
use protocol::messages::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest,
    BrokerRegistrationResponse, UnregisterBrokerRequest, UnregisterBrokerResponse,
};

use crate::decision::Decision;
use crate::error::Error;
use crate::image::{MetadataImage, PartitionImage};
use crate::last_stop::LastStop;
use crate::partitions::BrokerStatus;
use crate::records::{
    AdvertisedListener, BrokerChanged, BrokerRegistration, MetadataRecord, SupportedFeature,
    UnregisterBroker,
};

/// The outcome of a registration.
#[derive(Clone, Debug, PartialEq)]
pub struct Registered {
    /// The response to the broker.
    pub response: BrokerRegistrationResponse,
    /// Partitions that have only this broker in their ISR although its last stop was unclean: it
    /// will lead them with whatever its disk holds, which is worth a log line.
    pub sole_member_after_unclean_stop: Vec<TopicIdPartition>,
}

/// What the controller knows about a registering broker beyond its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RegistrationArgs {
    /// The metadata directory the broker runs on.
    pub directory_id: DirectoryId,
    /// The epoch of the new registration: the log index of its record, or a lower one above every
    /// earlier registration's.
    pub broker_epoch: BrokerEpoch,
    /// Whether the session of an earlier registration under this id is still alive.
    pub session_alive: bool,
}

impl MetadataImage {
    /// Registers a new or returning broker; it starts fenced.
    ///
    /// A broker that returns with its directory and host replaces its session at once. It first
    /// leaves every ISR that has another member: a clean stop has already removed it, and after an
    /// unclean one it may have lost acknowledged records.
    ///
    /// # Errors
    /// A foreign cluster id; another live broker with this id; no listener; an epoch that does not
    /// grow; a finalized feature level that the broker does not support.
    pub fn decide_register_broker(
        &self,
        request: &BrokerRegistrationRequest,
        args: RegistrationArgs,
    ) -> Result<Decision<Registered>, Error> {
        self.check_registration(request, args)?;
        let id = NodeId(request.broker_id);
        let known = self.cluster.broker(id);
        if let Some(known) = known
            && known.incarnation_id == request.incarnation_id
            && known.directory_id == args.directory_id
        {
            // The response was lost: the same process retries and keeps its registration.
            return Ok(Decision::unchanged(registered_at(known.epoch)));
        }
        // A broker that would lead with an empty log would make the others truncate theirs.
        if known.is_some_and(|known| known.directory_id != args.directory_id)
            && let Some((partitions, example)) = self.only_in_sync(id)
        {
            return Err(Error::LostDisk { broker: id, partitions, example });
        }
        let clean = self.last_stop(request, args.directory_id) == LastStop::Intact;
        let mut records = self.updates_for(BrokerStatus::Inactive(id));
        records.push(MetadataRecord::RegisterBroker(new_registration(request, args)));
        let sole_member_after_unclean_stop =
            if clean { Vec::new() } else { self.sole_member_of(id).collect() };
        let response = registered_at(args.broker_epoch).response;
        Ok(Decision::new(records, Registered { response, sole_member_after_unclean_stop }))
    }

    /// How a registering broker stopped the last time.
    pub fn last_stop(
        &self,
        request: &BrokerRegistrationRequest,
        directory_id: DirectoryId,
    ) -> LastStop {
        let known = self.cluster.broker(NodeId(request.broker_id));
        let clean = known.is_some_and(|known| {
            request.previous_broker_epoch == known.epoch.0 && known.directory_id == directory_id
        });
        LastStop::of(request.previous_broker_epoch, clean)
    }

    fn sole_member_of(&self, broker: NodeId) -> impl Iterator<Item = TopicIdPartition> {
        let alone = move |image: &PartitionImage| image.isr == [broker];
        self.topics.partitions().filter(move |(_, image)| alone(image)).map(|(at, _)| at)
    }

    /// How many partitions with several replicas have only this one in sync, and the first's name.
    fn only_in_sync(&self, broker: NodeId) -> Option<(usize, String)> {
        let has_others = |at: &TopicIdPartition| {
            self.topics.partition(*at).is_some_and(|partition| partition.replicas.len() > 1)
        };
        let mut found = self.sole_member_of(broker).filter(has_others);
        let first = found.next()?;
        let name = self.topics.name_of(first.topic_id).map(ToString::to_string);
        let example = format!("{}-{}", name.unwrap_or_default(), first.partition);
        Some((1 + found.count(), example))
    }

    fn check_registration(
        &self,
        request: &BrokerRegistrationRequest,
        args: RegistrationArgs,
    ) -> Result<(), Error> {
        let broker = NodeId(request.broker_id);
        let own = self.cluster.id().unwrap_or_default();
        if request.cluster_id != own {
            let (expected, actual) = (own.to_owned(), request.cluster_id.clone());
            return Err(Error::InconsistentClusterId { expected, actual });
        }
        self.check_broker_features(request)?;
        if request.listeners.is_empty() {
            let reason = format!("broker {broker} registers without a listener");
            return Err(Error::InvalidRegistration { reason });
        }
        let Some(known) = self.cluster.broker(broker) else { return Ok(()) };
        // The directory's lock proves that the earlier process is gone only on the same machine.
        // Elsewhere, this may be an old copy of the directory.
        let hosts = request.listeners.iter().map(|listener| &listener.host);
        let may_be_copy = !known.fenced && hosts.ne(known.listeners.iter().map(|at| &at.host));
        if args.session_alive && (known.directory_id != args.directory_id || may_be_copy) {
            return Err(Error::DuplicateBroker {
                broker,
                registered: known.directory_id,
                request: args.directory_id,
            });
        }
        if known.incarnation_id != request.incarnation_id && args.broker_epoch <= known.epoch {
            return Err(Error::StaleBrokerEpoch {
                broker,
                request: args.broker_epoch,
                current: known.epoch,
            });
        }
        Ok(())
    }

    /// Checks that `epoch` is the broker's current registration.
    ///
    /// # Errors
    /// The broker is not registered, or has another epoch.
    pub fn check_broker_epoch(&self, broker: NodeId, epoch: BrokerEpoch) -> Result<(), Error> {
        let known = self.cluster.broker(broker).ok_or(Error::UnknownBroker { broker })?;
        if known.epoch != epoch {
            let current = known.epoch;
            return Err(Error::StaleBrokerEpoch { broker, request: epoch, current });
        }
        Ok(())
    }

    /// Processes a heartbeat: unfences a broker that has caught up, fences one that requests it,
    /// moves leaderships off one that wants to shut down, and lets it stop once none are left.
    ///
    /// # Errors
    /// The broker is not registered, or has another epoch: it must register again.
    pub fn decide_heartbeat(
        &self,
        request: &BrokerHeartbeatRequest,
    ) -> Result<Decision<BrokerHeartbeatResponse>, Error> {
        let id = NodeId(request.broker_id);
        let epoch = BrokerEpoch(request.broker_epoch);
        self.check_broker_epoch(id, epoch)?;
        let broker = self.cluster.broker(id).expect("its epoch was just checked");
        let caught_up = request.current_metadata_offset >= broker.epoch.0;
        let mut records = Vec::new();
        let answer = |fenced: bool, should_shut_down: bool| BrokerHeartbeatResponse {
            is_caught_up: caught_up,
            is_fenced: fenced,
            should_shut_down,
            ..BrokerHeartbeatResponse::default()
        };
        let response = if request.want_shut_down {
            if broker.fenced || !self.leads_anything(id) {
                records.extend(self.fence_records(broker));
                answer(true, true)
            } else {
                records.extend(self.shutdown_records(broker));
                answer(false, false)
            }
        } else if request.want_fence {
            records.extend(self.fence_records(broker));
            answer(true, false)
        } else if broker.fenced && caught_up {
            records.extend(self.unfence_records(broker));
            answer(false, false)
        } else {
            answer(broker.fenced, false)
        };
        Ok(Decision::new(records, response))
    }

    /// Fences a broker whose session has expired; no change if it is fenced already.
    ///
    /// # Errors
    /// The broker is not registered, or has registered again since.
    pub fn decide_fence_broker(
        &self,
        broker: NodeId,
        epoch: BrokerEpoch,
    ) -> Result<Decision<()>, Error> {
        self.check_broker_epoch(broker, epoch)?;
        let known = self.cluster.broker(broker).expect("its epoch was just checked");
        Ok(Decision::new(self.fence_records(known), ()))
    }

    /// Removes a broker from the cluster. Its replicas stay assigned, but offline.
    ///
    /// # Errors
    /// The broker is not registered, or it alone has every acknowledged record of a partition:
    /// without the registration, it could return with another disk and lead.
    pub fn decide_unregister_broker(
        &self,
        request: &UnregisterBrokerRequest,
    ) -> Result<Decision<UnregisterBrokerResponse>, Error> {
        let broker = NodeId(request.broker_id);
        let known = self.cluster.broker(broker).ok_or(Error::UnknownBroker { broker })?;
        if let Some((partitions, example)) = self.only_in_sync(broker) {
            return Err(Error::OnlyInSync { broker, partitions, example });
        }
        let mut records = self.fence_records(known);
        let epoch = known.epoch;
        records.push(MetadataRecord::UnregisterBroker(UnregisterBroker { id: broker, epoch }));
        Ok(Decision::new(records, UnregisterBrokerResponse::default()))
    }

    /// Whether the broker leads any partition.
    pub fn leads_anything(&self, broker: NodeId) -> bool {
        self.topics.partitions().any(|(_, partition)| partition.leader == Some(broker))
    }

    fn fence_records(&self, broker: &BrokerRegistration) -> Vec<MetadataRecord> {
        if broker.fenced {
            return Vec::new();
        }
        let mut records = self.updates_for(BrokerStatus::Inactive(broker.id));
        records.push(changed(broker, Some(true), None));
        records
    }

    fn unfence_records(&self, broker: &BrokerRegistration) -> Vec<MetadataRecord> {
        let mut records = vec![changed(broker, Some(false), Some(false))];
        records.extend(self.updates_for(BrokerStatus::Active(broker.id)));
        records
    }

    fn shutdown_records(&self, broker: &BrokerRegistration) -> Vec<MetadataRecord> {
        if broker.in_controlled_shutdown {
            return Vec::new();
        }
        let mut records = self.updates_for(BrokerStatus::Inactive(broker.id));
        records.push(changed(broker, None, Some(true)));
        records
    }
}

fn changed(
    broker: &BrokerRegistration,
    fenced: Option<bool>,
    in_controlled_shutdown: Option<bool>,
) -> MetadataRecord {
    MetadataRecord::BrokerChanged(BrokerChanged {
        id: broker.id,
        epoch: broker.epoch,
        fenced,
        in_controlled_shutdown,
    })
}

fn registered_at(epoch: BrokerEpoch) -> Registered {
    let response = BrokerRegistrationResponse {
        broker_epoch: epoch.0,
        ..BrokerRegistrationResponse::default()
    };
    Registered { response, sole_member_after_unclean_stop: Vec::new() }
}

fn new_registration(
    request: &BrokerRegistrationRequest,
    args: RegistrationArgs,
) -> BrokerRegistration {
    let listeners = request.listeners.iter().map(|listener| AdvertisedListener {
        name: listener.name.clone(),
        host: listener.host.clone(),
        port: listener.port,
        security_protocol: listener.security_protocol,
    });
    let features = request.features.iter().map(|feature| SupportedFeature {
        name: feature.name.clone(),
        min_level: feature.min_supported_version,
        max_level: feature.max_supported_version,
    });
    BrokerRegistration {
        id: NodeId(request.broker_id),
        directory_id: args.directory_id,
        incarnation_id: request.incarnation_id,
        epoch: args.broker_epoch,
        listeners: listeners.collect(),
        rack: request.rack.clone(),
        log_dirs: request.log_dirs.iter().copied().map(DirectoryId).collect(),
        features: features.collect(),
        fenced: true,
        in_controlled_shutdown: false,
    }
}
