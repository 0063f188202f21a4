#!/bin/sh
# Host directories that are mounted as volumes often belong to root. Give them to the server's user, and drop root.
if [ "$1" = zkServer.sh ] && [ "$(id -u)" = 0 ]; then
    ! mountpoint -q /bitnami || mkdir -p /bitnami/zookeeper
    for volume in "${ZOO_DATA_DIR:-/data}" "${ZOO_DATA_LOG_DIR:-/datalog}" /datalog /bitnami/zookeeper /var/lib/zookeeper; do
        # ZooKeeper's files keep their owner if everybody may read them, so that the old image can start on them again.
        [ ! -d "$volume" ] || find "$volume" -path '*/version-2*' -perm -o=r -o -exec chown -h 1000:1000 {} +
    done
    exec setpriv --reuid 1000 --regid 1000 --clear-groups "$@"
fi
exec "$@"
