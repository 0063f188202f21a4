#!/bin/sh
# The commands that compose files and charts for Confluent's image call. names.txt links each name to this script.
name=${0##*/}
name=${name%.sh}
export CLIENT_JVMFLAGS="$KAFKA_OPTS $CLIENT_JVMFLAGS"

usage() {
    echo "usage: $name $1" >&2
    exit 2
}

case $name in
run | launch)
    exec docker-entrypoint.sh zkServer.sh start-foreground ;;
zookeeper-server-start)
    [ $# = 1 ] || usage "FILE (in a container the server runs in the foreground)"
    # Confluent's image writes this file from the variables. zkstore reads the variables themselves.
    [ -e "$1" ] || [ "$1" != /etc/kafka/zookeeper.properties ] || exec docker-entrypoint.sh zkServer.sh start-foreground
    # zkstore itself reads Kafka's variables only beside a file whose name ends in .properties.
    [ "${1##*.}" = properties ] || export JVMFLAGS="$JVMFLAGS $KAFKA_HEAP_OPTS $KAFKA_JVM_PERFORMANCE_OPTS $KAFKA_JMX_OPTS $KAFKA_LOG4J_OPTS $KAFKA_OPTS $EXTRA_ARGS"
    # Their image has this directory even without a volume, and the server's user could not create it.
    ! grep -qs '^ *dataDir *= */var/lib/zookeeper' "$1" || mkdir -p /var/lib/zookeeper
    exec docker-entrypoint.sh zkServer.sh start-foreground "$(realpath -ms "$1")" ;;
zookeeper-shell)
    [ $# -gt 0 ] || usage "HOST:PORT[/chroot] [-zk-tls-config-file FILE] [COMMAND ARGUMENTS...]"
    servers=$1
    shift
    [ "$1" = -zk-tls-config-file ] || exec zkCli.sh -server "$servers" "$@"
    shift
    exec zkCli.sh -server "$servers" -client-configuration "$@" ;;
cub)
    [ "$1" = zk-ready ] && [ $# = 3 ] || usage "zk-ready HOST:PORT SECONDS (this image has no other check)"
    # whoami needs a session, but no right on any znode.
    timeout "$3" zkCli.sh -server "$2" -waitforconnection whoami > /dev/null && exit
    echo "cub: no server of $2 gave a session within $3 s" >&2
    exit 1 ;;
dub)
    [ "$1" = wait ] && [ $# = 4 ] || usage "wait HOST PORT SECONDS (this image has no other command)"
    timeout "$4" sh -c 'until nc -z "$1" "$2" 2> /dev/null; do sleep 0.5; done' wait "$2" "$3" && exit
    echo "dub: nothing listened at $2:$3 within $4 s" >&2
    exit 1 ;;
esac
