#!/bin/sh
# Installs each server's folder on its host, one host at a time, by ssh and sudo. `zkstore init` replaces this script.
#
#   deploy.sh [--force] [--accept-older] [HOST...]
#
# It skips a host that it cannot reach, postpones a restart that would cost the quorum, and stops at a host that fails. After
# Ctrl-C, it finishes a restart that has begun, and stops. In all these cases it exits with 1, and you can run it again. It
# revokes no server, and does not exit with 0, before the ensemble has committed this folder's members. The
# options go to install.sh. Set users, keys and ports in ~/.ssh/config.
set -u
cd "$(dirname "$0")" || exit 1
all='@HOSTS@'
late='@LATE@'
patience='-o ConnectTimeout=10 -o ServerAliveInterval=10'
copy=.zkstore-deploy
former_login=private/former-super.auth
runs='test -L /run/systemd/units/invocation:zkstore.service' # Without D-Bus, only root could ask systemctl.
disable='systemctl disable --now zkstore zkstore-backup.timer'

fail() {
    echo "deploy.sh: $*${left:+. Delete ~/$copy on$left}" >&2
    [ ! -e $former_login ] || echo "deploy.sh: a server that has not restarted still has super's former password. To use it," \
        "add --auth-file $PWD/$former_login to a command" >&2
    exit 1
}

stop() { fail "interrupted${host:+ at $host}; run this again to continue, or undo the change first"; }

count() { echo $#; }

is_in() { case " $2 " in *" $1 "*) ;; *) return 1 ;; esac }

# Gives edits their number. `zkstore init` numbers its own changes, and computes the same checksum.
record_edits() {
    folders=$(printf 'server-%s ' $all) logs=$(printf 'server-%s/key-changes ' $all)
    for log in $logs; do [ -s $log ] || fail "$PWD/$log is missing or empty; copy that of another server"; done
    command -v sha256sum > /dev/null && sha256=sha256sum || sha256='shasum -a 256'
    sum=$(find -H $folders ! -path '*/.*' ! -name '*~' | LC_ALL=C sort | while IFS= read -r file; do
        [ ! -f "$file" ] || [ "${file#*/}" = key-changes ] || { printf '%s\n' "$file" && cat "$file"; }
    done | $sha256 | cut -c 1-16)
    [ -n "$sum" ] || fail "this machine needs sha256sum or shasum"
    for log in $logs; do tail -n 1 $log; done | grep -v " $sum " > /dev/null || return 0
    number=$(awk 'FNR > most { most = FNR } END { print most + 1 }' $logs)
    for log in $logs; do echo "$number $sum edits" >> $log || fail "your edits cannot be recorded in $PWD/$log"; done
    echo "Your edits are change $number. Update your copy of this folder."
}

