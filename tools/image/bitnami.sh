#!/bin/sh
# The commands that charts for Bitnami's image call: run.sh serves, and healthcheck.sh tells whether the server is alive.
# A server that waits for a quorum counts as alive, so that Kubernetes does not kill it.
[ "${0##*/}" = healthcheck.sh ] || exec docker-entrypoint.sh zkServer.sh start-foreground
patience=${ZOO_HC_TIMEOUT:-5}
wget -q -O /dev/null -T "$patience" "http://localhost:${ZOO_ADMIN_SERVER_PORT_NUMBER:-8080}/livez" ||
    echo srvr | timeout "$patience" nc localhost "${ZOO_PORT_NUMBER:-2181}" | grep -q .
