#!/bin/sh
# Host directories that are mounted as volumes often belong to root. Give them to the server's user, and drop root.
if [ "$1" = zkServer.sh ] && [ "$(id -u)" = 0 ]; then
    [ ! -d /bitnami ] || mkdir -p /bitnami/zookeeper
    for volume in "${ZOO_DATA_DIR:-/data}" "${ZOO_DATA_LOG_DIR:-/datalog}" /datalog /bitnami/zookeeper /var/lib/zookeeper; do
        [ ! -d "$volume" ] || chown -R 1000:1000 "$volume"
    done
    exec setpriv --reuid 1000 --regid 1000 --clear-groups "$@"
fi
exec "$@"
