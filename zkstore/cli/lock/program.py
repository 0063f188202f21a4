"""`zkstore lock`: runs a command while holding a lock."""

import argparse
import asyncio
import logging
import math
import os
import signal
import socket
import threading
from collections.abc import Collection
from contextlib import suppress
from typing import Final

from zkstore.cli.common import credentials, parsing, terminal, tls_flags
from zkstore.cli.common.connecting import warn_if_nothing_listens
from zkstore.cli.common.parsing import Parser
from zkstore.cli.shell.shared_options import add_server_arguments, decode_argument, identities_of
from zkstore.client import Client, Held, Lock, connect
from zkstore.client.session.deadline import MARGIN
from zkstore.common import system
from zkstore.control.supervisor import SIGNAL_STATUS_BASE, CommandOutcome, Supervisor
from zkstore.errors import LockLostError, LockTimeoutError, ZkStoreError

_BUSY: Final = 75  # EX_TEMPFAIL
_LOST: Final = 124  # 124 and 125 follow the conventions of timeout(1).
_FAILED: Final = 125

_FORWARDED_SIGNALS: Final = (
    signal.SIGHUP,
    signal.SIGINT,
    signal.SIGQUIT,
    signal.SIGTERM,
    signal.SIGUSR1,
    signal.SIGUSR2,
)

# The client counts a lock as lost some time before its session can expire. MARGIN is that time, as a fraction of the
# session timeout. The next two constants are fractions of the session timeout too.
_GRACE_FRACTION: Final = MARGIN / 2
"""The time from SIGTERM to SIGKILL. The other half of the margin remains before the lock can pass to another client."""
_REPORT_INTERVAL_FRACTION: Final = 1 / 50
"""How often the supervisor process gets a new deadline. It ends the command if the deadline passes."""

_EPILOG: Final = f"""\
COMMAND finds its fencing token in ZKSTORE_FENCE, and the path of its lock znode in ZKSTORE_LOCK_ZNODE. It gets this
command's input, output and signals.

If the lock is lost, or zkstore lock is killed or stopped for too long, COMMAND and its children get SIGTERM.
SIGKILL follows after 1/{1 / _GRACE_FRACTION:.0f} of -timeout, before the session can expire.

The exit status is COMMAND's, or {SIGNAL_STATUS_BASE} plus the signal that ended it. Otherwise:
  {_BUSY}   the lock was taken, and COMMAND did not run
  {_LOST}  the lock was lost while COMMAND ran
  {_FAILED}  no server answered, or it refused
  126  COMMAND cannot be run; 127: it is not found; 2: wrong usage

examples:
  zkstore lock /locks/migrate -- ./manage.py migrate
  zkstore lock -server zk1,zk2,zk3 --try-once -E 0 /locks/nightly -- ./report.sh     (in each machine's crontab)
  zkstore lock --holders 2 --wait 10m /locks/restart -- systemctl restart shop
"""


def main(arguments: list[str]) -> int:
    """Run the command, and return the exit status described in `--help`."""
    parser = _parser()
    end = arguments.index("--") if "--" in arguments else len(arguments)
    options = parser.parse(arguments[:end])
    command = arguments[end + 1 :]
    if options.misplaced or not command:
        parser.error("give the lock's path, then --, then the command, as in `zkstore lock /locks/job -- ./job.sh`")
    path = decode_argument(options.path)
    if parser.znode_path(path) != path:  # With JOB unset, /locks/$JOB would run beside the holder of the real lock.
        parser.error(f"{path!r} is no lock's path: it ends with a slash; is a variable unset?")
    try:
        client = connect(
            options.server,
            timeout_ms=options.timeout,
            connect_timeout_ms=min(
                math.inf if options.waits_for_server else options.timeout, options.wait_ms or math.inf
            ),
            auth=identities_of(options),
            dial=tls_flags.dialler(options),
        )
        lock = _lock_of(client, path, options, command)
    except ZkStoreError as error:
        _print_error(error)
        return 2

    logging.basicConfig(format="zkstore lock: %(message)s")
    warn_if_nothing_listens(options.server)
    # One thread waits for these signals. A signal that the caller ignores, as nohup does, stays ignored in the command.
    signals = {each for each in _FORWARDED_SIGNALS if signal.getsignal(each) != signal.SIG_IGN}
    supervisor = Supervisor(command, signal.pthread_sigmask(signal.SIG_BLOCK, signals))
    run = _LockedRun(client, lock, supervisor, options)
    try:
        status = asyncio.run(run.run(signals))
    except ZkStoreError as error:
        _print_error(credentials.explain(error))
        return _FAILED
    finally:
        supervisor.close()
    if run.saw_ctrl_c and status == SIGNAL_STATUS_BASE + signal.SIGINT:
        # A shell aborts its script or loop only if the command died from SIGINT, so die the same way.
        signal.signal(signal.SIGINT, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGINT})
        signal.raise_signal(signal.SIGINT)
    return status


def _print_error(text: object) -> None:
    terminal.print_error(f"zkstore lock: {text}")


def _lock_of(client: Client, path: str, options: argparse.Namespace, command: list[str]) -> Lock:
    name = decode_argument(options.name or f"{command[0]} on {socket.gethostname()}, pid {os.getpid()}")
    if options.holders > 1:
        return client.semaphore(path, options.holders, name=name, cleanup=options.cleanup)
    if options.shared:
        return client.read_lock(path, name=name, cleanup=options.cleanup)
    return client.lock(path, name=name, cleanup=options.cleanup)


