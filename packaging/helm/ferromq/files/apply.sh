#!/bin/sh
# Usage: apply.sh FILE CLUSTER REPLICAS BROKER_NAME...
# Applies a metadata file once all brokers are ready and registered: `mqadmin apply` changes only the masters that a
# name server lists. The pods' names begin with $POD_PREFIX, and are in $POD_DOMAIN.
set -eu
file=$1
cluster=$2
replicas=$3
shift 3

is_ready() {
    printf 'GET /ready HTTP/1.0\r\n\r\n' | nc -w 5 "$1.$POD_DOMAIN" 5557 2>/dev/null | grep -q '^HTTP/1.. 200 '
}

# Succeeds if the output of clusterList in `$1` has all brokers of the name `$2`, and a master among them.
lists() {
    printf '%s\n' "$1" | awk -v name="$2" -v replicas="$replicas" '
        $2 == name { brokers++; if ($3 == "0") masters++ }
        END { exit !(brokers >= replicas && masters) }'
}

# Prints the first condition that does not hold yet.
unmet_condition() {
    for name in "$@"; do
        for ordinal in $(seq 0 $((replicas - 1))); do
            pod=$POD_PREFIX-$name-$ordinal
            if ! is_ready "$pod"; then
                echo "$pod is ready"
                return
            fi
        done
    done
    for namesrv in $(echo "$NAMESRV_ADDR" | tr ';' ' '); do
        # It also fails if a broker rejects the credentials, which is for `apply` to report.
        listed=$(sh mqadmin clusterList -n "$namesrv" -c "$cluster" 2>/dev/null) || true
        for name in "$@"; do
            if ! lists "$listed" "$name"; then
                echo "$name is registered with $namesrv"
                return
            fi
        done
    done
}

reported=
while condition=$(unmet_condition "$@") && [ -n "$condition" ]; do
    [ "$condition" = "$reported" ] || echo "waiting until $condition"
    reported=$condition
    sleep 2
done
exec sh mqadmin apply -n "$NAMESRV_ADDR" -c "$cluster" -f "$file"
