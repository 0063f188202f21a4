#!/bin/sh
# gosu USER[:GROUP] COMMAND...: a replacement for the official image's gosu, which scripts for that image call.
user=${1%%:*}
group=${1#"$user"}
group=${group#:}
shift
exec setpriv --reuid "$user" --regid "${group:-$(id -g "$user")}" --init-groups "$@"
