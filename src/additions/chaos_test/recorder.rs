//! The one way by which events reach the judge, the saved file and the screen.

use std::cell::{Ref, RefCell};
use std::fs::File;
use std::io::{self, BufRead, BufWriter, Write};

use anyhow::{Context, Result, bail, ensure};

use crate::history::event::{Event, HistoryEntry};
use crate::history::now_ms;
use crate::judge::Judge;
use crate::secrets::Secrets;

/// Gets each event, after the judge.
pub type Listener = Box<dyn Fn(&Event, &Judge)>;

pub struct Recorder {
    judge: RefCell<Judge>,
    /// After a failed write, it has the error instead.
    file: RefCell<Option<io::Result<BufWriter<File>>>>,
    listener: Listener,
    secrets: RefCell<Secrets>,
}

impl Recorder {
    pub fn new(listener: Listener) -> Recorder {
        Recorder {
            judge: RefCell::default(),
            file: RefCell::default(),
            listener,
            secrets: RefCell::default(),
        }
    }

    /// Also writes all further events to a file.
    pub fn save_to(&self, file: File) {
        self.file.replace(Some(Ok(BufWriter::new(file))));
    }

    /// Fails unless all events have reached that file.
    pub fn close(&self) -> io::Result<()> {
        self.file.take().map_or(Ok(()), |file| file?.flush())
    }

    /// Nothing can be recorded while this is borrowed.
    pub fn judge(&self) -> Ref<'_, Judge> {
        self.judge.borrow()
    }

    pub fn record(&self, event: Event) {
        self.record_at(now_ms(), event);
    }

    /// Returns false, and records nothing, if the event names a record that was never written.
    pub fn record_at(&self, time_ms: f64, mut event: Event) -> bool {
        if !self.judge().history().admits(&event) {
            return false;
        }
        if let Event::Began { plan, .. } = &event {
            self.secrets.replace(Secrets::of(plan));
        }
        self.secrets.borrow().hide_in(&mut event);
        let entry = HistoryEntry { time_ms, event };
        let write = |file: io::Result<BufWriter<File>>| {
            let mut file = file?;
            serde_json::to_writer(&mut file, &entry)?;
            writeln!(file).map(|()| file)
        };
        self.file.replace(self.file.take().map(write));
        self.judge.borrow_mut().append(&entry);
        (self.listener)(&entry.event, &self.judge());
        true
    }

    /// Records the events that a run has saved.
    pub fn replay(&self, saved: impl BufRead) -> Result<()> {
        for (line, number) in saved.lines().zip(1..) {
            let HistoryEntry { time_ms, event } = serde_json::from_str(&line?)
                .with_context(|| format!("line {number} is no event of `chaos test`"))?;
            let is_last = matches!(event, Event::Ended { .. });
            ensure!(self.record_at(time_ms, event), "line {number} does not fit the earlier ones");
            if is_last {
                return Ok(());
            }
        }
        bail!("the file ends before its run does")
    }
}
