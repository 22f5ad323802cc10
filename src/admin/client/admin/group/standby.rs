//! The operations on groups that only the standby's failback needs.

mod beside_members;
pub mod origins;

use std::cell::RefCell;
use std::collections::BTreeMap;

use super::GroupClient;
use crate::admin::Admin;

/// Keeps the handles of a cluster's groups, for a caller that reads them repeatedly. A new handle
/// takes five round trips to read its group's offsets, and a kept one takes one.
pub struct GroupHandles {
    admin: Admin,
    handles: RefCell<BTreeMap<String, GroupClient>>,
}

impl GroupHandles {
    pub fn new(admin: &Admin) -> GroupHandles {
        GroupHandles { admin: admin.clone(), handles: RefCell::default() }
    }

    pub fn get(&self, id: &str, group_type: &str) -> GroupClient {
        let mut handles = self.handles.borrow_mut();
        let handle = handles.entry(id.to_owned()).or_insert_with(|| self.admin.group(id));
        handle.clone().of_type(group_type)
    }
}
