//! The sticky assignor. Every member gets the same number of active tasks, give or take one.
//! Within that limit a task stays where it is, or else goes to a process that has its state.

use std::collections::{BTreeMap, BTreeSet};

use protocol::messages::streams_group_heartbeat_request::TaskOffset;

use super::{Role, Task, Tasks};

pub(super) const NAME: &str = "sticky";

pub(super) struct Candidate<'a> {
    pub process: &'a String,
    pub previous: &'a Tasks,
    /// The tasks whose state it has reported, whether or not it runs them.
    pub local_state: &'a [TaskOffset],
}

/// One task's members, each as its position among the candidates.
#[derive(Clone, Default)]
struct Placement {
    was_active: Vec<usize>,
    /// Former standbys come first.
    has_state: Vec<usize>,
    /// The first runs it as the active task.
    chosen: Vec<usize>,
}

#[derive(Default)]
struct Process {
    tasks: usize,
    /// Each member after its number of tasks.
    by_load: BTreeSet<(usize, usize)>,
}

/// The member of a process that has the fewest tasks. The lowest rank gets the next task.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    load: usize,
    /// Proportional to the average load of the process's members.
    process_load: usize,
    member: usize,
}

#[derive(Default)]
struct Plan {
    /// For each member: the first member of its process, and its number of tasks.
    members: Vec<(usize, usize)>,
    /// The processes, each under its first member.
    processes: BTreeMap<usize, Process>,
    /// The rank of every process.
    ranks: BTreeSet<Rank>,
    /// The tasks that each member should have; `spare` more members may exceed that by one.
    quota: usize,
    spare: usize,
}

impl Plan {
    fn new(candidates: &[Candidate<'_>]) -> Plan {
        let (mut plan, mut firsts) = (Plan::default(), BTreeMap::new());
        for (member, candidate) in candidates.iter().enumerate() {
            let process = *firsts.entry(candidate.process).or_insert(member);
            plan.members.push((process, 0));
            plan.processes.entry(process).or_default().by_load.insert((0, member));
        }
        plan.ranks = firsts.into_values().map(|first| plan.rank_in_process_of(first)).collect();
        plan
    }

    fn rank_in_process_of(&self, member: usize) -> Rank {
        let Process { tasks, by_load } = &self.processes[&self.members[member].0];
        let &(load, member) = by_load.first().expect("a process has a member");
        Rank { load, process_load: tasks * self.members.len() / by_load.len(), member }
    }

    /// Raises the quota for `count` more tasks.
    fn make_room(&mut self, count: usize) {
        let total = count + self.members.iter().map(|it| it.1).sum::<usize>();
        self.quota = total / self.members.len();
        let above = self.members.iter().filter(|it| it.1 > self.quota).count();
        self.spare = (total % self.members.len()).saturating_sub(above);
    }

    fn has_room(&self, member: usize) -> bool {
        self.members[member].1 < self.quota + usize::from(self.spare > 0)
    }

    fn runs_in_process(&self, members: &[usize], member: usize) -> bool {
        members.iter().any(|other| self.members[*other].0 == self.members[member].0)
    }

    fn place(&mut self, task: &mut Placement, member: Option<usize>) {
        let Some(member) = member else { return };
        self.ranks.remove(&self.rank_in_process_of(member));
        let (first, load) = &mut self.members[member];
        let process = self.processes.entry(*first).or_default();
        process.by_load.remove(&(*load, member));
        *load += 1;
        process.by_load.insert((*load, member));
        process.tasks += 1;
        self.spare = self.spare.saturating_sub(usize::from(*load > self.quota));
        self.ranks.insert(self.rank_in_process_of(member));
        task.chosen.push(member);
    }

    /// The first of `members` that has room, and whose process does not run the task yet.
    fn first_free(&self, task: &Placement, members: &[usize]) -> Option<usize> {
        members
            .iter()
            .copied()
            .find(|it| self.has_room(*it) && !self.runs_in_process(&task.chosen, *it))
    }

    /// Of the members that may run the task, one with the fewest tasks; if possible, one in a
    /// process that has the task's state.
    fn least_loaded(&self, task: &Placement) -> Option<usize> {
        let is_allowed = |rank: &Rank| !self.runs_in_process(&task.chosen, rank.member);
        let lowest = self.ranks.iter().copied().find(is_allowed)?;
        let with_state = task.was_active.iter().chain(&task.has_state);
        let near = with_state.map(|member| self.rank_in_process_of(*member));
        let near = near.filter(|rank| rank.load == lowest.load && is_allowed(rank));
        Some(near.min().unwrap_or(lowest).member)
    }
}

/// The target of each candidate, of which there is at least one. `tasks` are active, sorted, and
/// come with whether they have state.
pub(super) fn assign(
    tasks: &[(Task, bool)],
    candidates: &[Candidate<'_>],
    standbys: usize,
) -> Vec<Tasks> {
    let mut plan = Plan::new(candidates);
    let mut placements = history(tasks, candidates);
    let stateful = tasks.iter().filter(|(_, has_state)| *has_state).count();
    let standbys = standbys.min(plan.processes.len() - 1);
    let mut by_partition = Vec::from_iter(0..tasks.len());
    by_partition.sort_unstable_by_key(|at| (tasks[*at].0.partition, *at));
    // First the active tasks, then the standbys.
    for (count, copies) in [(tasks.len(), 1), (stateful * standbys, 1 + standbys)] {
        plan.make_room(count);
        for pass in 0..3 {
            for (at, interleaved) in by_partition.iter().enumerate() {
                // Either way, each member ends up with a part of every subtopology.
                let at = if pass < 2 { *interleaved } else { at };
                let (task, has_state) = (&mut placements[at], tasks[at].1);
                for _ in task.chosen.len()..if has_state { copies } else { 1 } {
                    let member = match pass {
                        0 => plan.first_free(task, &task.was_active),
                        1 => plan.first_free(task, &task.has_state),
                        _ => plan.least_loaded(task),
                    };
                    plan.place(task, member);
                }
            }
        }
    }
    let mut targets = vec![Tasks::new(); candidates.len()];
    for ((task, _), placement) in tasks.iter().zip(placements) {
        let roles = std::iter::once(Role::Active).chain(std::iter::repeat(Role::Standby));
        for (member, role) in placement.chosen.into_iter().zip(roles) {
            targets[member].insert(Task { role, ..task.clone() });
        }
    }
    targets
}

fn history(tasks: &[(Task, bool)], candidates: &[Candidate<'_>]) -> Vec<Placement> {
    let mut positions = BTreeMap::new();
    positions.extend(tasks.iter().map(|(task, _)| task.clone()).zip(0_usize..));
    let find = |id: &str, partition| positions.get(&Role::Active.task(id, partition)).copied();
    let mut placements = vec![Placement::default(); tasks.len()];
    for (member, candidate) in candidates.iter().enumerate() {
        for task in candidate.previous {
            match (find(&task.subtopology, task.partition), task.role) {
                (Some(at), Role::Active) => placements[at].was_active.push(member),
                (Some(at), Role::Standby) => placements[at].has_state.insert(0, member),
                (None, _) => {}
            }
        }
        for at in
            candidate.local_state.iter().filter_map(|it| find(&it.subtopology_id, it.partition))
        {
            placements[at].has_state.push(member);
        }
    }
    placements
}
