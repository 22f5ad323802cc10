//! Starts a cluster, writes this many records, and prints how many it reads back.

use std::io::{Write, stdout};
use std::{env, iter};

use anyhow::Context;
use heliograph::Cluster;

fn main() -> anyhow::Result<()> {
    let count = env::args().nth(1).context("give the number of records")?.parse()?;
    let cluster = Cluster::builder().topic("orders", 1).start()?;

    cluster.produce("orders", iter::repeat_n("one book", count))?;
    writeln!(stdout(), "{}", cluster.consume("orders", None)?.len())?;
    Ok(())
}
