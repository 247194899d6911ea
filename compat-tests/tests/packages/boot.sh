#!/bin/sh
# Usage: unshare --mount --cgroup boot.sh DIRECTORY ARTIFACTS
# Boots systemd in a container, whose root is this machine's /usr and dpkg database under overlays, and a new /etc.
# So it has none of this machine's services, and all that it writes goes to the directory.
set -e
directory=$1
root=$directory/root

for path in usr var/lib/dpkg; do
    mkdir -p "$root/$path" "$directory/upper/$path" "$directory/work/$path"
    mount -t overlay -o "lowerdir=/$path,upperdir=$directory/upper/$path,workdir=$directory/work/$path" overlay "$root/$path"
done
# Images for containers forbid package scripts to stop services.
rm -f "$root/usr/sbin/policy-rc.d"

mkdir -p "$root/etc/systemd/system" "$root/var/log"
for link in /bin /sbin /lib*; do
    cp -P "$link" "$root"
done
for name in alternatives hosts ld.so.cache login.defs os-release; do
    cp -RP "/etc/$name" "$root/etc"
done
cp /usr/share/base-passwd/passwd.master "$root/etc/passwd"
cp /usr/share/base-passwd/group.master "$root/etc/group"
# Overrides name users of this machine.
rm -f "$root/var/lib/dpkg/statoverride"
# Without an id systemd would enable all units, as on a first boot.
systemd-id128 new >"$root/etc/machine-id"
for unit in dbus.service dbus.socket getty.target systemd-logind.service timers.target; do
    ln -s /dev/null "$root/etc/systemd/system/$unit"
done

# systemd-nspawn needs a cgroup to itself. It gets a new one below this script's.
mount -t tmpfs tmpfs /run
# A host with cgroup v2 has the same file system here, and Linux refuses to mount it directly on itself.
mount -t tmpfs tmpfs /sys/fs/cgroup
mount -t cgroup2 cgroup2 /sys/fs/cgroup
cgroup=$(mktemp -d /sys/fs/cgroup/ferromq-test-XXXXXX)
trap 'find "$cgroup" -depth -type d -delete' EXIT
(
    echo 0 >"$cgroup/cgroup.procs"
    exec systemd-nspawn --quiet --boot --register=no --keep-unit --console=pipe --link-journal=no --resolv-conf=off \
        --timezone=off --directory="$root" --bind-ro="$2:/artifacts" -- --unit=multi-user.target
)
