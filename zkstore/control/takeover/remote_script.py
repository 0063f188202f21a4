"""The control script that suspends, resumes and kills ZooKeeper on an old machine.

The script first says `here`, or `absent` if it finds no server. It then reads one command per line from standard input,
and replies with one word:

    check        test that this user may signal and fence the server; change nothing       able, or the reason
    fence        keep the service manager from starting the server again                   fenced, or unfenced
    look PORT    test that the server follows the leader with this quorum port (hex)       follows, or astray
    leads PORT   test that the server listens at this quorum port, as only a leader does   listens, or deaf
    show NAME    send its options, config, myid or jaas (see `old_settings.OldFiles`)      the text in hex
    stop         suspend it for the hold time, if it still follows that leader             stopped, or astray
       kill      kill it; accepted only while it is suspended                              killed
       go        resume it; this also happens when the hold time is over                   running
    pause        suspend it for the hold time                                              paused
    end          kill it in any state; used for the leader, after the others               killed
    revive       if it has died, have its service manager start it when the script exits   noted

The hold time (`hold_ms`) limits how long a server stays suspended. `stop` does not suspend a server that has left its
leader, because that server may be in an election. If it were elected but missed the end of the election, it would keep
the others waiting for initLimit.

The takeover command may die. At the end of the input, a suspended server resumes when the hold time is over and no
sooner, because the new servers rely on that. So if `stop` cannot read the next command, it sleeps for the rest of that
time. If the shell itself dies, a child process resumes the server instead. That child exits when the suspension ends,
so that it cannot disturb a later takeover. On exit the script removes the fence, unless it has killed the server.

A server that dies while fenced is not restarted automatically, although the others may need it. Without it, Apache's
next leader may have only one follower. If that follower then fails to join, the leader waits for initLimit.
`revive` therefore has the dead server started again. It is sent only when no new server can take over any more.

The script needs only POSIX sh, as in Debian, Alpine and busybox, plus `timeout`, `awk`, `od` and /proc.
"""

import shlex
from typing import Final, NamedTuple


class ProcessLocator(NamedTuple):
    """Identifies ZooKeeper's process on the old machines. With no field set, it is the only ZooKeeper there.

    Attributes:
        pid_file: a file with its process id.
        service: a systemd unit.
        container: a Docker or Podman container.
    """

    pid_file: str | None = None
    service: str | None = None
    container: str | None = None

    @property
    def is_managed(self) -> bool:
        """Whether ZooKeeper runs under a manager whose automatic restart can be disabled."""
        return self.service is not None or self.container is not None

    def at(self, host: str, server_id: int) -> ProcessLocator:
        """Return a copy with `{host}` and `{id}` filled in for one server."""
        return ProcessLocator(*(None if each is None else fill_template(each, host, server_id) for each in self))


def fill_template(text: str, host: str, server_id: int) -> str:
    """Replace `{host}` and `{id}` in a user's template."""
    return text.replace("{host}", host).replace("{id}", str(server_id))


HIDDEN: Final = "hidden"
"""Replaces a secret that would cross the network unencrypted."""

_FENCE_FILE: Final = "zkstore-takeover.conf"

# The brackets keep the pattern from matching a command line that contains this script.
_FIND_ZOOKEEPER_PIDS: Final = "pgrep -f '[o]rg.apache.zookeeper.server.quorum.QuorumPeerMain'"

# The functions behind `show`. `find_java` picks the JVM among the pids. `file_of` reads a file as that JVM sees it,
# even in a container. `arguments` prints the JVM's arguments, with Java's @files expanded. The last argument is the
# zoo.cfg. `setting KEY` prints the last value of a key in that file.
_SHOW: Final = r"""
strings_of() { tr '\0' '\n' <"/proc/$1/$2"; }
find_java() { for p in $pids; do
  strings_of "$p" cmdline | awk -v p="$p" 'NR == 1 && !/java$/ { exit } /[Q]uorumPeerMain$/ { print p; exit }'; done; }
file_of() { case $1 in '') ;; /*) cat "/proc/$java/root$1" || cat_here "$1" ;; *) cat "/proc/$java/cwd/$1" ;; esac; }
cat_here() { [ "/proc/$java/root" -ef / ] && cat "$1"; }
words() { grep -v '^ *#' | xargs printf '%s\n'; }
variable() { strings_of "$java" environ | sed -n "s/^$1=//p" | words; }
arguments() { strings_of "$java" cmdline | while read -r each; do
  case $each in @*) file_of "${each#@}" | words ;; *) printf '%s\n' "$each" ;; esac; done; }
options() { { variable JAVA_TOOL_OPTIONS; variable JDK_JAVA_OPTIONS; arguments; variable _JAVA_OPTIONS; } | grep ^-D; }
config() { file_of "$(arguments | tail -n 1)"; }
setting() { config | sed -n "s/[[:space:]]*\$//; s/^[[:space:]]*$1[[:space:]=:]\{1,\}//p" | tail -n 1; }
show() {
  [ -z "$java" ] || case $1 in
  options) options | hide ;;
  config) { config; echo; file_of "$(setting dynamicConfigFile)"; } | hide ;;
  myid) file_of "$(setting dataDir)/myid" ;;
  jaas) $shows_secrets && file_of "$(options | sed -n 's/^-Djava.security.auth.login.config==*//p' | tail -n 1)" ;;
  esac
}"""

