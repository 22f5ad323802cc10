//! A mirror's bootstrap port: its number on each broker, and the record that redirects it.

use config::BOOTSTRAP_PORT;
use protocol::ids::NodeId;

use crate::metadata::error::Error;
use crate::metadata::image::{ExplicitSettings, MetadataImage};
use crate::metadata::mirror_name::MirrorName;
use crate::metadata::records::{AdvertisedListener, MetadataRecord, MirrorClientsRedirected};

/// The cluster to which a mirror's bootstrap port directs clients.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RedirectTarget {
    Source,
    Destination,
}

impl MetadataImage {
    /// A mirror's `mirror.bootstrap.port`.
    pub fn bootstrap_port(&self, mirror: &str) -> Option<u16> {
        config::bootstrap_port(self.configs.mirror(mirror)?)
    }

    /// The amount that a broker adds to a bootstrap port: the number of brokers with lower ids
    /// that advertise the same host. Fenced ones count, so that no port moves when a broker is
    /// down.
    pub fn bootstrap_port_offset(&self, broker: NodeId, listener: &AdvertisedListener) -> usize {
        let lower = self.cluster.brokers.values().filter(|other| other.id < broker);
        let listeners = lower.filter_map(|other| other.listener(&listener.name));
        listeners.filter(|other| other.host == listener.host).count()
    }

    /// Refuses a new port that another mirror already uses on some broker: clients could be sent
    /// to the wrong cluster.
    pub(crate) fn check_bootstrap_port(
        &self,
        mirror: &str,
        settings: &ExplicitSettings,
    ) -> Result<(), Error> {
        let is_new = |port: &u16| *port != 0 && self.bootstrap_port(mirror) != Some(*port);
        let Some(port) = config::bootstrap_port(settings).filter(is_new) else { return Ok(()) };
        let offsets = self.cluster.brokers.values().flat_map(|broker| {
            broker.listeners.iter().map(|listener| self.bootstrap_port_offset(broker.id, listener))
        });
        let width = offsets.max().unwrap_or(0) + 1;
        for other in self.mirror_names().filter(|other| **other != *mirror) {
            if let Some(taken) = self.bootstrap_port(&other)
                && taken > 0
                && usize::from(taken.abs_diff(port)) < width
            {
                let reason = format!(
                    "Mirror '{other}' has {BOOTSTRAP_PORT}={taken}. Choose a port that differs \
                     by at least {width}: brokers on one host count up from it."
                );
                return Err(Error::InvalidConfig { reason });
            }
        }
        Ok(())
    }

    /// Refuses to delete a mirror with a port. Its clients would only notice at their next start.
    pub(super) fn check_without_bootstrap_port(&self, mirror: &str) -> Result<(), Error> {
        if self.bootstrap_port(mirror).is_none() {
            return Ok(());
        }
        let reason = format!(
            "Clients may still use the bootstrap port of mirror '{mirror}'. Give them another \
             address, and then delete its setting {BOOTSTRAP_PORT} with kafka-configs."
        );
        Err(Error::InvalidRequest { reason })
    }

    /// The record that redirects a mirror's port, given the error codes of the command's topics.
    /// There is none unless the command has topics and all of them succeed: clients must find
    /// their topics.
    pub(super) fn redirect_clients(
        &self,
        mirror: &MirrorName,
        target: RedirectTarget,
        mut codes: impl ExactSizeIterator<Item = i16>,
    ) -> Result<Option<MetadataRecord>, Error> {
        if self.bootstrap_port(mirror).is_none() {
            let reason = format!(
                "Mirror '{mirror}' has no {BOOTSTRAP_PORT}, so it cannot redirect clients. Leave \
                 out --redirect-clients."
            );
            return Err(Error::InvalidRequest { reason });
        }
        let succeeds = codes.len() > 0 && codes.all(|code| code == 0);
        let leads_to_destination = target == RedirectTarget::Destination;
        let record = MirrorClientsRedirected { mirror: mirror.clone(), leads_to_destination };
        Ok((succeeds && self.mirrors.port_leads_to_destination(mirror) != leads_to_destination)
            .then_some(MetadataRecord::MirrorClientsRedirected(record)))
    }
}
