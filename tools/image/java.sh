#!/bin/sh
# java -D... org.apache.zookeeper.server.quorum.QuorumPeerMain zoo.cfg: charts written for the official image start its
# server this way, bypassing zkServer.sh. This image has no Java, so this script starts zkstore instead.
flags=$JVMFLAGS
while [ $# -gt 0 ]; do
    case $1 in
    org.apache.zookeeper.server.quorum.QuorumPeerMain | org.apache.zookeeper.server.ZooKeeperServerMain)
        shift
        JVMFLAGS=$flags exec zkServer.sh start-foreground "$@" ;;
    org.apache.zookeeper.ZooKeeperMain)
        shift
        CLIENT_JVMFLAGS=$flags exec zkCli.sh "$@" ;;
    -cp | -classpath | --class-path) shift ;;
    *) flags="$flags $1" ;;
    esac
    shift
done
echo "java: this image has no Java; this command can only start ZooKeeper's server or shell" >&2
exit 127
