#!/bin/sh
# Usage: rootfs.sh TREE OUT
#
# Writes the image's files: OUT/system for `/`, and OUT/home for `/home`, which the Dockerfile gives to uid 3000. TREE is
# the tarball's tree. Shell, tools and libraries come from this system, which must be Debian or a derivative.
set -eu
umask 022
tree=$1
system=$2/system
home=$2/home/rocketmq
installation=rocketmq-5.5.0
# Compose files name the directory of Apache's image, which has its version. Each of these is a link to ours.
versions='4.5.0 4.5.1 4.5.2 4.6.0 4.6.1 4.7.0 4.7.1 4.8.0 4.9.0 4.9.1 4.9.2 4.9.3 4.9.4 4.9.5 4.9.6 4.9.7 4.9.8
    5.0.0 5.1.0 5.1.1 5.1.2 5.1.3 5.1.4 5.2.0 5.3.0 5.3.1 5.3.2 5.3.3 5.3.4 5.4.0
    5.4.1 5.5.1 5.5.2 5.5.3 5.6.0 5.6.1 5.7.0'
packages=

# Notes the package of a file. dpkg knows it by its path from before or after the merge of /usr.
credit() {
    real=$(readlink -f "$1")
    owner=$(dpkg-query --search "$real" "${real#/usr}" 2>/dev/null | grep -v '^diversion ' | head -n 1)
    [ -n "$owner" ] || { echo "rootfs.sh: $1 is in no Debian package, so its licence is unknown" >&2; exit 1; }
    packages="$packages ${owner%%: *}"
}

# No file keeps a setuid bit.
add_file() {
    [ ! -e "$system$1" ] || return 0
    credit "$1"
    install -D -m "$(stat -L -c %a "$1" | tail -c 4)" "$1" "$system$1"
}

# Debian's libraries come first, because those of a separately installed compiler belong to no package.
add_libraries_of() {
    for library in $(LD_LIBRARY_PATH="/lib/$(uname -m)-linux-gnu" ldd "$@" | sed -n 's|^\t[^/]*\(/[^ ]*\) (0x.*|\1|p' | sort -u); do
        add_file "$library"
    done
}

# Scripts for Apache's image expect the base system of Ubuntu, with the options of its programs.
add_base_system() {
    programs=$(dpkg-query --listfiles coreutils procps | grep -E '^(/usr)?/bin/[^/]+$')
    for name in flock getopt ionice logger mountpoint prlimit renice runuser setpriv setsid su taskset; do
        programs="$programs $(PATH=/usr/bin:/usr/sbin:/bin:/sbin command -v $name || true)"
    done
    modules=$(dpkg-query --listfiles coreutils libpam-modules | grep -E '/(libstdbuf|pam_deny|pam_permit|pam_rootok)\.so$')
    # One of the programs is named `[`.
    set -f
    # shellcheck disable=SC2086
    set -- $programs $modules
    set +f
    for file; do
        add_file "$file"
    done
    add_libraries_of "$@"
    # Only root can change its user, because no account has a password.
    mkdir -p "$system/etc/pam.d"
    printf '%s\n' 'auth sufficient pam_rootok.so' 'auth required pam_deny.so' 'account required pam_permit.so' \
        'session required pam_permit.so' >"$system/etc/pam.d/other"
}

add_tools() {
    mkdir -p "$system/usr/bin" "$system/usr/lib" "$system/usr/lib64" "$system/usr/sbin"
    for directory in bin lib lib64 sbin; do
        ln -s "usr/$directory" "$system/$directory"
    done
    for program in /bin/bash /bin/busybox /bin/nc.openbsd /usr/bin/getent /usr/bin/tini; do
        add_file "$program"
        add_libraries_of "$program"
    done
    add_base_system
    # Recipes for Apache's image give bash syntax to `sh`.
    ln -s bash "$system/usr/bin/sh"
    # Health checks use `nc -z`, which the nc of Debian's BusyBox lacks.
    ln -s nc.openbsd "$system/usr/bin/nc"
    for applet in $(/bin/busybox --list); do
        [ -e "$system/usr/bin/$applet" ] || ln -s busybox "$system/usr/bin/$applet"
    done
}

add_data() {
    credit /usr/share/zoneinfo/Etc/UTC
    mkdir -p "$system/usr/share" "$system/etc/ssl/certs"
    tar -C /usr/share --exclude=posix --exclude=right --exclude=localtime -cf - zoneinfo | tar -C "$system/usr/share" -xf -
    # The system's own bundle may have local additions.
    credit /usr/share/ca-certificates/mozilla
    awk 1 /usr/share/ca-certificates/mozilla/*.crt >"$system/etc/ssl/certs/ca-certificates.crt"
}

add_accounts() {
    printf '%s\n' root:x:0:0::/root:/bin/bash rocketmq:x:3000:3000::/home/rocketmq:/bin/bash >"$system/etc/passwd"
    printf '%s\n' root:x:0: rocketmq:x:3000: >"$system/etc/group"
    printf '%s\n' 'passwd: files' 'group: files' 'hosts: files dns' >"$system/etc/nsswitch.conf"
    mkdir -m 700 "$system/root"
    mkdir -m 1777 "$system/tmp"
    # Any uid can write here. A new named volume gets the owner and mode of the directory that it covers.
    for directory in . store logs logs/rocketmqlogs namesrv DLedgerController; do
        install -d -m 1777 "$home/$directory"
    done
}

add_ferromq() {
    cp -RP "$tree" "$home/$installation"
    install -m 755 "$(dirname "$0")"/bin/* "$home/$installation/bin/"
    for script in runbroker.sh runserver.sh; do
        ln -s tools.sh "$home/$installation/bin/$script"
    done
    # The default store of the all-in-one server.
    ln -s ../../store "$home/$installation/bin/ferromq-data"
    for version in $versions; do
        ln -s "$installation" "$home/rocketmq-$version"
    done
    mkdir -p "$system/usr/local/bin"
    for program in "$tree"/ferromq/*; do
        ln -s "/home/rocketmq/$installation/bin/mqbroker" "$system/usr/local/bin/${program##*/}"
    done
    add_libraries_of "$tree/ferromq/ferromq"
}

# Vulnerability scanners read os-release and status.d, which also names the source packages.
add_licences() {
    mkdir -p "$system/var/lib/dpkg/status.d"
    install -m 644 /etc/os-release "$system/etc/"
    cp -RP /usr/share/common-licenses "$system/usr/share/"
    for package in $(echo "$packages" | tr ' ' '\n' | sort -u); do
        name=${package%:*}
        install -D -m 644 "/usr/share/doc/$name/copyright" "$system/usr/share/doc/$name/copyright"
        dpkg-query --status "$package" >"$system/var/lib/dpkg/status.d/$name"
    done
    ln -s "/home/rocketmq/$installation/licenses" "$system/usr/share/doc/ferromq"
}

mkdir "$2" "$system" "$system/home" "$2/home" "$home"
add_tools
add_data
add_accounts
add_ferromq
add_licences
