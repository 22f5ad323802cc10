//! Tracks how new each reader's part of the history is, so that nothing is judged on old data.

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};

use anyhow::Result;

use crate::history::now_ms;

#[derive(Debug, Default)]
pub struct Freshness {
    /// When a scenario has last asked for fresh data.
    asked_ms: Cell<f64>,
    /// For each reader, when its last complete reading began.
    readings_ms: RefCell<Vec<Weak<Cell<f64>>>>,
    last_error: RefCell<String>,
}

/// One source of events, such as a sink. It counts until it is dropped.
pub struct Reader<'a> {
    freshness: &'a Freshness,
    read_ms: Rc<Cell<f64>>,
}

impl Freshness {
    pub fn reader(&self) -> Reader<'_> {
        let read_ms = Rc::default();
        self.readings_ms.borrow_mut().push(Rc::downgrade(&read_ms));
        Reader { freshness: self, read_ms }
    }

    /// Asks for fresh data, and returns the time.
    pub(super) fn ask(&self) -> f64 {
        self.asked_ms.set(now_ms());
        self.asked_ms.get()
    }

    pub(super) fn is_as_new_as(&self, time_ms: f64) -> bool {
        self.readings_ms
            .borrow()
            .iter()
            .filter_map(Weak::upgrade)
            .all(|read_ms| read_ms.get() >= time_ms)
    }

    pub(super) fn last_error(&self) -> String {
        self.last_error.borrow().clone()
    }
}

impl Reader<'_> {
    pub fn is_awaited(&self) -> bool {
        self.freshness.asked_ms.get() > self.read_ms.get()
    }

    /// Notes the outcome of a reading. Errors are normal while a fault lasts.
    pub async fn attempt(&self, reading: impl Future<Output = Result<()>>) -> Result<()> {
        let began_ms = now_ms();
        let outcome = Box::pin(reading).await;
        match &outcome {
            Ok(()) => self.read_ms.set(began_ms),
            Err(error) => *self.freshness.last_error.borrow_mut() = format!("{error:#}"),
        }
        outcome
    }
}