# Prints the removed or replaced hosts that still run a server of this ensemble; with a host, only those that it replaces;
# with a number too, only those that have that change or a later one.
still_running() {
    for folder in server-*/; do
        old=${folder#server-} && old=${old%/}
        ! is_in "$old" "$all" && { [ $# = 0 ] || cmp -s "$folder/myid" "server-$1/myid"; } || continue
        said=$(ssh -n $patience "$old" "sh -c '$runs && echo has-zkstore \`cat /etc/zkstore-change\`'" 2> /dev/null)
        change=$(change_in "$said") && number=${change%% *}
        [ "${number:-0}" -ge "${2:-0}" ] || continue
        case $said in *has-zkstore*) ! grep -qF -e "$change" server-*/key-changes || printf ' %s' "$old" ;; esac
    done
}

change_in() { printf '%s\n' "$1" | sed -n 's/.*has-zkstore \([0-9][0-9]* [0-9A-Za-z :.+-]*\)$/\1/p'; }

# Asks all hosts for their last change before any gets its folder: a new host, or one that was down, would take an older one.
# Such hosts go first, because the others may not be able to restart without them.
survey() {
    ranks=
    for each in $all; do
        said=$(ssh -n $patience "$each" \
            "sh -c '$runs && echo runs-zkstore; test -e /etc/zkstore && echo has-zkstore \`cat /etc/zkstore-change 2> /dev/null\`'")
        [ $? != 255 ] || { down="$down $each" said=; }
        last=$(change_in "$said")
        [ -z "$last" ] || is_in --accept-older "$options" || grep -qF -e "$last" "server-$each/key-changes" ||
            fail "$each has change ${last%% *} (${last#* * }), which this folder lacks, so no host was changed. Repeat your" \
                "change in the newest copy of that ensemble's folder. If that copy is lost, see \`zkstore manual maintain-service\`"
        # A host that has yet to replace a running server is new, even if it has had a server before.
        case $said in *runs-zkstore* | '') ;; *) [ -z "$(still_running "$each" "${last%% *}")" ] || said= ;; esac
        case $said in
        *has-zkstore*) rank=${last%% *} && ranks="$ranks ${rank:-0},$(count $ranks),$each" ;;
        *) empty="$empty $each" ;;
        esac
    done
    installed=$(printf '%s\n' $ranks | LC_ALL=C sort -t, -k1,1n -k2,2n | cut -d, -f3)
    if [ -z "$installed" ] && running=$(still_running) && [ -n "$running" ]; then
        fail "the data is on$running, which this folder drops, and none of the hosts that could pass it on was" \
            "reached${down:+ (unreachable:$down)}. No host was changed. At least one old server must stay until the new ones" \
            "have joined. If this folder keeps none, go back to your copy of it, or rebuild it (\`zkstore manual recovery\`)"
    fi
    early= successors= last=
    for each in $empty; do
        is_in "$each" "$down" || [ -z "$installed" ] || [ -z "$(still_running "$each")" ] || successors="$successors $each"
    done
    [ -z "$successors" ] || late= # They are needed, because the old servers stop one by one.
    for each in $empty; do
        if is_in "$each" "$late"; then last="$last $each"; else is_in "$each" "$successors" || early="$early $each"; fi
    done
    hosts=${hosts:-$early $successors $installed $last}
}

# Two servers with one id could each complete a quorum. The leader must be one whose address the old and the new lines share.
stop_replaced() {
    set -- $installed
    lead="zkstore lead $(cat "server-$1/myid")"
    # The servers that run now count, and not this folder's. Of two, the one that stays has all writes, and needs no third.
    check="if [ \$(grep -ci \"^[[:space:]]*server[.][0-9]\" /etc/zkstore/zoo.cfg) = 2 ]; then $lead &&"
    check="$check echo writes pause until $host has joined; else $lead;"
    check="$check zkstore status --ok-to-stop $(cat "server-$host/myid") --wait 1m; fi"
    for old in $(still_running "$host"); do
        ssh $terminal $patience "$old" "sudo sh -c '$check && $disable'" ||
            fail "$old still runs, and the others could not go on without it, so $host does not replace it yet. Run this" \
                "again when the other servers are in sync, or after \`zkstore init --replace OLD NEW\` if a host is gone for good." \
                "If \`zkstore status --ok-to-stop $(cat "server-$host/myid")\` succeeds on another host, run \`sudo $disable\` on $old"
        echo "$old: stopped, because $host replaces it"
    done
}

# The copy has the server's key and the ensemble's secret.
remove_copy() {
    ssh -n $patience "$host" "rm -rf $copy" || left="$left $host"
}

# Returns install.sh's exit code, or 255 if the host cannot be reached.
install_on() {
    ! is_in "$host" "$down" || return 255
    # While an old server is missing, new ones must not become a majority, or they could begin with an empty tree.
    if [ -n "$missed$postponed$has_new_authority" ] && is_in "$host" "$late" && is_in "$host" "$empty"; then return 255; fi
    if is_in "$host" "$successors" && ! is_in "$host" "$reached"; then
        run_installer --check $options || return
        stop_replaced
    fi
    run_installer "$@"
}

