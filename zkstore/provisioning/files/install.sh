#!/bin/sh
# Puts this folder in place and starts the server. Run it as root, and again whenever the folder has changed.
# New settings restart the server; a new certificate does not. A file that was edited in place is never overwritten.
set -eu
umask 077
PATH=$PATH:/usr/sbin:/sbin
cd "$(dirname "$0")"
program=@BIN@/zkstore
conf=/etc/zkstore
data=/var/lib/zkstore
originals=$conf/.installed
files='zoo.cfg secret ca.pem server.pem zkstore-backup zkstore.service zkstore-backup.service zkstore-backup.timer'

fail() {
    echo "install.sh on $(uname -n): $*" >&2
    exit 1
}

refuse() { fail "$*. No file was installed"; }

place_of() {
    case $1 in
    *.service | *.timer) echo "/etc/systemd/system/$1" ;;
    *) echo "$conf/$1" ;;
    esac
}

is_new() { [ ! -e "$(place_of "$1")" ] || ! cmp -s "$1" "$originals/$1"; }

is_serving() { systemctl is-active -q zkstore && systemctl show -p StatusText zkstore | grep -q =serving; }

check() {
    [ "$(id -u)" = 0 ] || refuse "run this as root, with sudo"
    [ -d /run/systemd/system ] || refuse "systemd does not run on this machine"
    [ -x $program ] || refuse "$program is missing; install zkstore there, as \`zkstore manual service\` shows"
    for file in $files myid; do
        [ -s "$file" ] || refuse "$PWD/$file is missing or empty; copy the whole folder"
    done
    [ ! -e $conf/ca.pem ] || grep -qF -e "$(sed -n '2s/\r*$//p' $conf/ca.pem)" ca.pem ||
        refuse "$conf belongs to another ensemble, whose ca.pem differs; use that ensemble's folder"
    if [ -e $data/myid ]; then
        [ "$(cat $data/myid)" = "$(cat myid)" ] ||
            refuse "$data holds server $(cat $data/myid), but this is the folder of server $(cat myid); copy this host's own"
    elif [ -e $data/format ]; then
        refuse "$data holds another server's data; stop that server, and move its data away"
    fi
    if [ -e $data/format ]; then
        foreign=$(find $data/ \( -name lost+found -o -name 'former-*' \) -prune -o -printf '%p belongs to %u\n' |
            grep -v ' zkstore$' | head -n 1)
        [ -z "$foreign" ] || refuse "$foreign, but the server runs as zkstore; if this is its data, give all of it to that user"
    fi
    for file in $files; do
        place=$(place_of "$file")
        if [ -e "$place" ] && is_new "$file" && ! cmp -s "$place" "$originals/$file" && ! cmp -s "$place" "$file"; then
            refuse "$place was written or edited by hand; take what you need into this folder's $file, and move it away"
        fi
    done
}

# Fewer than three servers cannot restart without a pause.
check_majority() {
    is_new zoo.cfg || is_new secret || is_new zkstore.service || return 0
    [ "$(grep -c '^server\.' $conf/zoo.cfg)" -ge 3 ] && [ "$(grep -c '^server\.' zoo.cfg)" -ge 3 ] || return 0
    env -i $program status --ok-to-stop "$(cat myid)" --wait 1m ||
        refuse "a restart of this server could stop the ensemble; run this again when the others are in sync"
}

copy_files() {
    install -d -m 750 -g zkstore $conf
    install -d -m 700 $originals
    install -d -m 700 -o zkstore -g zkstore $data
    [ -e $data/myid ] || install -m 600 -o zkstore -g zkstore myid $data/myid
    for file in $files; do
        is_new "$file" || continue
        place=$(place_of "$file")
        case $file in
        *.service | *.timer) install -m 644 "$file" "$place.new" ;;
        *) install -m 640 -g zkstore "$file" "$place.new" ;;
        esac
        sync "$place.new"
        mv "$place.new" "$place"
        cp "$file" "$originals/$file"
        case $file in
        zoo.cfg | secret | zkstore.service) action=restart ;;
        *.pem) action=${action:-reload} ;;
        esac
    done
    [ -e /usr/local/bin/zkstore ] || ln -sf $program /usr/local/bin/zkstore
}

check
id zkstore > /dev/null 2>&1 || useradd --system --user-group --home-dir $data --shell /usr/sbin/nologin zkstore
(cd / && runuser -u zkstore -- $program --version > /dev/null) ||
    refuse "the user zkstore cannot run $program; make it and its Python readable for all"
action= was_serving=
if is_serving; then
    was_serving=yes
    check_majority
fi
copy_files
systemctl is-active -q zkstore || action=start
systemctl daemon-reload
systemctl enable -q zkstore.service zkstore-backup.timer
if [ -n "$action" ] && ! systemctl "$action" zkstore; then
    journalctl -u zkstore -n 10 --no-pager >&2 || true
    fail "the server does not $action; correct this before you go on to the next host"
fi
systemctl start zkstore-backup.timer

# The next host may restart only once this one is back, or the ensemble could lose its majority.
deadline=$(($(date +%s) + 300))
until [ -z "$was_serving" ] || is_serving; do
    [ "$(date +%s)" -lt $deadline ] ||
        fail "the server does not serve yet; see \`journalctl -u zkstore\` before you go on to the next host"
    sleep 0.2
done
outcome=${action:+${action}ed}
echo "server $(cat myid): ${outcome:-unchanged}"
