#!/bin/sh
# The startup probe of a server. `$1` is how its set is probed (http or tcp), and `$2` the port.
#
# As soon as a new pod is ready, an update stops the one with the next lower ordinal, whatever the state of those below
# that. So this probe waits for a moment when this server and all of those are ready.
set -eu
protocol=$1
port=$2

accepts_connections() {
    nc -z -w 3 "$1" "$port" 2>/dev/null
}

get() {
    printf 'GET %s HTTP/1.0\r\n\r\n' "$2" | nc -w 5 "$1" "$port" 2>/dev/null | grep -q '^HTTP/1.. 200 '
}

is_ready() {
    case $protocol in
        http) get "$1" '/ready?for=service' ;;
        tcp) accepts_connections "$1" ;;
    esac
}

fail_because_of() {
    echo "waiting until $1 is ready"
    exit 1
}

# Succeeds if the pod that an update would stop next has failed the last five checks. An election takes less time.
has_next_pod_failed() {
    failures=/run/ferromq/next-pod-failures
    if is_ready "$set_name-$((ordinal - 1)).$domain"; then
        : >"$failures"
    else
        echo >>"$failures"
    fi
    [ "$(wc -l <"$failures")" -ge 5 ]
}

set_name=${POD_NAME%-*}
ordinal=${POD_NAME##*-}
domain=${POD_HOST#*.}
[ "$ordinal" -ge 2 ] || exit 0
# The liveness probe, which restarts a failed server, begins only after this one has succeeded.
if [ "$protocol" = http ] && accepts_connections localhost && ! get localhost /health; then
    exit 0
fi
is_ready localhost || fail_because_of "$POD_NAME"
# Waiting does not protect a pod that has failed, and this server may be the only one that its Services have left.
if has_next_pod_failed; then
    exit 0
fi
for lower in $(seq 0 $((ordinal - 2))); do
    is_ready "$set_name-$lower.$domain" || fail_because_of "$set_name-$lower"
done
