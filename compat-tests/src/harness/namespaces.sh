#!/bin/sh
# Usage: namespaces.sh ADDRESS COMMAND...
# Sets up new network and mount namespaces, and runs the command. This shell stays PID 1, and reaps orphans.
set -e
address=$1
shift

ip link set lo up
ip link add eth0 type veth peer name peer0
ip address add "$address/24" dev eth0
ip link set eth0 up
ip link set peer0 up

hosts=$(mktemp)
printf '127.0.0.1 localhost\n%s %s\n' "$address" "$(uname -n)" >"$hosts"
chmod 644 "$hosts"
mount --bind "$hosts" /etc/hosts
rm "$hosts"

"$@" || exit