run_installer() {
    case $host in
    *:*) target="[$host]" ;;
    *) target=$host ;;
    esac
    # scp 9 cannot create its target on RHEL 8, and a minimal RHEL has no tar.
    ssh -n $patience "$host" "rm -rf $copy && mkdir -m 700 $copy $copy/server-$host" || return
    if ! scp -qrp $patience "./server-$host" "$target:$copy"; then
        remove_copy
        return 1
    fi
    (
        [ -n "$terminal" ] || trap '' INT # Only with a terminal does ssh pass Ctrl-C on. Otherwise it would hang up.
        exec ssh $terminal $patience "$host" \
            "exec sh -c 'trap \"rm -rf $copy\" EXIT; trap \"exit 130\" HUP INT TERM; sudo sh $copy/server-$host/install.sh $*'"
    )
    code=$?
    [ $code = 255 ] || return $code
    remove_copy
    return 1 # Its server may be restarting.
}

round() {
    for host in $hosts; do
        install_on "$1" $options $short_wait $committed
        code=$?
        if [ $code = 7 ]; then
            running=$(still_running)
            [ -z "$running" ] || fail "$host has no leader, so it would lose the writes that only$running may have. It was not" \
                "changed. Start the servers that are down, and run this again when \`zkstore status\` shows a leader. Only if" \
                "you give up those writes, run \`sudo $disable\` on$running, and then this again"
            options="$options --removed-stopped"
            install_on "$1" $options $short_wait
            code=$?
        fi
        case $code in
        0) reached="$reached $host" overtaken=$postponed committed=--committed ;;
        6) reached="$reached $host" overtaken=$postponed ;;
        3) reached="$reached $host" unfinished="$unfinished $host" overtaken=$postponed ;;
        4) has_new_authority=yes ;;
        5) postponed="$postponed $host" short_wait=--short-wait ;;
        130) stop ;;
        255) missed="$missed $host" ;;
        *) fail "stopped at $host; correct that, and run this again" ;;
        esac
    done
}

await_members() {
    short_wait=
    for host in $reached; do
        [ -z "$committed" ] || break
        install_on --members $options $short_wait
        case $? in
        0) committed=--committed ;;
        130) stop ;;
        *) short_wait=--short-wait ;;
        esac
    done
    [ -n "$committed" ] || fail "no host has shown that this folder's members are committed${missed:+ (skipped:$missed)}." \
        "No server was revoked: stop none. Correct what the hosts have reported above, and run this again for all hosts"
}

first_round() {
    reached= missed= unfinished= postponed= overtaken= has_new_authority= short_wait=
    # If the hosts that are up have no server to spare, waiting is unlikely to help.
    [ -z "$down" ] || [ $((2 * ($(count $down) + 1))) -lt "$(count $all)" ] || short_wait=--short-wait
    round --first
}

options= hosts= down= empty= left= host= terminal= committed=
[ ! -t 0 ] || terminal=-t # sudo may ask for a password.
for word; do
    case "$word, $all " in
    --force,* | --accept-older,*) options="$options $word" ;;
    "$word,"*" $word "*) is_in "$word" "$hosts" || hosts="$hosts $word" ;;
    *) fail "$word is none of the hosts $all; the options are --force and --accept-older" ;;
    esac
done
trap '[ -z "$host" ] || remove_copy; stop' HUP INT TERM

record_edits
survey
first_round
[ -z "$has_new_authority" ] || first_round
[ -z "$overtaken" ] || first_round # The later hosts' changes may have made a postponed restart safe.
[ -z "$postponed" ] || fail "not restarted:$postponed, because the ensemble could lose its quorum${down:+ (unreachable:$down)}." \
    "These hosts have the new certificates and the list of revoked clients; all other changes wait. Run this again when the" \
    "other servers are in sync, or after \`zkstore init --replace OLD NEW\` if a host is gone for good. To accept a pause" \
    "of the service during each restart, add --force"
if [ "$(count $hosts)" = "$(count $all)" ] && [ $((2 * $(count $reached))) -gt "$(count $all)" ]; then
    await_members
    rm -f server-*/.former-secrets server-*/.former-crl.pem # A majority has the new keys.
    [ -n "$missed" ] || rm -f $former_login
    hosts=$unfinished
    round --second
elif [ -n "$unfinished" ]; then
    fail "the former keys are still valid, because only$reached got the new ones; run this again for all hosts"
fi
[ -z "$missed" ] || fail "skipped:$missed. Run this again when all can be reached, or use \`zkstore init --replace OLD NEW\`"
await_members
