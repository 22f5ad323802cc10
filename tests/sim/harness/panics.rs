//! Fails a simulation in which anything has panicked. Supervisors and tokio catch panics, so the
//! cluster would otherwise recover from a failed assertion unnoticed.
//!
//! Injected panics do not count: they use `resume_unwind`, which skips the panic hook.

use std::cell::RefCell;
use std::sync::Once;

thread_local! {
    /// The first panic of this thread's simulation. Later ones are often its consequences.
    static FIRST: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Runs `simulation`, and then panics if a panic was caught on this thread meanwhile.
pub fn forbid_panics<T>(simulation: impl FnOnce() -> T) -> T {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let print = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            print(panic);
            FIRST.set(FIRST.take().or_else(|| Some(panic.to_string())));
        }));
    });
    FIRST.set(None);
    let outcome = simulation();
    if let Some(panic) = FIRST.take() {
        panic!("an actor or a task {panic}");
    }
    outcome
}
