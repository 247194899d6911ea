#!/bin/sh
# Usage: smoke-test.sh ARCHIVE
# Loads the archive of the image into Docker, starts the servers, and passes a message through them from other containers.
# It pulls nothing and publishes no port. Only the loaded image remains afterwards.
set -eu
if [ $# != 1 ] || [ ! -f "$1" ]; then
    echo 'usage: smoke-test.sh ARCHIVE, where ARCHIVE is one file ferromq-VERSION-image-ARCH.tar' >&2
    exit 2
fi
name=ferromq-smoke-test-$$
message="a message from $name"

fail() {
    echo "error: $1. The servers printed:" >&2
    docker logs "$name" >&2
    exit 1
}

is_running() {
    [ "$(docker inspect --format '{{.State.Running}}' "$name")" = true ]
}

mqadmin() {
    docker run --rm --interactive --pull never --network "$name" --env "NAMESRV_ADDR=$name:9876" "$image" mqadmin "$@"
}

loaded=$(docker load --quiet --input "$1")
image=${loaded##* }
docker network create --internal "$name" >/dev/null
trap 'docker rm --force --volumes "$name" >/dev/null; docker network rm "$name" >/dev/null' EXIT
trap 'exit 1' INT TERM
docker run --detach --pull never --network "$name" --name "$name" --env FERROMQ_LOG_FILE= "$image" >/dev/null

seconds=0
until docker logs "$name" 2>&1 | grep -q '] boot success'; do
    is_running || fail "$image has stopped during its startup"
    [ $seconds -lt 300 ] || fail "$image has not started within $seconds s"
    sleep 1
    seconds=$((seconds + 1))
done

echo "$message" | mqadmin produce --topic smoke-test --request-timeout 60s || fail 'the send has failed'
received=$(mqadmin tail --topic smoke-test --raw --request-timeout 60s </dev/null) || fail 'the read has failed'
[ "$received" = "$message" ] || fail "the topic has '$received' instead of '$message'"

docker stop -t 300 "$name" >/dev/null
[ "$(docker wait "$name")" = 0 ] || fail "$image has not stopped gracefully"
echo "$image has passed a message"
