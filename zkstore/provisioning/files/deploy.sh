#!/bin/sh
# Installs each server's folder on its host, one host at a time, by ssh and sudo. `zkstore init` replaces this script.
#
#   deploy.sh [--force] [HOST...]
#
# It goes on past a host that it cannot reach, and stops at one that fails. Either way it exits with 1, and you can run it
# again. --force goes to install.sh. Set users, keys and ports in ~/.ssh/config.
set -u
cd "$(dirname "$0")" || exit 1
all='@HOSTS@'
late='@LATE@'
patience='-o ConnectTimeout=10 -o ServerAliveInterval=10'
copy=.zkstore-deploy

fail() {
    echo "deploy.sh: $*" >&2
    exit 1
}

# The copy has the server's key and the ensemble's secret.
remove_copy() {
    ssh -n $patience "$host" "rm -rf $copy" || left="$left $host"
}

# Returns install.sh's exit code, or 255 if the host cannot be reached.
install_on() {
    case $host in
    *:*) target="[$host]" ;;
    *) target=$host ;;
    esac
    ssh -n $patience "$host" "rm -rf $copy" || return
    # While an old server is missing, new ones must not become a majority: up to 0.6.0, they begin with an empty tree.
    case "${missed:+ $late }" in
    *" $host "*) ssh -n $patience "$host" test -e /etc/zkstore || return 255 ;;
    esac
    if ! scp -qrp $patience "./server-$host" "$target:$copy"; then
        remove_copy
        return 1
    fi
    ssh $terminal $patience "$host" "sh -c 'trap \"rm -rf $copy\" EXIT; trap \"exit 1\" HUP INT TERM; sudo sh $copy/install.sh $*'"
    code=$?
    [ $code = 255 ] || return $code
    remove_copy
    return 1 # Its server may be restarting.
}

round() {
    for host in $hosts; do
        install_on "$1" $force
        case $? in
        0) reached="$reached $host" ;;
        3) reached="$reached $host" unfinished="$unfinished $host" ;;
        255) missed="$missed $host" ;;
        *) fail "stopped at $host; correct that, and run this again${left:+. Delete ~/$copy on$left}" ;;
        esac
    done
}

count() { echo $#; }

force= hosts= reached= missed= unfinished= left= host= terminal=
[ ! -t 0 ] || terminal=-t # sudo may ask for a password.
for word; do
    case "$word, $all " in
    --force,*) force=--force ;;
    "$word,"*" $word "*) hosts="$hosts $word" ;;
    *) fail "$word is none of the hosts $all; the only option is --force" ;;
    esac
done
hosts=${hosts:-$all}
trap '[ -z "$host" ] || remove_copy; fail "interrupted; run this again${left:+. Delete ~/$copy on$left}"' HUP INT TERM

round --first
if [ -n "$unfinished" ]; then
    [ "$(count $hosts)" = "$(count $all)" ] && [ $((2 * $(count $reached))) -gt "$(count $all)" ] ||
        fail "the former keys are still valid, because only$reached got the new ones; run this again for all hosts"
    hosts=$unfinished
    round --second
fi
[ -z "$missed" ] || fail "skipped:$missed. Run this again when all can be reached, or use \`zkstore init --replace OLD NEW\`"
