//! The console, in a build that has it.

pub use console::{ConsoleLink, Siblings, document, new, with_registry};

/// The address of the console on an HTTP port.
pub fn address(http_url: &str, token: Option<&str>) -> Option<String> {
    Some(console::address(http_url, token))
}