class _LockedRun:
    """Acquires the lock and runs the command once."""

    def __init__(self, client: Client, lock: Lock, supervisor: Supervisor, options: argparse.Namespace) -> None:
        self.saw_ctrl_c = False
        self._client = client
        self._lock = lock
        self._supervisor = supervisor
        self._wait_ms: float | None = options.wait_ms
        self._busy_status: int = options.busy_status
        self._has_command_started = False
        self._interruption = 0  # the signal that ended the wait for the lock

    async def run(self, signals: Collection[int]) -> int:
        loop = asyncio.get_running_loop()
        task = asyncio.current_task()
        assert task is not None

        def listen() -> None:
            while signals:
                # If a key such as Ctrl-C caused the signal, the terminal has already sent it to the command too.
                number, is_from_key = system.wait_for_signal(signals)
                with suppress(RuntimeError):  # The event loop has closed.
                    loop.call_soon_threadsafe(on_signal, number, is_from_key)

        def on_signal(number: int, is_from_key: bool) -> None:
            self.saw_ctrl_c |= is_from_key and number == signal.SIGINT
            if self._has_command_started:
                self._supervisor.forward_signal(number, already_delivered=is_from_key)
            else:
                self._interruption = number
                task.cancel()

        threading.Thread(target=listen, name="signals", daemon=True).start()
        try:
            return await self._connect_and_run()
        except asyncio.CancelledError:
            return SIGNAL_STATUS_BASE + self._interruption

    async def _connect_and_run(self) -> int:
        began_s = system.clock_s()
        async with self._client as client:
            left_ms = self._wait_ms
            if left_ms:
                left_ms = max(0, round(left_ms - (system.clock_s() - began_s) * 1000))
            try:
                held = await self._lock.acquire(timeout_ms=left_ms)
            except LockTimeoutError as error:
                if not client.state.is_connected:
                    _print_error(error)
                    return _FAILED
                if self._busy_status:  # With -E 0 a busy lock is no error; cron would mail any output.
                    _print_error(f"{self._lock.path} is taken")
                return self._busy_status
            end = await self._run_command(held)
            # `end` is None if the supervisor has died. The supervisor terminates the command only if the lock may be
            # lost.
            is_lost = end is not None and end.was_terminated
            try:
                await self._lock.release()
            except LockLostError:
                is_lost = True

        if end is None:
            _print_error("the process that supervises the command has died, so the command was killed")
            return _FAILED
        if end.start_error:
            _print_error(end.start_error)
        elif is_lost:
            _print_error(
                f"the lock {held.path} was lost" + (", so the command was ended" if end.was_terminated else "")
            )
            return _LOST
        return end.status

    async def _run_command(self, held: Held) -> CommandOutcome | None:
        timeout_s = self._client.timeout_ms / 1000

        def deadline_s() -> float:
            return system.clock_s() + held.time_left_s  # Read the clock first, so a pause cannot extend the deadline.

        async def report() -> None:
            """Keep sending the supervisor the current deadline, and send a last one when the lock is lost."""
            while not await held.wait_lost(timeout_s * _REPORT_INTERVAL_FRACTION * 1000):
                self._supervisor.move_deadline(deadline_s())
            self._supervisor.move_deadline(deadline_s())

        self._has_command_started = True
        znode = os.fsdecode(held.znode.encode())  # The command gets it as UTF-8, whatever the locale.
        variables = {"ZKSTORE_FENCE": str(held.fence), "ZKSTORE_LOCK_ZNODE": znode}
        self._supervisor.start(variables, deadline_s(), timeout_s * _GRACE_FRACTION)
        reporting = asyncio.create_task(report())
        try:
            return await asyncio.to_thread(self._supervisor.wait)
        finally:
            reporting.cancel()


def _parser() -> Parser:
    parser = Parser(
        "lock",
        "Wait for a lock, run a command, and release the lock when the command ends.",
        epilog=_EPILOG,
        usage="[options] PATH -- COMMAND [ARGUMENTS]",
    )
    parser.add_argument("path", metavar="PATH", help="the lock's znode; Python programs and kazoo's may share it")
    parser.add_argument("misplaced", nargs="*", help=argparse.SUPPRESS)
    waiting = parser.add_mutually_exclusive_group()
    waiting.add_argument(
        "-w",
        "--wait",
        dest="wait_ms",
        type=lambda word: parsing.seconds(word) * 1000,
        metavar="DURATION",
        help="give up after this long; give a unit, or a number of seconds (default: never)",
    )
    waiting.add_argument(
        "-n",
        "--try-once",
        "--nonblock",
        dest="wait_ms",
        action="store_const",
        const=0,
        help="give up if the lock is held",
    )
    parser.add_argument(
        "-E",
        "--busy-status",
        type=_status_of,
        default=_BUSY,
        metavar="STATUS",
        help="the exit status after giving up (default: %(default)s)",
    )
    sharing = parser.add_mutually_exclusive_group()
    sharing.add_argument(
        "--holders", type=parsing.positive, default=1, metavar="N", help="let N run at a time; all must give the same N"
    )
    sharing.add_argument("--shared", action="store_true", help="a read lock: run beside others that give --shared")
    parser.add_argument("--name", help="what others see of this holder (default: the command, the host and the pid)")
    parser.add_flag("--cleanup", text="let the server delete a new PATH once nobody uses it")
    add_server_arguments(parser)
    parser.add_argument(
        "-waitforconnection",
        dest="waits_for_server",
        action="store_true",
        help="try to connect for longer than -timeout",
    )
    return parser


def _status_of(word: str) -> int:
    if (status := parsing.non_negative(word)) > 255:
        raise argparse.ArgumentTypeError(f"{word} is not an exit status; give 0 to 255")
    return status
