//! The sticky assignor. Every member gets the same number of active tasks, give or take one.
//! Within that limit a task stays where it is, or else goes to a process that has its state.

use std::collections::{BTreeMap, BTreeSet};

use protocol::messages::streams_group_heartbeat_request::TaskOffset;

use super::{Role, Task, TaskSpec, Tasks};

pub(super) const NAME: &str = "sticky";

/// A member that tasks can be assigned to.
pub(super) struct Candidate<'a> {
    pub process: &'a String,
    pub previous: &'a Tasks,
    /// The tasks for which the member has reported local state, whether or not it runs them.
    pub local_state: &'a [TaskOffset],
}

/// A member's position among the candidates.
type MemberIndex = usize;

/// Where one task was before, and where it is going.
#[derive(Clone, Default)]
struct Placement {
    was_active: Vec<MemberIndex>,
    /// The members that have the task's state. Former standbys come first.
    has_state: Vec<MemberIndex>,
    /// The first of these members gets the active task, and the others get standbys.
    chosen: Vec<MemberIndex>,
}

/// The ways to choose a member for a task. Each is tried for all tasks before the next one.
#[derive(Clone, Copy)]
enum Preference {
    WasActive,
    HasState,
    LeastLoaded,
}

struct Member {
    /// The member's process, which is identified by its first member.
    process: MemberIndex,
    /// The number of tasks that the member has got so far.
    load: usize,
}

#[derive(Default)]
struct Process {
    tasks: usize,
    /// The load and index of each member, with the least loaded member first.
    by_load: BTreeSet<(usize, MemberIndex)>,
}

/// Ranks a process by its least loaded member. The member with the lowest rank gets the next task.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    load: usize,
    /// Proportional to the average load of the process's members.
    process_load: usize,
    member: MemberIndex,
}

/// The load of all members and processes while tasks are being placed.
#[derive(Default)]
struct Plan {
    members: Vec<Member>,
    processes: BTreeMap<MemberIndex, Process>,
    /// The rank of every process.
    ranks: BTreeSet<Rank>,
    /// The number of tasks that each member should have.
    quota: usize,
    /// How many more members may exceed the quota by one task.
    spare: usize,
}

