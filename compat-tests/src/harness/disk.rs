//! The file system of a store: ext4 on a loop device, which can really be filled, and which counts its I/O. The mount is
//! in a namespace of this process, so the mount and the device end with the process and its children.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{FallocateFlags, fallocate, major, minor};

/// Set for the process that runs in the namespace.
const IN_NAMESPACE: &str = "RMQ_IN_MOUNT_NAMESPACE";
const BLOCK_SIZE: u64 = 4096;
const SECTOR_SIZE: u64 = 512;

/// A mounted file system. Dropping it unmounts the file system and detaches the device.
pub struct Disk {
    mount: PathBuf,
}

/// The I/O that a device has completed.
#[derive(Clone, Copy, Debug)]
pub struct DeviceCounters {
    /// The bytes of all reads.
    pub read_bytes: u64,
    /// The bytes of all writes.
    pub written_bytes: u64,
    /// The requests to flush the write cache.
    pub flushes: u64,
}

/// Executes this program again in a mount namespace of its own, if the system allows one.
pub fn enter_namespace() -> io::Result<()> {
    if std::env::var_os(IN_NAMESPACE).is_some() || run(Command::new("unshare").args(["--mount", "true"])).is_err() {
        return Ok(());
    }
    let mut command = Command::new("unshare");
    command.arg("--mount").arg(std::env::current_exe()?).args(std::env::args_os().skip(1));
    Err(command.env(IN_NAMESPACE, "1").exec())
}

/// Fails unless [`enter_namespace`] has entered a namespace.
pub fn require_namespace() -> io::Result<()> {
    std::env::var_os(IN_NAMESPACE)
        .map(drop)
        .ok_or_else(|| io::Error::other("a mount namespace needs root and `unshare`"))
}

impl Disk {
    /// Mounts a new file system of `bytes` on the directory `mount`.
    pub fn mount(mount: &Path, bytes: u64) -> io::Result<Disk> {
        require_namespace()?;
        let image = mount.with_extension("img");
        File::create(&image)?.set_len(bytes)?;
        run(mkfs().arg(&image))?;
        run(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(mount))?;
        Ok(Disk { mount: mount.to_owned() })
    }

    /// Like [`Disk::mount`], for measurements: the device bypasses the page cache, and the image is written in full, so
    /// that no write waits for an allocation in the outer file system. A later call formats the same image again.
    pub fn mount_direct(mount: &Path, bytes: u64) -> io::Result<Disk> {
        require_namespace()?;
        let image = mount.with_extension("img");
        let mut file = File::options().create(true).append(true).open(&image)?;
        // A virtual disk may store zeros as holes.
        let chunk = vec![0x55; 64 << 20];
        while file.metadata()?.len() < bytes {
            file.write_all(&chunk)?;
            file.sync_all()?;
            // Otherwise the device frees the cache of the whole image at once. A virtual machine can return that memory to
            // its host, and its disk then pauses during the first measurement.
            rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed)?;
        }
        // Discarding or zeroing a range would deallocate it.
        run(mkfs().args(["-F", "-E", "nodiscard,lazy_itable_init=1,lazy_journal_init=1"]).arg(&image))?;
        let disk = Disk { mount: mount.to_owned() };
        disk.attach_direct().map(|()| disk)
    }

    /// Removes the files of [`Disk::mount_direct`] from the page cache. No file may be open.
    pub fn remount(&self) -> io::Result<()> {
        run(Command::new("umount").arg(&self.mount))?;
        self.attach_direct()
    }

    fn attach_direct(&self) -> io::Result<()> {
        let image = self.mount.with_extension("img");
        run(Command::new("mount").args(["-o", "loop,noinit_itable"]).arg(image).arg(&self.mount))?;
        let device = Path::new("/dev").join(self.sysfs_dir()?.file_name().unwrap_or_default());
        run(Command::new("losetup").arg("--direct-io=on").arg(device))
    }

    /// Returns the mount point.
    pub fn path(&self) -> &Path {
        &self.mount
    }

    /// Reads the counters of the device. Only differences have a meaning.
    pub fn counters(&self) -> io::Result<DeviceCounters> {
        let stat = fs::read_to_string(self.sysfs_dir()?.join("stat"))?;
        let field = |index| {
            let value = stat.split_whitespace().nth(index).and_then(|text| text.parse::<u64>().ok());
            value.ok_or_else(|| io::Error::other("the counters of a device need Linux 5.5 or newer"))
        };
        Ok(DeviceCounters {
            read_bytes: field(2)? * SECTOR_SIZE,
            written_bytes: field(6)? * SECTOR_SIZE,
            flushes: field(15)?,
        })
    }

    fn sysfs_dir(&self) -> io::Result<PathBuf> {
        let device = rustix::fs::stat(&self.mount)?.st_dev;
        fs::canonicalize(format!("/sys/dev/block/{}:{}", major(device), minor(device)))
    }

    /// Takes every free block.
    pub fn fill(&self) -> io::Result<()> {
        let file = File::options().create(true).append(true).open(self.filler())?;
        let mut step = 1 << 30;
        while step >= BLOCK_SIZE {
            match fallocate(&file, FallocateFlags::empty(), file.metadata()?.len(), step) {
                Ok(()) => {}
                Err(rustix::io::Errno::NOSPC) => step /= 8,
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Undoes [`Disk::fill`].
    pub fn free(&self) -> io::Result<()> {
        fs::remove_file(self.filler())
    }

    fn filler(&self) -> PathBuf {
        self.mount.join("filler")
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // The end of the namespace would unmount it too, but the directory is removed before that.
        _ = run(Command::new("umount").arg(&self.mount));
    }
}

fn mkfs() -> Command {
    let mut command = Command::new("mkfs.ext4");
    command.args(["-q", "-m", "0", "-b", &BLOCK_SIZE.to_string()]);
    command
}

/// Runs a program; a failure has its output.
pub fn run(command: &mut Command) -> io::Result<()> {
    let output = command.output().map_err(|error| io::Error::other(format!("{command:?}: {error}")))?;
    let text = [output.stdout, output.stderr].concat();
    let failure = || io::Error::other(format!("{command:?}: {}", String::from_utf8_lossy(&text).trim()));
    output.status.success().then_some(()).ok_or_else(failure)
}
