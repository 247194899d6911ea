#!/bin/sh
# Starts the server `$1` (broker, namesrv or controller) of a pod. Its configuration file is a writable copy of the
# pod template's, with the keys that differ between pods and the credentials.
set -eu
server=$1
conf=/run/ferromq/$server.conf

# Prints the Secret's key `$1`, whose value is `$2`, as the content of a JSON string in a properties file.
escaped() {
    case $2 in
        '' | *[[:cntrl:]]*)
            echo "error: $1 in the Secret is empty or has a control character, such as a final line break" >&2
            return 1
            ;;
    esac
    printf '%s\n' "$2" | sed -e 's/[\\"]/\\&/g' -e 's/\\/\\\\/g'
}

credentials() {
    admin=$(escaped admin-username "$ROCKETMQ_ACCESS_KEY")
    admin_password=$(escaped admin-password "$ROCKETMQ_SECRET_KEY")
    broker=$(escaped broker-username "$BROKER_ACCESS_KEY")
    broker_password=$(escaped broker-password "$BROKER_SECRET_KEY")
    if [ "$admin" = "$broker" ]; then
        echo "error: admin-username and broker-username in the Secret must differ" >&2
        return 1
    fi
    printf 'initAuthenticationUser={"username":"%s","password":"%s"}\n' "$admin" "$admin_password"
    printf 'innerClientAuthenticationCredentials={"accessKey":"%s","secretKey":"%s"}\n' "$broker" "$broker_password"
}

bucket_keys() {
    for key in "$TIER_ACCESS_KEY" "$TIER_SECRET_KEY"; do
        case $key in
            '' | *[![:graph:]]*)
                echo "error: a key of the bucket in the Secret is empty, or has a blank or a line break" >&2
                return 1
                ;;
        esac
    done
    printf 'objectStoreAccessKey=%s\nobjectStoreSecretKey=%s\n' "$TIER_ACCESS_KEY" "$TIER_SECRET_KEY" |
        sed 's/[\\#"'"'"'$~]/\\&/g'
}

(
    umask 077
    {
        cat "/etc/ferromq/$server.conf"
        case $server in
            broker) printf 'brokerIP1=%s\nbrokerIP2=%s\n' "$POD_HOST" "$POD_HOST" ;;
            controller) echo "controllerDLegerSelfId=n${POD_NAME##*-}" ;;
        esac
        if [ -n "${EXTERNAL_FIRST_PORT+set}" ]; then
            echo "advertisedListeners=external://$EXTERNAL_HOST:$((EXTERNAL_FIRST_PORT + 1 + ${POD_NAME##*-}))"
        fi
        if [ -n "${BROKER_ACCESS_KEY+set}" ]; then
            credentials
        fi
        if [ -n "${TIER_ACCESS_KEY+set}" ]; then
            bucket_keys
        fi
    } >"$conf"
)
exec sh "mq$server" -c "$conf"