impl Plan {
    fn new(candidates: &[Candidate<'_>]) -> Plan {
        let mut plan = Plan::default();
        let mut first_members = BTreeMap::new();
        for (member, candidate) in candidates.iter().enumerate() {
            let process = *first_members.entry(candidate.process).or_insert(member);
            plan.members.push(Member { process, load: 0 });
            plan.processes.entry(process).or_default().by_load.insert((0, member));
        }
        plan.ranks =
            first_members.into_values().map(|first| plan.rank_in_process_of(first)).collect();
        plan
    }

    fn rank_in_process_of(&self, member: MemberIndex) -> Rank {
        let Process { tasks, by_load } = &self.processes[&self.members[member].process];
        let &(load, member) = by_load.first().expect("a process has a member");
        Rank { load, process_load: tasks * self.members.len() / by_load.len(), member }
    }

    /// Raises the quota for `count` more tasks.
    fn raise_quota(&mut self, count: usize) {
        let total = count + self.members.iter().map(|member| member.load).sum::<usize>();
        self.quota = total / self.members.len();
        let above_quota = self.members.iter().filter(|member| member.load > self.quota).count();
        self.spare = (total % self.members.len()).saturating_sub(above_quota);
    }

    fn has_room(&self, member: MemberIndex) -> bool {
        let limit = if self.spare > 0 { self.quota + 1 } else { self.quota };
        self.members[member].load < limit
    }

    /// Whether any of `members` is in the same process as `member`.
    fn runs_in_process(&self, members: &[MemberIndex], member: MemberIndex) -> bool {
        members.iter().any(|other| self.members[*other].process == self.members[member].process)
    }

    /// Chooses members until each stateless task has one, and each stateful task has `copies`.
    fn fill(&mut self, tasks: &[TaskSpec], placements: &mut [Placement], copies: usize) {
        let by_subtopology: Vec<_> = (0..tasks.len()).collect();
        let mut by_partition = by_subtopology.clone();
        by_partition.sort_unstable_by_key(|&index| (tasks[index].task.partition, index));
        // Each member should get a part of every subtopology. A member keeps its previous tasks
        // until it reaches its quota, so the first two passes go in order of partition. The last
        // pass assigns the remaining tasks round-robin, so it goes in order of subtopology.
        for (preference, order) in [
            (Preference::WasActive, &by_partition),
            (Preference::HasState, &by_partition),
            (Preference::LeastLoaded, &by_subtopology),
        ] {
            for &index in order {
                let placement = &mut placements[index];
                let wanted = if tasks[index].is_stateful { copies } else { 1 };
                while placement.chosen.len() < wanted
                    && let Some(member) = self.choose(placement, preference)
                {
                    self.place(placement, member);
                }
            }
        }
    }

    fn choose(&self, task: &Placement, preference: Preference) -> Option<MemberIndex> {
        match preference {
            Preference::WasActive => self.first_free(task, &task.was_active),
            Preference::HasState => self.first_free(task, &task.has_state),
            Preference::LeastLoaded => self.least_loaded(task),
        }
    }

    fn place(&mut self, task: &mut Placement, member: MemberIndex) {
        self.ranks.remove(&self.rank_in_process_of(member));
        let Member { process, load } = &mut self.members[member];
        let process = self.processes.entry(*process).or_default();
        process.by_load.remove(&(*load, member));
        *load += 1;
        process.by_load.insert((*load, member));
        process.tasks += 1;
        if *load > self.quota {
            self.spare = self.spare.saturating_sub(1);
        }
        self.ranks.insert(self.rank_in_process_of(member));
        task.chosen.push(member);
    }

    /// The first of `members` that has room, and whose process does not run the task yet.
    fn first_free(&self, task: &Placement, members: &[MemberIndex]) -> Option<MemberIndex> {
        members
            .iter()
            .copied()
            .find(|member| self.has_room(*member) && !self.runs_in_process(&task.chosen, *member))
    }

    /// Chooses the least loaded member that may run the task. Among equally loaded members, it
    /// prefers one whose process has the task's state.
    fn least_loaded(&self, task: &Placement) -> Option<MemberIndex> {
        let is_allowed = |rank: &Rank| !self.runs_in_process(&task.chosen, rank.member);
        let lowest = self.ranks.iter().copied().find(is_allowed)?;
        let with_state = task.was_active.iter().chain(&task.has_state);
        let ranks_with_state = with_state.map(|member| self.rank_in_process_of(*member));
        let preferred =
            ranks_with_state.filter(|rank| rank.load == lowest.load && is_allowed(rank));
        Some(preferred.min().unwrap_or(lowest).member)
    }
}

/// Returns the target of each candidate. There must be at least one candidate, and `tasks` must be
/// sorted.
pub(super) fn assign(
    tasks: &[TaskSpec],
    candidates: &[Candidate<'_>],
    standbys: usize,
) -> Vec<Tasks> {
    let mut plan = Plan::new(candidates);
    let mut placements = previous_placements(tasks, candidates);
    // First, place the active tasks.
    plan.raise_quota(tasks.len());
    plan.fill(tasks, &mut placements, 1);

    // Then add the standbys, each of which needs a process of its own.
    let standbys = standbys.min(plan.processes.len() - 1);
    let stateful = tasks.iter().filter(|spec| spec.is_stateful).count();
    plan.raise_quota(stateful * standbys);
    plan.fill(tasks, &mut placements, 1 + standbys);

    let mut targets = vec![Tasks::new(); candidates.len()];
    for (TaskSpec { task, .. }, placement) in tasks.iter().zip(placements) {
        let roles = std::iter::once(Role::Active).chain(std::iter::repeat(Role::Standby));
        for (member, role) in placement.chosen.into_iter().zip(roles) {
            targets[member].insert(Task { role, ..task.clone() });
        }
    }
    targets
}

/// Finds for each task the members that have run it or have its state.
fn previous_placements(tasks: &[TaskSpec], candidates: &[Candidate<'_>]) -> Vec<Placement> {
    let mut positions = BTreeMap::new();
    for (index, spec) in tasks.iter().enumerate() {
        positions.insert(spec.task.clone(), index);
    }
    let index_of = |id: &str, partition| positions.get(&Role::Active.task(id, partition)).copied();
    let mut placements = vec![Placement::default(); tasks.len()];
    for (member, candidate) in candidates.iter().enumerate() {
        for task in candidate.previous {
            match (index_of(&task.subtopology, task.partition), task.role) {
                (Some(index), Role::Active) => placements[index].was_active.push(member),
                (Some(index), Role::Standby) => placements[index].has_state.insert(0, member),
                (None, _) => {}
            }
        }
        for reported in candidate.local_state {
            if let Some(index) = index_of(&reported.subtopology_id, reported.partition) {
                placements[index].has_state.push(member);
            }
        }
    }
    placements
}
