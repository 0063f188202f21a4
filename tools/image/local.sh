#!/bin/sh
# Wraps curl, wget and zkstore on the PATH. `exec` and health checks run as root, but in a container root and the
# server cannot inspect each other's processes. So the server would not see root's curl as local, and `zkstore link`
# would find no server. Such calls run as the server's user, unless they may need root's rights for a file.
name=${0##*/}
program=/usr/bin/$name
[ "$name" != zkstore ] || program=/opt/zkstore/bin/zkstore

has() { printf ' %s \n' "$words" | grep -Eq -e "$1"; }

asks_the_server() {
    has ' (http://)?(localhost|127\.0\.0\.1|\[::1\]):[0-9]+/(commands|metrics)'
}

is_for_the_server() {
    case $name in
    zkstore) has '^ (link( --token)?|status( --json| --versions| --(ok-to-stop|wait)[ =][^ ]+)*|limits( --json)?) $' ;;
    curl) asks_the_server && { has 'o ?/dev/null' || ! has '@| -[a-zA-Z]*[oOKTD]| --(output|remote-name|config|upload)'; } ;;
    wget) asks_the_server && has 'O ?(-|/dev/null) |--spider' ;;
    esac
}

words=$*
if [ "$(id -u)" = 0 ] && is_for_the_server && pgrep -x -u 1000 zkServer.sh > /dev/null; then
    HOME=/ exec setpriv --reuid 1000 --regid 1000 --clear-groups "$program" "$@"
fi
exec "$program" "$@"
