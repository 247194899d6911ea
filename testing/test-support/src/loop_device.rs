//! A file system on a loop device, whose image has only what the kernel has written.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

const DEFAULT_IMAGE_BYTES: u64 = 512 << 20;

/// A disk for a store. It can lose power, and is unmounted when dropped.
pub struct LoopDevice {
    dir: tempfile::TempDir,
    mount_point: PathBuf,
    /// The name of the device while it is mounted.
    device: Option<String>,
}

fn run(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned()),
        false => Err(format!("{command:?}: {}", String::from_utf8_lossy(&output.stderr).trim())),
    }
}

impl LoopDevice {
    /// The error tells why this machine cannot do it.
    pub fn mount(file_system: &str, mount_point: &Path) -> Result<LoopDevice, String> {
        LoopDevice::mount_with_size(file_system, mount_point, DEFAULT_IMAGE_BYTES)
    }

    /// As [`LoopDevice::mount`], with another size. The image is a sparse file.
    pub fn mount_with_size(file_system: &str, mount_point: &Path, bytes: u64) -> Result<LoopDevice, String> {
        let mut disk =
            LoopDevice { dir: tempfile::tempdir().unwrap(), mount_point: mount_point.to_owned(), device: None };
        File::create(disk.image()).unwrap().set_len(bytes).unwrap();
        fs::create_dir_all(mount_point).unwrap();
        run(Command::new(format!("mkfs.{file_system}")).arg("-q").arg(disk.image()))?;
        disk.attach().map(|()| disk)
    }

    fn image(&self) -> PathBuf {
        self.dir.path().join("image")
    }

    fn attach(&mut self) -> Result<(), String> {
        // Only an fsync commits the journal.
        run(Command::new("mount").args(["-o", "loop,commit=300"]).arg(self.image()).arg(&self.mount_point))?;
        let device = run(Command::new("findmnt").args(["-n", "-o", "SOURCE"]).arg(&self.mount_point))?;
        self.device = Some(device.trim_start_matches("/dev/").to_owned());
        Ok(())
    }

    /// Keeps the present content of the device. The programs on it must be stopped.
    pub fn lose_power(&self) {
        let stat = format!("/sys/block/{}/stat", self.device.as_ref().unwrap());
        // Completed writes, and requests in flight.
        let writes =
            || [4, 8].map(|at| fs::read_to_string(&stat).unwrap().split_whitespace().nth(at).unwrap().to_owned());
        loop {
            let before = writes();
            run(Command::new("cp").arg("--sparse=always").arg(self.image()).arg(self.dir.path().join("copy"))).unwrap();
            if before[1] == "0" && writes() == before {
                return;
            }
        }
    }

    /// Mounts what [`LoopDevice::lose_power`] has kept. The programs on it must have exited.
    pub fn reboot(&mut self) {
        run(Command::new("umount").arg(&self.mount_point)).unwrap();
        self.device = None;
        fs::rename(self.dir.path().join("copy"), self.image()).unwrap();
        self.attach().unwrap();
        let abort = self.mount_point.join("abort");
        fs::write(&abort, fs::read_to_string(&abort).unwrap().replace("\nboot ", "\nboot another-")).unwrap();
    }
}

impl Drop for LoopDevice {
    fn drop(&mut self) {
        if self.device.is_some() {
            let _ = run(Command::new("umount").arg("--lazy").arg(&self.mount_point));
        }
    }
}
