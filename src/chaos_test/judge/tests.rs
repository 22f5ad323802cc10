//! Runs the golden scripts of the judge and its explanations. The input is the partition
//! `orders-0`, in which each record's offset is its number. Each command takes 100 ms.

use chaos::{PartitionEntry, RequestEntry};
use clap::ValueEnum;
use golden::Golden;
use protocol::ids::TopicPartition;

use super::*;
use crate::explanation::Evidence;
use crate::history::{Change, Input, InstanceEvent, Sink};
use crate::scenario::Scenario;

const GOLDEN: Golden = Golden::of(env!("CARGO_MANIFEST_DIR"));

#[derive(Default)]
struct Script {
    history: History,
    judge: Judge,
    instances: Vec<InstanceEvent>,
    time_ms: f64,
    samples: usize,
    results: i64,
}

impl Script {
    fn run(&mut self, line: &str) -> String {
        self.time_ms += 100.0;
        let (command, rest) = line.split_once(' ').unwrap_or((line, ""));
        let numbers =
            Vec::from_iter(rest.split(' ').filter_map(|word| word.parse::<usize>().ok()));
        let offset = numbers.first().map(|number| i64::try_from(*number).unwrap());
        match command {
            "write" => numbers.iter().for_each(|sample| self.write(InputKind::Valid(*sample))),
            "write-aborted" => self.write(InputKind::Aborted(0)),
            "results" => numbers.iter().for_each(|number| self.add_result(*number)),
            "dead-letters" => self.history.dead_letters.extend(numbers),
            "fetch" => {
                let count = (self.history.inputs.len() - numbers[0]).try_into().ok();
                self.request("Fetch", offset, |it| it.partitions[0].count = count);
            }
            "commit" => {
                self.history.commits.insert(TopicPartition::new("orders", 0), offset.unwrap());
                self.request("OffsetCommit", offset, |it| it.partitions[0].stored = true);
            }
            "failed-commit" => {
                self.request("OffsetCommit", offset, |it| it.error = Some("X".into()))
            }
            "acks-1" => self.request("Produce", None, |it| it.acks = Some(1)),
            "transaction" => {
                self.request("EndTxn", None, |it| it.transactional_id = Some("t".into()))
            }
            "kill" => self.end_instance(Change::Killed),
            "exit" => self.end_instance(Change::Exited("exit status: 1".to_owned())),
            "fault" => self.history.faults.push((self.time_ms, rest.to_owned())),
            "sleep" => self.time_ms += numbers[0] as f64,
            "commit-delay" => self.history.habits.commit_delay_ms = Some(numbers[0] as f64),
            "commits-everything" => self.history.habits.commits_everything = true,
            "round" => {
                self.history.begin_round(self.time_ms);
                self.instances.clear();
            }
            "fault-ends" => self.history.round.first_after_fault = Some(self.history.inputs.len()),
            "learn" => {
                let learned = learn(&self.history, &self.history.sinks[0], self.samples);
                self.history.sinks[0].expected = learned.clone().ok();
                return format!("{learned:?}\n");
            }
            "progress" => return format!("{:?}\n", progress(&self.history)),
            "judge" => return self.findings(Scenario::from_str(rest, false).unwrap()),
            other => panic!("unknown command {other}"),
        }
        String::new()
    }

    fn write(&mut self, kind: InputKind) {
        if let InputKind::Valid(sample) = kind {
            self.samples = self.samples.max(sample + 1);
        }
        let (at, number) = (TopicPartition::new("orders", 0), self.history.inputs.len());
        let (key, offset) = (format!("key-{}", number % 2), number.try_into().ok());
        self.history.inputs.push(Input { kind, at, key, offset, is_excused: false });
    }

    fn add_result(&mut self, number: Number) {
        self.results += 1;
        self.history.sinks[0].add(number, (0, self.results));
    }

    fn request(
        &mut self,
        api: &'static str,
        offset: Option<i64>,
        edit: impl Fn(&mut RequestEntry),
    ) {
        let mut request = RequestEntry::new(self.time_ms, 1, "app".to_owned(), api, 0);
        let (topic, partition) = ("orders".to_owned(), Some(0));
        request.partitions.push(PartitionEntry { topic, partition, offset, ..Default::default() });
        (request.group, request.responded) = (Some("billing".to_owned()), true);
        edit(&mut request);
        self.history.add_request(request);
    }

    fn end_instance(&mut self, change: Change) {
        self.instances.push(InstanceEvent { time_ms: self.time_ms, instance: 1, change });
    }

    fn findings(&mut self, scenario: Scenario) -> String {
        let evidence = Evidence { history: &self.history, scenario, instances: &self.instances };
        let describe = |finding: Finding| {
            if finding.kind == FindingKind::DeadLetter {
                return format!("{} {:?}\n", finding.summary(), finding.records);
            }
            let it = evidence.explain(&finding);
            let story = it.story.join("\n  ");
            format!("{} {:?}: {:?}\n  {story}\n", it.summary, finding.records, it.cause)
        };
        let text = String::from_iter(self.judge.findings(&self.history).into_iter().map(describe));
        if text.is_empty() { "nothing\n".to_owned() } else { text }
    }
}

#[test]
fn scripts_have_their_golden_output() {
    for name in GOLDEN.scripts() {
        let mut script = Script::default();
        script.history.sinks.push(Sink { name: "invoices".to_owned(), ..Sink::default() });
        GOLDEN.run(&name, |line| script.run(line));
    }
}
