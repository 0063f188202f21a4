#!/bin/sh
# Wraps curl and wget on the PATH. `exec` and health checks run as root, but in a container the server cannot inspect
# root's processes, and so would not see root's curl as local. Such calls run as the server's user, unless they may need
# root's rights for a file.
name=${0##*/}
program=/usr/bin/$name

has() { printf ' %s \n' "$words" | grep -Eq -e "$1"; }

asks_the_server() {
    has ' (http://)?(localhost|127\.0\.0\.1|\[::1\]):[0-9]+/(commands|metrics)'
}

is_for_the_server() {
    case $name in
    curl) asks_the_server && { has 'o ?/dev/null' || ! has '@| -[a-zA-Z]*[oOKTD]| --(output|remote-name|config|upload)'; } ;;
    wget) asks_the_server && has 'O ?(-|/dev/null) |--spider' ;;
    esac
}

words=$*
if [ "$(id -u)" = 0 ] && is_for_the_server && pgrep -x -u 1000 zkServer.sh > /dev/null; then
    HOME=/ exec setpriv --reuid 1000 --regid 1000 --clear-groups "$program" "$@"
fi
exec "$program" "$@"
