//! Replaces Apache Kafka's newer names for a mirror's settings with ours. That happens before
//! permissions are checked, so all other code knows each setting by one name.

use protocol::api::Request;
use raft::ResourceKind;

/// Renames the settings of mirrors in a request.
pub fn normalize(request: &mut Request) {
    let mirror_type = ResourceKind::Mirror.code();
    if let Request::CreateMirror(request) = request {
        for entry in &mut request.config {
            rename(&mut entry.name);
        }
    } else if let Request::IncrementalAlterConfigs(request) = request {
        let resources = request.resources.iter_mut();
        for resource in resources.filter(|resource| resource.resource_type == mirror_type) {
            for entry in &mut resource.configs {
                rename(&mut entry.name);
            }
        }
    } else if let Request::DescribeConfigs(request) = request {
        let resources = request.resources.iter_mut();
        for resource in resources.filter(|resource| resource.resource_type == mirror_type) {
            for key in resource.configuration_keys.iter_mut().flatten() {
                rename(key);
            }
        }
    }
}

fn rename(name: &mut String) {
    *name = config::mirror_key_name(name).to_owned();
}
