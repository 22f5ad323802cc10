//! The caller's identity, which ACLs and quotas apply to.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use net::BudgetOwner;

/// The principal of a caller that has not authenticated.
pub const ANONYMOUS: &str = "User:ANONYMOUS";

/// The identity of a connection. A login replaces it as a whole.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Session {
    /// Type and name, such as `User:alice`.
    pub principal: Arc<str>,
    /// The address that the caller connected from.
    pub address: IpAddr,
    /// Whether this process itself is the caller. Neither ACLs nor quotas apply then.
    pub internal: bool,
}

impl Session {
    /// A caller on a socket that has not authenticated.
    pub fn anonymous(address: IpAddr) -> Session {
        // A dual-stack socket reports IPv4 callers as IPv6 addresses.
        let address = address.to_canonical();
        Session { principal: Arc::from(ANONYMOUS), address, internal: false }
    }

    /// A caller on a socket that has authenticated as the user `name`.
    pub fn of_user(name: &str, address: IpAddr) -> Session {
        Session { principal: Arc::from(format!("User:{name}")), ..Session::anonymous(address) }
    }

    /// A call that this process makes on its own behalf.
    pub fn internal() -> Session {
        Session { internal: true, ..Session::anonymous(Ipv4Addr::LOCALHOST.into()) }
    }

    /// Whose accounts pay for the caller's memory and connections.
    pub(crate) fn owner(&self) -> BudgetOwner {
        match &*self.principal {
            _ if self.internal => BudgetOwner::Process,
            ANONYMOUS => BudgetOwner::Address(self.address),
            _ => BudgetOwner::Principal(Arc::clone(&self.principal)),
        }
    }

    /// The principal without its type: `alice` for `User:alice`.
    pub fn user(&self) -> &str {
        self.principal.split_once(':').map_or(&self.principal, |(_, name)| name)
    }
}
