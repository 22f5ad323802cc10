//! Gives the operator a choice if applications write faster than a failback copies their records.

use std::cell::Cell;

use client::text::plural;
use standby::failback::operator::{BacklogChoice, GrowingBacklog};
use wording::failback::short_list;

use crate::standby::dialog::Dialog;

/// The conversation about a growing backlog.
pub struct BacklogDialog<'a> {
    dialog: &'a Dialog,
    /// The question holds up the copy, so it is not repeated after a no.
    has_declined: Cell<bool>,
}

impl BacklogDialog<'_> {
    pub fn new(dialog: &Dialog) -> BacklogDialog<'_> {
        BacklogDialog { dialog, has_declined: Cell::new(false) }
    }

    pub async fn ask(&self, backlog: GrowingBacklog) -> BacklogChoice {
        let rest = match backlog.last_pass.as_secs() {
            seconds @ ..120 => plural(seconds, "second"),
            seconds => plural(seconds / 60, "minute"),
        };
        self.dialog.say(&format!(
            "Kafka is not catching up: your applications write faster than their records are \
             copied.\n- You can stop the applications early so that Kafka can catch up. The \
             applications will be down for {rest} or more, while the remaining records are \
             copied.\n- If this machine is far from Kafka, run the command near Kafka instead. It \
             continues where this run has stopped."
        ));
        if !backlog.slowed_by_fillers.is_empty() && !self.has_declined.get() {
            self.dialog.say(&format!(
                "- Or you can let records get other offsets on Kafka in {}, which is much faster. \
                 The offsets of groups are translated for you, but applications that store \
                 offsets themselves, such as Kafka Streams and Flink, will need repair.",
                short_list(&backlog.slowed_by_fillers)
            ));
            // This shift can be avoided, so `--yes` must not accept it.
            if self.dialog.is_interactive()
                && self.dialog.confirm("Shift the offsets?").await.is_ok()
            {
                return BacklogChoice::ShiftOffsets;
            }
            self.has_declined.set(true);
            self.dialog.say(
                "The offsets are kept. If you prefer the faster copy, press Ctrl-C and run the \
                 command again with --shift-offsets. You must then correct any offsets that \
                 applications store themselves.",
            );
        }
        self.dialog.say(
            "Copying continues. Kafka catches up once the applications on the standby stop or \
             slow down.",
        );
        BacklogChoice::KeepOffsets
    }
}