_UNMANAGED: Final = (
    r"""unit=$(sed -n 's|.*/\([^/]*\.service\)$|\1|p' "/proc/$pids/cgroup" 2>/dev/null | tail -n 1); """
    'if is_many $pids; then echo several; elif [ -n "$unit" ] && { '
    '[ "$(systemctl show -p MainPID --value "$unit")" = "$pids" ] && '
    """systemctl show -p Restart -p UnitFileState "$unit" | grep -qE '=(always|on-.*|enabled)$'; } 2>/dev/null; """
    "then echo managed; else echo able; fi"
)
"""Tests that there is one process, which systemd will not start again after its death or a reboot."""

# The command loop, and its helpers:
#   family        prints a pid and those of all its descendants
#   state         reads a process's state from /proc: T is suspended, Z and X are dead, and "" is gone
#   stands        tests that all of the server's processes are suspended or dead
#   find_socket   PORT COLUMN STATE finds a socket of the server in /proc/net/tcp. Column 2 is the local address, 3 the
#                 remote one and 10 the inode. State 01 is established, and 0A is listening
#   follows       tests that the connection which `look` has found is still established
#   wait_for      repeats a test for about five seconds
_BODY: Final = r"""
family() { echo "$1"; for c in $(grep -ls "^PPid:.$1\$" /proc/[0-9]*/status | cut -d/ -f3); do family "$c"; done; }
state() { state=; read -r state 2>/dev/null <"/proc/$1/stat"; state=${state##*) }; state=${state%% *}; }
lives() { for p in "$@"; do state "$p"; case $state in ''|Z|X) ;; *) return 0 ;; esac; done; return 1; }
stands() { for p in $pids; do state "$p"; case $state in T|''|Z|X) ;; *) return 1 ;; esac; done; }
is_many() { [ $# -gt 1 ]; }
look() { find_socket "$1" 3 01; }
leads() { find_socket "$1" 2 0A; }
find_socket() {
  socket=
  for p in $pids; do
    found=$({ ls -l "/proc/$p/fd" | sed -n 's/.*socket:\[\([0-9]*\)\]$/\1/p'; cat "/proc/$p/net/tcp" "/proc/$p/net/tcp6"
      } 2>/dev/null | awk -v port=":$1\$" -v column="$2" -v state="^$3" 'NF == 1 { ours[$1] = 1; next }
        $column ~ port && $4 ~ state && ($10 in ours) { print $10; exit }')
    [ -z "$found" ] || { socket=$found; table=/proc/$p/net; }
  done; [ -n "$socket" ]
}
follows() { [ -n "$socket" ] && grep -qs " 01 .* $socket " "$table/tcp" "$table/tcp6"; }
wait_for() { n=0; while ! "$1"; do n=$((n + 1)); [ $n -lt 500 ] || return 1; sleep 0.01; done; }
may_signal() { for p in $pids; do kill -0 "$p" 2>/dev/null || ! lives "$p" || return 1; done; }
ended() { ! lives $pids; }
finish() { kill -KILL $pids 2>/dev/null; wait_for ended && must_unfence= && echo killed; }
trap '' PIPE
trap '[ -z "$must_unfence" ] || { open_again; [ -z "$has_died" ] || start_again; } >/dev/null 2>&1' EXIT
must_unfence=; has_died=; pids=$(find_pids); [ -n "$pids" ] && lives $pids || { echo absent; exit 1; }
java=$(find_java 2>/dev/null)
echo here
while read -r word argument; do
  case $word in
  check) if is_many $java; then echo several; elif may_signal; then can_fence; else echo forbidden; fi ;;
  fence) must_unfence=1; fence >/dev/null && echo fenced || { echo unfenced; exit 1; } ;;
  end) finish; exit ;;
  revive) lives $pids || has_died=1; echo noted ;;
  pause)
    (sleep "$hold"; kill -CONT $pids) </dev/null >/dev/null 2>&1 &
    kill -STOP $pids; wait_for stands; echo paused ;;
  show) show "$argument" 2>/dev/null | od -An -v -tx1 | tr -d ' \n'; echo ;;
  leads) leads "$argument" && echo listens || echo deaf ;;
  look) look "$argument" && echo follows || echo astray ;;
  stop)
    follows || { echo astray; continue; }
    (sleep "$hold"; while lives $$; do sleep 0.1; done; kill -CONT $pids) </dev/null >/dev/null 2>&1 &
    guard=$!; kill -STOP $pids; wait_for stands
    if follows; then
      echo stopped; word=$(timeout "$hold" sh -c 'read -r word && echo "$word" || sleep 3600')
    else word=astray; fi
    if [ "$word" = kill ]; then finish; exit; fi
    kill -CONT $pids; [ "$word" = astray ] && echo astray || echo running
    { kill "$guard"; wait "$guard"; } 2>/dev/null ;;
  esac
done
"""


