//! Starts tasks whose panic is never silent: it is logged and counted, and ends only that task.
//!
//! This is for connections, requests and the commands of a tool. An actor starts its tasks through
//! its `Tasks`, which builds on [`spawn_watched`].

mod injection;

use std::any::Any;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, Location, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::FutureExt;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use crate::BoxFuture;
pub use injection::inject_panics;

static PANICS: AtomicU64 = AtomicU64::new(0);

/// The place in the source that started a task.
pub type Origin = &'static Location<'static>;

/// Receives the description of a task's panic.
type PanicHandler = Box<dyn FnOnce(&str) + Send>;

/// Runs `work` on the current runtime.
#[track_caller]
pub fn spawn<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    spawn_on(&Handle::current(), work)
}

/// Runs `work` on `runtime`.
#[track_caller]
pub fn spawn_on<T: Send + 'static>(
    runtime: &Handle,
    work: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    spawn_watched(runtime, work, |_| ())
}

/// Runs `work` on `runtime`. If it panics, `on_panic` is told why, and can end whatever depends on
/// the task.
#[track_caller]
pub fn spawn_watched<T: Send + 'static>(
    runtime: &Handle,
    work: impl Future<Output = T> + Send + 'static,
    on_panic: impl FnOnce(&str) + Send + 'static,
) -> JoinHandle<T> {
    // Boxed, because tokio's spawn compiles to several kilobytes for each type of future.
    let watched = watch(Location::caller(), Box::pin(work), Box::new(on_panic));
    #[expect(clippy::disallowed_methods, reason = "this is the way that reports a panic")]
    runtime.spawn(watched)
}

/// Runs `work` on a blocking thread of the current runtime.
#[track_caller]
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    let origin = Location::caller();
    let watched = move || {
        catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
            report(origin, &*panic);
            resume_unwind(panic)
        })
    };
    #[expect(clippy::disallowed_methods, reason = "this is the way that reports a panic")]
    tokio::task::spawn_blocking(watched)
}

/// Runs `work` in the current task, which continues after a panic in it.
pub(crate) async fn survive_panic(work: impl Future) {
    if let Err(panic) = AssertUnwindSafe(work).catch_unwind().await {
        report(Location::caller(), &*panic);
    }
}

async fn watch<T>(origin: Origin, mut work: BoxFuture<'static, T>, on_panic: PanicHandler) -> T {
    let polled = poll_fn(|context| {
        if cfg!(debug_assertions) {
            injection::panic_if_injected(origin);
        }
        work.as_mut().poll(context)
    });

    match AssertUnwindSafe(polled).catch_unwind().await {
        Ok(output) => output,
        Err(panic) => {
            on_panic(&report(origin, &*panic));
            resume_unwind(panic)
        }
    }
}

/// Logs and counts a panic, and returns its description.
fn report(origin: Origin, panic: &(dyn Any + Send)) -> String {
    let message = panic.downcast_ref::<String>().map(String::as_str);
    let message =
        message.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message");
    let why = format!("the task of {}:{} panicked: {message}", origin.file(), origin.line());

    PANICS.fetch_add(1, Ordering::Relaxed);
    tracing::error!("{why}");
    why
}

/// How many tasks of this process have panicked.
pub fn panic_count() -> u64 {
    PANICS.load(Ordering::Relaxed)
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn panic_is_counted_and_reported_with_its_origin_and_message() {
        let before = panic_count();
        let (sender, reported) = oneshot::channel();
        let on_panic = move |why: &str| sender.send(why.to_owned()).unwrap();
        let task = spawn_watched(&Handle::current(), async { panic!("bug {}", 7) }, on_panic);

        assert!(task.await.is_err_and(|error| error.is_panic()));
        let why = reported.await.unwrap();
        assert!(why.contains("net/task.rs:") && why.ends_with("panicked: bug 7"), "{why}");
        assert!(panic_count() > before);
    }

    #[tokio::test]
    async fn panic_on_a_blocking_thread_is_counted() {
        let before = panic_count();
        assert!(spawn_blocking(|| panic!("a bug")).await.is_err_and(|error| error.is_panic()));
        assert!(panic_count() > before);
    }

    #[tokio::test]
    async fn aborted_task_reports_no_panic() {
        let (sender, reported) = oneshot::channel();
        let on_panic = move |_: &str| sender.send(()).unwrap();
        spawn_watched(&Handle::current(), std::future::pending::<()>(), on_panic).abort();

        assert!(reported.await.is_err());
    }
}
