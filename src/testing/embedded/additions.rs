//! The console and the schema registry, which a cluster has only with their Cargo features.
//!
//! The rest of the program reaches each of them only through its module here. Without the feature,
//! a stand-in with the same names takes that module's place.

#[cfg_attr(not(feature = "console"), path = "additions/without_console.rs")]
pub mod console;
#[cfg_attr(not(feature = "registry"), path = "additions/without_registry.rs")]
pub mod registry;

pub const CONSOLE: Feature = Feature { name: "console", is_built: cfg!(feature = "console") };
pub const REGISTRY: Feature = Feature { name: "registry", is_built: cfg!(feature = "registry") };

/// The Cargo feature of an addition.
#[derive(Debug, Clone, Copy)]
pub struct Feature {
    pub name: &'static str,
    pub is_built: bool,
}

/// A command, an option, a key or a setting belongs to an addition that was not built.
#[derive(Debug, thiserror::Error)]
#[error("{request} needs the Cargo feature '{feature}', and Heliograph was built without it")]
pub struct NotBuilt {
    request: String,
    feature: &'static str,
}

impl Feature {
    /// Checks that this build can serve `request`, such as `--schema-registry`.
    ///
    /// # Errors
    /// The feature was not built.
    pub fn require(self, request: &str) -> Result<(), NotBuilt> {
        if self.is_built { Ok(()) } else { Err(NotBuilt::new(request, self.name)) }
    }
}

impl NotBuilt {
    pub fn new(request: &str, feature: &'static str) -> NotBuilt {
        NotBuilt { request: request.to_owned(), feature }
    }
}

/// Refuses a broker setting that only an addition reads, unless that addition was built.
///
/// # Errors
/// The setting would have no effect.
pub fn check_setting(key: &str) -> Result<(), NotBuilt> {
    if config::CONSOLE_KEYS.iter().any(|known| known.name == key) {
        CONSOLE.require(&format!("'{key}'"))?;
    }
    Ok(())
}