def control_script(process: ProcessLocator, hold_ms: int, *, shows_secrets: bool = False) -> str:
    """Return the control script. Set `shows_secrets` only if nobody else can read its output."""
    functions = "; ".join(f"{name}() {{ {body}; }}" for name, body in _function_bodies(process)._asdict().items())
    hide = "cat" if shows_secrets else rf"sed -E 's/([Pp]assword|[Ss]ecret|superDigest).*/\1={HIDDEN}/'"
    variables = f"hold={hold_ms / 1000:g}; shows_secrets={str(shows_secrets).lower()}"
    return f"{functions}; hide() {{ {hide}; }}; {variables}{_SHOW}{_BODY}"


class _FunctionBodies(NamedTuple):
    """The shell functions that depend on how ZooKeeper is run. The body ":" does nothing.

    Attributes:
        find_pids: lists the server's processes.
        fence: disables the server's automatic restart.
        open_again: enables the automatic restart again.
        start_again: makes up for a restart that the fence has suppressed.
        can_fence: tests whether fencing is possible.
    """

    find_pids: str
    fence: str = ":"
    open_again: str = ":"
    start_again: str = ":"
    can_fence: str = _UNMANAGED


def _function_bodies(process: ProcessLocator) -> _FunctionBodies:
    if process.service is not None:
        unit = _unit(process.service)
        folder = f"/etc/systemd/system/{unit}.d"
        text = r"'[Unit]\nConditionPathExists=/nonexistent/zkstore-has-taken-over\n[Service]\nRestart=no\n'"
        return _FunctionBodies(
            # A unit that systemd generates from an init script, as in Debian 12 and 13, has no main process.
            find_pids=(
                f"systemctl show -p MainPID --value {unit} | grep -v '^0$' || {{ "
                f'group=$(systemctl show -p ControlGroup --value {unit}); [ -z "$group" ] || '
                f"for p in $({_FIND_ZOOKEEPER_PIDS}); do "
                'cut -d: -f3- "/proc/$p/cgroup" | grep -qxF "$group" && echo "$p"; done; }'
            ),
            fence=(
                f"restart=$(systemctl show -p Restart --value {unit}); "
                f"mkdir -p {folder} && printf {text} >{folder}/{_FENCE_FILE} && "
                f"sync {folder}/{_FENCE_FILE} {folder} && systemctl daemon-reload"
            ),
            open_again=f"rm -f {folder}/{_FENCE_FILE} && systemctl daemon-reload",
            start_again=f'[ "${{restart:-no}}" = no ] || systemctl start --no-block {unit}',
            can_fence="[ -w /etc/systemd/system ] && echo able || echo forbidden",
        )
    if process.container is not None:
        name = shlex.quote(process.container)
        policy = f"docker inspect -f '{{{{.HostConfig.RestartPolicy.Name}}}}' {name}"
        return _FunctionBodies(
            # `top` is not portable: Podman's has other options than Docker's, and prints the container's own pids.
            find_pids=(
                f'first=$(docker inspect -f \'{{{{.State.Pid}}}}\' {name}) && [ "$first" -gt 0 ] && family "$first"'
            ),
            fence=f'policy=$({policy}) && {{ [ "${{policy:-no}}" = no ] || docker update --restart=no {name}; }}',
            open_again=f'[ "${{policy:-no}}" = no ] || docker update --restart="$policy" {name}',
            start_again=f'[ "${{policy:-no}}" = no ] || docker start {name}',
            can_fence=(
                f"case $({policy}) in ''|no) ;; *) docker update --help | grep -q -e --restart ;; esac"
                " && echo able || echo restarts"
            ),
        )
    if process.pid_file is not None:
        return _FunctionBodies(find_pids=f"cat {shlex.quote(process.pid_file)}")
    return _FunctionBodies(find_pids=_FIND_ZOOKEEPER_PIDS)


def disable_instructions(process: ProcessLocator) -> str:
    """Return instructions for disabling an old server permanently."""
    if process.service is not None:
        return f"systemctl disable {_unit(process.service)}"
    if process.container is not None:
        return f"docker rm {shlex.quote(process.container)}"
    return "remove ZooKeeper from the script that starts it, and move its data directory aside"


def restart_instructions(process: ProcessLocator) -> str:
    """Return instructions for starting an old server again."""
    if process.service is not None:
        unit = _unit(process.service)
        unfence = f"rm -f /etc/systemd/system/{unit}.d/{_FENCE_FILE}; systemctl daemon-reload"
        return f"{unfence}; systemctl enable {unit}; systemctl restart {unit}"
    return "create its container again" if process.container is not None else "start ZooKeeper as usual"


def _unit(service: str) -> str:
    return shlex.quote(f"{service.removesuffix('.service')}.service")
