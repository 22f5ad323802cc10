//! Tests of log directories on a real disk, with their writer's thread: read by Kafka's own tool,
//! read during truncations, locked, and with few open files.
//!
//! One test needs Kafka's jars, which `scripts/kafka.sh fetch` downloads. It runs only with
//! `--ignored`, as in the step `java` of the gate.

mod standby;

#[cfg(test)]
mod directory;
#[cfg(test)]
mod kafka_dump;
#[cfg(test)]
mod readers;
#[cfg(test)]
mod setup;
