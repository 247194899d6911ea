//! The memory that the process may use.

use std::path::Path;
use std::sync::OnceLock;

use rustix::process::{Resource, getrlimit};

/// Memory of the machine, or of the control group that the process is in, in bytes. It includes the page cache.
pub fn total() -> u64 {
    static TOTAL: OnceLock<u64> = OnceLock::new();
    *TOTAL.get_or_init(|| {
        let info = rustix::system::sysinfo();
        let machine = (info.totalram as u64).saturating_mul(info.mem_unit.into());
        let membership = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        cgroup_limit(Path::new("/sys/fs/cgroup"), &membership).map_or(machine, |limit| limit.min(machine))
    })
}

/// The bytes that the process may allocate: [`total`], or three quarters of [`data_limit`] if that is less. The other
/// quarter is for thread stacks, which count against that limit with their full size.
pub fn heap_limit() -> u64 {
    static LIMIT: OnceLock<u64> = OnceLock::new();
    *LIMIT.get_or_init(|| data_limit().map_or(total(), |limit| total().min(limit / 4 * 3)))
}

/// `RLIMIT_DATA` in bytes, if it is set. It does not limit the page cache.
pub fn data_limit() -> Option<u64> {
    getrlimit(Resource::Data).current
}

/// The lowest limit of the process's cgroup and its ancestors. `membership` is the text of `/proc/self/cgroup`.
fn cgroup_limit(mount: &Path, membership: &str) -> Option<u64> {
    let limit = |controller: &str, file: &str| {
        let own = membership.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            controllers.split(',').any(|name| name == controller).then(|| path.trim_start_matches('/'))
        });
        let files =
            Path::new(own.unwrap_or_default()).ancestors().map(|dir| mount.join(controller).join(dir).join(file));
        files.filter_map(|path| std::fs::read_to_string(path).ok()?.trim().parse::<u64>().ok()).min()
    };
    // Version 2 has one hierarchy without a controller name.
    limit("", "memory.max").into_iter().chain(limit("memory", "memory.limit_in_bytes")).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_of_a_cgroup_and_its_ancestors_applies() {
        let limit = |membership: &str, files: &[(&str, &str)]| {
            let mount = tempfile::tempdir().unwrap();
            for (name, text) in files {
                let path = mount.path().join(name);
                std::fs::create_dir_all(path.parent().unwrap()).unwrap();
                std::fs::write(path, text).unwrap();
            }
            cgroup_limit(mount.path(), membership)
        };
        assert_eq!(limit("0::/\n", &[("memory.max", "max\n")]), None);
        assert_eq!(limit("", &[("memory.max", "7\n")]), Some(7));
        let units = [("a/memory.max", "5\n"), ("a/b/memory.max", "9\n"), ("a/c/memory.max", "1\n")];
        assert_eq!((limit("0::/a/b\n", &units), limit("0::/a/c\n", &units)), (Some(5), Some(1)));
        assert_eq!(limit("5:cpu:/x\n4:memory:/a\n", &[("memory/a/memory.limit_in_bytes", "3\n")]), Some(3));
        // A container sees the host's path, but has its own cgroup mounted as the root.
        assert_eq!(limit("4:memory:/docker/a\n", &[("memory/memory.limit_in_bytes", "2\n")]), Some(2));
    }
}
