//! Starts the cluster on a port that the user has chosen. Clients may already be calling that
//! port, and their first requests create topics.

use std::time::Duration;

use anyhow::Result;
use embedded::cluster::Cluster;
use embedded::error::Error;
use embedded::file::ClusterFile;
use protocol::error_code::ErrorCode;

use crate::history::event::Event;
use crate::recorder::Recorder;

const ATTEMPTS: usize = 50;
const PAUSE: Duration = Duration::from_millis(100);

/// A topic that a client has created first is brought in line with the file.
pub fn start(
    file: &ClusterFile,
    port: u16,
    container_host: Option<String>,
    recorder: &Recorder,
) -> Result<Cluster> {
    let builder = Cluster::builder().port(port).container_host(container_host);
    // Only this start checks the topics of the file, and names the line of a mistake.
    match builder.clone().parsed_file(file.clone()).start() {
        Err(error) if is_lost_race(&error) => {}
        outcome => return Ok(outcome?),
    }
    let mut without_topics = file.clone();
    without_topics.topics.clear();
    let cluster = builder.parsed_file(without_topics).start()?;
    let mut attempts = 1;
    let differences = loop {
        match cluster.block_on(async || cluster.fill(file.clone()).await) {
            Err(error) if is_lost_race(&error) && attempts < ATTEMPTS => {
                attempts += 1;
                std::thread::sleep(PAUSE);
            }
            outcome => break outcome?,
        }
    };
    for difference in differences {
        recorder.record(Event::Warning(format!(
            "The cluster differs from your declaration: {difference}. Stop the other clients of \
             the port {port} before the test."
        )));
    }
    Ok(cluster)
}

fn is_lost_race(error: &Error) -> bool {
    let Error::Refused { code, .. } = error else { return false };
    ErrorCode::from_code(*code) == ErrorCode::TopicAlreadyExists
}
