//! Writes to standard output without a buffer, so that it is known how much has left the process.

use std::io;
use std::os::fd::AsFd;

use rustix::fs::FileType;
use rustix::io::Errno;
use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;

/// Writes on another thread, so that heartbeats continue while the receiver is slow. Returns how
/// many bytes were written, and why not all.
pub async fn write(text: Vec<u8>) -> (usize, io::Result<()>) {
    let writing = net::task::spawn_blocking(move || write_blocking(&text));
    writing.await.unwrap_or_else(|error| (0, Err(error.into())))
}

fn write_blocking(text: &[u8]) -> (usize, io::Result<()>) {
    let mut written = 0;
    while written < text.len() {
        match rustix::io::write(io::stdout(), &text[written..]) {
            Ok(count) => written += count,
            Err(Errno::INTR) => {}
            // The parent process has made the pipe non-blocking.
            Err(Errno::AGAIN) => std::thread::sleep(std::time::Duration::from_millis(1)),
            Err(error) => return (written, Err(error.into())),
        }
    }
    (written, Ok(()))
}

/// Resolves once standard output is a pipe that nobody reads, if the system reports that. Then
/// `… | head -n 1` ends even though no further record arrives.
pub async fn closed() {
    let status = rustix::fs::fstat(io::stdout());
    if status.is_ok_and(|status| FileType::from_raw_mode(status.st_mode) == FileType::Fifo)
        && let Ok(copy) = io::stdout().as_fd().try_clone_to_owned()
        // The checked constructor would make the pipe non-blocking for every process.
        && let Ok(pipe) = Sender::from_owned_fd_unchecked(copy)
        && pipe.ready(Interest::ERROR).await.is_ok()
    {
        return;
    }
    std::future::pending().await
}
