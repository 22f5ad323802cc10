//! A copy is not readable by somebody whom its source denies, and an application that has moved
//! stays allowed.

use std::collections::BTreeSet;

use mirror::MirroringState::{Mirroring, Stopped};
use standby::backfill::BackfillCluster;
use standby::backfill::differences::ChangeSubject;

use super::{Pairing, Promise, Rest, Violation, pairings};
use crate::lifecycle::ledger::{Event, Ledger};
use crate::lifecycle::names::{Cluster, Topic, User};
use crate::lifecycle::observation::Observation;
use crate::lifecycle::steps::HistoryStep;

type Acls = BTreeSet<(Cluster, User, Topic)>;

/// The ACLs that operators have added on each cluster, and not removed there.
#[derive(Default)]
pub struct Permissions {
    grants: Acls,
    denials: Acls,
    /// The standby's grants that a failback may have taken to Kafka, so that they follow Kafka.
    offered: Acls,
}

fn covers(acls: &Acls, cluster: Cluster, user: User, topic: Topic) -> bool {
    [user, User::Everybody].iter().any(|user| acls.contains(&(cluster, *user, topic)))
}

fn takes_acls(event: &Event<'_>) -> bool {
    event.command().is_some_and(|(_, command, _)| {
        command.choice(ChangeSubject::Acls) == Some(BackfillCluster::Standby)
    })
}

impl Promise for Permissions {
    fn after_step(&mut self, event: &Event<'_>, _: &Ledger) -> Vec<Violation> {
        match *event.step {
            _ if !event.is_done() => {}
            HistoryStep::Grant(cluster, user, topic) => {
                self.grants.insert((cluster, user, topic));
                self.offered.remove(&(cluster, user, topic));
            }
            HistoryStep::Deny(cluster, user, topic) => {
                _ = self.denials.insert((cluster, user, topic))
            }
            HistoryStep::Revoke(cluster, user, topic) => {
                self.grants.remove(&(cluster, user, topic));
                self.denials.remove(&(cluster, user, topic));
            }
            HistoryStep::Rebuild(cluster) => {
                self.grants.retain(|(other, ..)| *other != cluster);
                self.denials.retain(|(other, ..)| *other != cluster);
            }
            _ => {}
        }
        let was_refused = event.command().is_some_and(|(.., result)| result.was_refused_in_plan());
        if takes_acls(event) && !was_refused {
            self.hand_over(event);
        }
        self.check_lockouts(event)
    }

    fn at_rest(&self, rest: &Rest<'_>, ledger: &Ledger) -> Vec<Violation> {
        let mut violations = Vec::new();
        for Pairing { cluster, partition, copy, original } in pairings(rest.view) {
            let is_current = ledger.faults.can_copy(cluster)
                && (rest.is_ready(cluster) || !ledger.has_lossy_source(cluster));
            if !copy.is(Mirroring) || !is_current {
                continue;
            }
            let topic = partition.topic();
            for &user in copy.readers.difference(&original.readers) {
                let kind = if !ledger.setup.has_authorizer(cluster) {
                    "permissions/copy-without-authorizer"
                } else if covers(&self.denials, cluster.source(), user, topic) {
                    "permissions/denial-not-applied"
                } else if covers(&self.grants, cluster, user, topic) {
                    continue;
                } else {
                    "permissions/revocation-not-applied"
                };
                let details =
                    format!("{user} may read {topic} on {cluster}, but not on its source");
                violations.push(Violation::new(kind, details));
            }
        }
        violations
    }
}

impl Permissions {
    /// A grant that a failback has taken to Kafka is no longer the standby's own. One that both
    /// operators have made still is.
    fn hand_over(&mut self, event: &Event<'_>) {
        let has_failed_over = event.before.on(Cluster::B).all(|(_, view)| !view.is(Mirroring));
        let on_standby = self.grants.iter().filter(|(cluster, ..)| *cluster == Cluster::B);
        for grant in on_standby.copied().collect::<Vec<_>>() {
            let (_, user, topic) = grant;
            let may_read_on_kafka = |observation: &Observation| {
                let mut views = observation.on(Cluster::A);
                let (_, view) = views.find(|(partition, _)| partition.topic() == topic)?;
                Some(view.readers.contains(&user))
            };
            let could_read = may_read_on_kafka(event.before);
            let was_on_both =
                could_read == Some(true) && self.grants.contains(&(Cluster::A, user, topic));

            if could_read == Some(false)
                && may_read_on_kafka(event.after) == Some(true)
                && !self.grants.contains(&(Cluster::B, User::Everybody, topic))
                && has_failed_over
            {
                self.grants.remove(&grant);
            } else if !was_on_both {
                self.offered.insert(grant);
            }
        }
    }

    /// Only a cluster's own operator may lock out a user whom that operator has allowed, or a user
    /// of a topic that has moved there. The source's denials apply to copies.
    fn check_lockouts(&self, event: &Event<'_>) -> Vec<Violation> {
        let mut violations = Vec::new();
        let is_failback =
            event.command().is_some_and(|(_, command, _)| command.does(&["failback", "restore"]));
        let is_drop = event.command().is_some_and(|(_, command, _)| command.does(&["drop"]));
        let changes_acls = |cluster| match *event.step {
            HistoryStep::Deny(target, ..) | HistoryStep::Revoke(target, ..) => target == cluster,
            _ => event.step.damaged_cluster() == Some(cluster),
        };
        for (cluster, partition, before) in event.before.all() {
            let Some(after) = event.after.get(cluster, partition) else { continue };
            // The copy that replaces a dropped topic is closed until its source's ACLs are here.
            if changes_acls(cluster) || (is_drop && before.topic_id != after.topic_id) {
                continue;
            }
            let topic = partition.topic();
            for &user in before.readers.difference(&after.readers) {
                // A failback brings the standby's denials along, but it removes no ACL.
                let standby = event.before.get(Cluster::B, partition);
                let is_denied_on_standby =
                    standby.is_some_and(|view| !view.readers.contains(&user));
                if takes_acls(event) && cluster == Cluster::A && is_denied_on_standby {
                    continue;
                }
                let has_moved = before.is(Stopped) && after.is(Stopped);
                let is_denied =
                    Cluster::ALL.iter().any(|any| covers(&self.denials, *any, user, topic));
                let own = &self.grants - &self.offered;
                let is_granted = covers(&own, cluster, user, topic) && !is_denied;
                let kind = match (has_moved, is_granted) {
                    (true, _) if !is_failback => "permissions/moved-topic-locked",
                    (false, true) => "permissions/own-grant-removed",
                    _ => continue,
                };
                let details = format!("{user} may no longer read {topic} on {cluster}");
                violations.push(Violation::new(kind, details));
            }
        }
        violations
    }
}
