#!/bin/sh
# The startup probe of a server. `$1` is how its set is probed (http or tcp), and `$2` the port.
#
# As soon as a new pod is ready, an update stops the one with the next lower ordinal, whatever the state of those below
# that. So this probe succeeds only at a moment when this server and all of those are ready.
set -eu
protocol=$1
port=$2

accepts_connections() {
    nc -z -w 3 "$1" "$port" 2>/dev/null
}

get() {
    printf 'GET %s HTTP/1.0\r\n\r\n' "$2" | nc -w 5 "$1" "$port" 2>/dev/null | grep -q '^HTTP/1.. 200 '
}

require_ready() {
    case $protocol in
        http) get "$1" /ready ;;
        tcp) accepts_connections "$1" ;;
    esac || {
        echo "waiting until $2 is ready"
        exit 1
    }
}

ordinal=${POD_NAME##*-}
[ "$ordinal" -ge 2 ] || exit 0
# The liveness probe, which restarts a failed server, begins only after this one has succeeded.
if [ "$protocol" = http ] && accepts_connections localhost && ! get localhost /health; then
    exit 0
fi
require_ready localhost "$POD_NAME"
for lower in $(seq 0 $((ordinal - 2))); do
    peer=${POD_NAME%-*}-$lower
    require_ready "$peer.${POD_HOST#*.}" "$peer"
done
