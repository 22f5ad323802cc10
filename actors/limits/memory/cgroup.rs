//! Finds the memory limit that Linux's control groups, version 1 or 2, set for this process.

use std::path::Path;

/// Version 1 has no word for "unlimited", and shows a number above this one instead.
const UNLIMITED_BYTES_MIN: u64 = 1 << 62;

/// The smallest limit of the process's cgroup and its ancestors. `read` returns a file's text.
pub(super) fn limit_bytes(read: impl Fn(&Path) -> Option<String>) -> Option<usize> {
    let memberships = read(Path::new("/proc/self/cgroup"))?;
    let mounts = read(Path::new("/proc/self/mountinfo"))?;
    let mut limits = Vec::new();
    for mount in mounts.lines().filter_map(Mount::parse) {
        let Some(cgroup) = mount.own_cgroup(&memberships) else { continue };
        for ancestor in cgroup.ancestors() {
            let directory = mount.point.join(ancestor);
            // Above `memory.high` a process is not killed, but the kernel all but stops it.
            for name in ["memory.limit_in_bytes", "memory.max", "memory.high"] {
                limits.extend(read(&directory.join(name)).as_deref().and_then(parse_limit));
            }
        }
        // Version 1 also reveals the limit of ancestors that are outside a container's mount.
        let statistics = read(&mount.point.join(cgroup).join("memory.stat")).unwrap_or_default();
        let inherited =
            statistics.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit "));
        limits.extend(inherited.and_then(parse_limit));
    }
    limits.into_iter().min()
}

fn parse_limit(text: &str) -> Option<usize> {
    let bytes = text.trim().parse::<u64>().ok().filter(|bytes| *bytes < UNLIMITED_BYTES_MIN)?;
    usize::try_from(bytes).ok()
}

/// A mounted hierarchy of cgroups that can limit memory.
struct Mount<'a> {
    /// The controller that `/proc/self/cgroup` lists for the hierarchy; empty in version 2.
    controller: &'static str,
    /// The cgroup that appears at the mount point.
    root: &'a Path,
    point: &'a Path,
}

impl<'a> Mount<'a> {
    /// Parses a line of `/proc/self/mountinfo`; `None` for any other kind of mount.
    fn parse(line: &'a str) -> Option<Mount<'a>> {
        let (mount, file_system) = line.split_once(" - ")?;
        let mut words = file_system.split([' ', ',']);
        let kind = words.next()?;
        let has_memory_option = words.any(|option| option == "memory");
        let controller = match kind {
            "cgroup2" => "",
            "cgroup" if has_memory_option => "memory",
            _ => return None,
        };
        let mut paths = mount.split(' ').skip(3).map(Path::new);
        Some(Mount { controller, root: paths.next()?, point: paths.next()? })
    }

    /// The process's cgroup, relative to the mount point.
    fn own_cgroup<'b>(&self, memberships: &'b str) -> Option<&'b Path> {
        memberships.lines().find_map(|line| {
            let (_id, rest) = line.split_once(':')?;
            let (controllers, path) = rest.split_once(':')?;
            let is_this_hierarchy = controllers.split(',').any(|name| name == self.controller);
            Path::new(path).strip_prefix(self.root).ok().filter(|_| is_this_hierarchy)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION_2: &str = "30 24 0:26 / /cg rw shared:4 - cgroup2 cgroup2 rw,nsdelegate";
    const VERSION_1: &str = "31 24 0:27 /pod/node /cg ro - cgroup cgroup rw,memory";
    const UNLIMITED: &str = "9223372036854771712\n";

    fn limit(mounts: &str, memberships: &str, files: &[(&str, &str)]) -> Option<usize> {
        let process = [("/proc/self/mountinfo", mounts), ("/proc/self/cgroup", memberships)];
        limit_bytes(|path| {
            let (_, text) =
                process.iter().chain(files).find(|(name, _)| path == Path::new(name))?;
            Some((*text).to_owned())
        })
    }

    #[test]
    fn version_2_has_the_smallest_limit_of_the_cgroup_and_its_ancestors() {
        let files = [
            ("/cg/memory.max", "900\n"),
            ("/cg/pod/memory.max", "500\n"),
            ("/cg/pod/node/memory.max", "max\n"),
            ("/cg/pod/other/memory.high", "300\n"),
        ];
        assert_eq!(limit(VERSION_2, "0::/", &files), Some(900));
        assert_eq!(limit(VERSION_2, "0::/pod/node", &files), Some(500));
        assert_eq!(limit(VERSION_2, "0::/pod/other", &files), Some(300));
        assert_eq!(limit(VERSION_2, "0::/", &[("/cg/memory.max", "max\n")]), None);
    }

    #[test]
    fn version_1_has_the_limit_of_an_ancestor_outside_the_container() {
        let memberships = "5:cpu,cpuacct:/\n4:memory:/pod/node\n0::/";
        let unlimited = ("/cg/memory.limit_in_bytes", UNLIMITED);
        let inherited = ("/cg/memory.stat", "rss 7\nhierarchical_memory_limit 500\n");
        assert_eq!(limit(VERSION_1, memberships, &[unlimited]), None);
        assert_eq!(limit(VERSION_1, memberships, &[unlimited, inherited]), Some(500));
    }
}
