//! Lets a simulation make any task panic. A release build never asks the injector.

use std::cell::RefCell;
use std::panic::resume_unwind;

use super::Origin;

/// Decides before each poll of a task whether it panics instead.
pub type PanicInjector = Box<dyn FnMut(Origin) -> bool>;

thread_local! {
    static INJECTOR: RefCell<Option<PanicInjector>> = const { RefCell::new(None) };
}

/// Sets or removes the injector for the tasks of this thread, which in a simulation are all tasks.
pub fn inject_panics(injector: Option<PanicInjector>) {
    INJECTOR.set(injector);
}

pub(super) fn panic_if_injected(origin: Origin) {
    if INJECTOR.with_borrow_mut(|injector| injector.as_mut().is_some_and(|inject| inject(origin)))
    {
        // Unwinds like `panic!`, but skips the hook that prints a backtrace.
        resume_unwind(Box::new("a panic was injected"));
    }
}
