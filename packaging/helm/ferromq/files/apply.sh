#!/bin/sh
# Usage: apply.sh FILE CLUSTER REPLICAS BROKER_NAME...
# Applies a metadata file once all brokers are ready and registered: `mqadmin apply` changes only the masters that a
# name server lists. The pods' names begin with $POD_PREFIX, and are in $POD_DOMAIN.
set -eu
file=$1
cluster=$2
replicas=$3
shift 3

# Succeeds if the pod `$1` is ready. Otherwise it prints the broker's reason, or why the connection failed.
check_ready() {
    # Without -v, nc does not report a refused connection.
    response=$(printf 'GET /ready HTTP/1.0\r\n\r\n' | nc -v -w 5 "$1.$POD_DOMAIN" 5557 2>&1) || true
    printf '%s\n' "$response" | grep -q '^HTTP/1.. 200 ' && return
    printf '%s\n' "$response" | awk '
        is_body { print }
        /^\r$/ { is_body = 1 }
        /^nc: / { print; has_error = 1 }
        END { if (!is_body && !has_error) print "no response" }'
    return 1
}

# Succeeds if the output of clusterList in `$1` has all brokers of the name `$2`, and a master among them.
lists() {
    printf '%s\n' "$1" | awk -v name="$2" -v replicas="$replicas" '
        $2 == name { brokers++; if ($3 == "0") masters++ }
        END { exit !(brokers >= replicas && masters) }'
}

# Prints the first condition that does not hold yet, and the reason.
unmet_condition() {
    for name in "$@"; do
        for ordinal in $(seq 0 $((replicas - 1))); do
            pod=$POD_PREFIX-$name-$ordinal
            if ! reason=$(check_ready "$pod"); then
                printf '%s\n' "$pod is ready: $reason"
                return
            fi
        done
    done
    for namesrv in $(echo "$NAMESRV_ADDR" | tr ';' ' '); do
        # It also fails if a broker rejects the credentials, which is for `apply` to report.
        listed=$(sh mqadmin clusterList -n "$namesrv" -c "$cluster" 2>&1) || true
        for name in "$@"; do
            if ! lists "$listed" "$name"; then
                reason=$(printf '%s\n' "$listed" | grep '^mqadmin: ') || reason='it lists too few brokers, or no master'
                printf '%s\n' "$name is registered with $namesrv: $reason"
                return
            fi
        done
    done
}

reported=
while condition=$(unmet_condition "$@") && [ -n "$condition" ]; do
    [ "$condition" = "$reported" ] || printf '%s\n' "waiting until $condition"
    reported=$condition
    sleep 2
done
exec sh mqadmin apply -n "$NAMESRV_ADDR" -c "$cluster" -f "$file"
