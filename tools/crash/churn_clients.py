"""The clients of `test-endurance --churn`, which do the work of a small service without its pauses.

Each session has an address, a login, an ACL and paths that no other has had, and leaves no znode behind. So whatever a
server remembers about one of them makes it grow. The work is counted from the servers' replies.

`HOUR` has the amounts. One session in five moves to another server, and then expires. Every second one uses TLS, with a
new client certificate each hour. The watches are of all kinds, and some never fire. One further session on each server
watches every change.
"""

import ipaddress
import ssl
import struct
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace
from datetime import timedelta
from functools import partial
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path
from typing import Final, NamedTuple

from tools.harness.load import LoadError
from tools.harness.load_requests import create_request, delete_request, read_request, set_request, sync_request
from tools.harness.raw_client import TIMEOUT_S, RawClient, request
from tools.harness.servers import under_test
from tools.harness.servers.ensemble_under_test import SERVERS, EnsembleUnderTest
from zkstore.errors import NoNodeError
from zkstore.model import acl as acls
from zkstore.protocol.history import HISTORY, HistoryRequest, Kind
from zkstore.protocol.opcodes import XID_AUTH, XID_NOTIFICATION, XID_SET_WATCHES, AddWatchMode, CreateMode, Opcode
from zkstore.protocol.records import AddWatchRequest, AuthPacket, SetAclRequest, SetWatches
from zkstore.provisioning.certificates import Authority, new_authority
from zkstore.testing.ports import free_ports

HOUR: Final = Counter(
    {
        "sessions": 60,
        "TLS connections": 30,
        "addresses": 60,
        "logins": 60,
        "ACLs": 60,
        "watches": 360,
        "writes": 720,
        "scrapes": 60,
        "history reads": 1,
    }
)
"""The least that `SmallService.work_an_hour` does."""

_ROOT: Final = b"/churn"
_SETTING: Final = b"/setting"
_FIRST_ADDRESS: Final = ipaddress.IPv4Address("127.1.0.1")
_THREADS: Final = 6
_SETS: Final = 6
_DYING_ONE_IN: Final = 5
_DYING_FIRST_TIMEOUT_MS: Final = 30_000  # Some sessions keep it despite the move, as on Apache.
_DYING_TIMEOUT_MS: Final = 4_000
_HISTORY_ONE_IN: Final = 59  # a prime, so that each server and each kind of session has its turn
_HISTORY_KINDS: Final = (Kind.GET, Kind.CHILDREN, Kind.EVENTS)
_EXPIRY_S_MAX: Final = 2 * TIMEOUT_S
_EPHEMERALS_POLL_S: Final = 0.2
_XID: Final = struct.Struct(">i")
_SETTINGS: Final = {
    # With these two, checkpoints and purges reach their steady state within the first days.
    "snapCount": "5000",
    "zkstore.historyBytesMax": "16M",
    "zkstore.historyEnabled": "true",
    "maxClientCnxns": "60",  # the default, for which the servers count connections by address
    "maxSessionTimeout": str(TIMEOUT_S * 1000),
    "syncLimit": "30",  # A busy machine must cause no election.
    "sslQuorum": "true",
}


class Ports(NamedTuple):
    """The ports of one server."""

    client: int
    tls: int
    http: int


def call(client: RawClient, frames: Sequence[bytes], code: int = 0) -> int:
    """Send requests at once, and return the last reply's zxid. Raise LoadError unless all replies have this code."""
    client.send(b"".join(frames))
    zxid = 0
    for frame in frames:
        while (reply := client.reply()) is not None and reply.xid == XID_NOTIFICATION:
            pass
        if reply is None:
            raise LoadError(f"a server closed the connection from {client.name}")
        if reply.code != code:
            (opcode,) = _XID.unpack_from(frame, 8)
            raise LoadError(f"a request with opcode {opcode} from {client.name} got code {reply.code}, not {code}")
        zxid = reply.zxid
    return zxid


def _open_session(client: RawClient, timeout_ms: int = TIMEOUT_S * 1000) -> None:
    if client.handshake(timeout_ms).timeout_ms <= 0:
        raise LoadError(f"a server refused the session of {client.name}")


def _add_watch(path: bytes, mode: AddWatchMode) -> bytes:
    return request(1, Opcode.ADD_WATCH, AddWatchRequest(path, mode).encode())


class SmallService:
    """The clients of a serving ensemble. Its methods raise LoadError or OSError if a request fails.

    Attributes:
        done: the work so far, by the kinds of `HOUR`, and "elections".
    """

    def __init__(
        self, ensemble: EnsembleUnderTest, ports: Sequence[Ports], authority: Authority, home: Path, stack: ExitStack
    ) -> None:
        self.ensemble = ensemble
        self.done = Counter[str]()
        self._ports = ports
        self._authority = authority
        self._home = home
        self._left_at_election: set[bytes] = set()
        self._pool = stack.enter_context(ThreadPoolExecutor(_THREADS))
        # One session on each server lasts for the whole run, and hears of every change.
        self._lasting = [stack.enter_context(RawClient(each.client)) for each in ports]
        for client in self._lasting:
            _open_session(client)
            call(client, [_add_watch(b"/", AddWatchMode.PERSISTENT_RECURSIVE)])
        call(self._lasting[0], [create_request(1, _ROOT, b""), create_request(1, _SETTING, b"")])
        self._sync()

    def work_an_hour(self) -> None:
        """Do the work of `HOUR`, with a new client certificate."""
        first = self.done["sessions"]
        certificate = self._home / "client.pem"
        certificate.write_bytes(self._authority.issue(f"client-{first}", (), None))
        tls = ssl.create_default_context(cadata=self._authority.certificate.decode())
        tls.load_cert_chain(certificate)
        for done in self._pool.map(partial(self._work_a_minute, tls), range(first, first + HOUR["sessions"])):
            self.done += done
        self._sync()

    def elect(self) -> None:
        """Move the leadership to the next server. If that does not catch up in time, no election is counted."""
        # Each election restarts the timeouts. If it came before they end, dead sessions would pile up.
        self._left_at_election = self.wait_for_expiries(self._left_at_election)
        leader = self.ensemble.wait_until_serving()
        successor = (leader + 1) % SERVERS
        address = f"http://127.0.0.1:{self._ports[leader].http}"
        login = f"digest:{under_test.SUPER_CREDENTIAL.decode()}"
        command = [sys.executable, "-m", "zkstore", "lead", str(successor + 1), address, "--auth", login]
        result = subprocess.run(command, cwd=under_test.CHECKOUT, capture_output=True, text=True, check=False)
        if self.ensemble.wait_until_serving() != leader:
            self.done["elections"] += 1
        else:
            print(f"endurance: the leader has not changed: {result.stdout}{result.stderr}".strip(), file=sys.stderr)

    def wait_for_expiries(self, only: set[bytes] | None = None) -> set[bytes]:
        """Wait until all ephemerals are gone, or `only` those with these names. Return the names of the others."""
        give_up_s = time.monotonic() + _EXPIRY_S_MAX
        while True:
            self._sync()
            names = set(self._lasting[0].children(_ROOT))
            if not (left := names if only is None else names & only):
                return names
            if time.monotonic() > give_up_s:
                raise LoadError(f"{len(left)} ephemerals of dead clients are still there after {_EXPIRY_S_MAX} s")
            time.sleep(_EPHEMERALS_POLL_S)

    def _sync(self) -> None:
        for client in self._lasting:
            call(client, [sync_request(1, _ROOT)])

    def _work_a_minute(self, tls: ssl.SSLContext, number: int) -> Counter[str]:
        done = Counter[str]()
        source, ports = str(_FIRST_ADDRESS + number), self._ports[number % SERVERS]
        is_tls = number % 2 == 1
        with RawClient(ports.tls if is_tls else ports.client, source=source, tls=tls if is_tls else None) as client:
            is_dying = number % _DYING_ONE_IN == 0
            _open_session(client, _DYING_FIRST_TIMEOUT_MS if is_dying else TIMEOUT_S * 1000)
            done.update({"sessions": 1, "addresses": 1, "TLS connections": int(is_tls)})
            zxid = _use_znodes(client, number, done)
            if number % _HISTORY_ONE_IN == 0:
                kind = _HISTORY_KINDS[number // (_HISTORY_ONE_IN * SERVERS) % len(_HISTORY_KINDS)]
                call(client, [request(1, HISTORY, HistoryRequest(kind, zxid, _ROOT).encode())])
                done["history reads"] += 1
            if is_dying:
                _move_and_die(client, self._ports[(number + 1) % SERVERS].client, source, zxid)
            else:
                call(client, [request(1, Opcode.CLOSE_SESSION)])
        _scrape(ports.http, source)
        done["scrapes"] += 1
        return done


def _use_znodes(client: RawClient, number: int, done: Counter[str]) -> int:
    """Log in, write and watch. Only an ephemeral and some watches remain. Return a zxid in the midst of that."""
    own, credential = b"%b/job-%d" % (_ROOT, number), b"user-%d:password" % number
    child, missing = own + b"/step", b"/missing-%d" % number
    acl = (acls.Acl(acls.ALL, "digest", acls.digest_id(credential)), acls.Acl(acls.READ, "world", "anyone"))
    login = request(XID_AUTH, Opcode.AUTH, AuthPacket(0, "digest", credential).encode())
    creates = [
        create_request(1, own, b"", is_secured=True),
        create_request(1, child, b""),
        create_request(1, own + b"-lock-", b"", CreateMode.EPHEMERAL_SEQUENTIAL, is_secured=True),
        request(1, Opcode.SET_ACL, SetAclRequest(own, acl, -1).encode()),
    ]
    watches = [
        read_request(1, Opcode.GET_DATA, child, watch=True),
        read_request(1, Opcode.GET_DATA, _SETTING, watch=True),
        read_request(1, Opcode.GET_CHILDREN, own, watch=True),
        _add_watch(child, AddWatchMode.PERSISTENT),
        _add_watch(own, AddWatchMode.PERSISTENT_RECURSIVE),
    ]
    changes = [set_request(1, child, b"%0100d" % step) for step in range(_SETS)]
    changes += [delete_request(1, child), delete_request(1, own)]
    zxid = call(client, [login, *creates, *watches])
    call(client, changes)
    call(client, [read_request(1, Opcode.EXISTS, missing, watch=True)], NoNodeError.code)
    done.update(logins=1, ACLs=1, watches=len(watches) + 1, writes=len(creates) + len(changes))
    return zxid


def _move_and_die(former: RawClient, port: int, source: str, zxid: int) -> None:
    """Resume a session and its watch at another server, and leave the session to expire."""
    former.close()
    with RawClient(port, source=source) as client:
        client.session_id, client.password = former.session_id, former.password
        _open_session(client, _DYING_TIMEOUT_MS)
        # On a busy machine, the session may expire before a reply.
        client.send(request(XID_SET_WATCHES, Opcode.SET_WATCHES, SetWatches(zxid, (_SETTING,), (), ()).encode()))
        client.reply()


def _scrape(port: int, source: str) -> None:
    with closing(HTTPConnection("127.0.0.1", port, TIMEOUT_S, (source, 0))) as connection:
        connection.request("GET", "/metrics")
        response = connection.getresponse()
        response.read()
        if response.status != HTTPStatus.OK:
            raise LoadError(f"/metrics at port {port} responded with {response.status}")


@contextmanager
def small_service(home: Path) -> Iterator[SmallService]:
    """Start three servers in `home`, with TLS among them and for clients with certificates, and yield their clients."""
    authority = Authority(new_authority(), timedelta(days=365))
    trusted, key_store = home / "ca.pem", home / "server.pem"
    trusted.write_bytes(authority.certificate)
    key_store.write_bytes(authority.issue("server", ["127.0.0.1"], None))
    settings = {**_SETTINGS, "DigestAuthenticationProvider.superDigest": acls.digest_id(under_test.SUPER_CREDENTIAL)}
    for prefix in ("ssl", "ssl.quorum"):
        settings |= {f"{prefix}.keyStore.location": str(key_store), f"{prefix}.trustStore.location": str(trusted)}
    with ExitStack() as stack:
        ensemble = stack.enter_context(closing(EnsembleUnderTest(under_test.zkstore(), home, settings)))
        ports = [Ports(port, *free_ports(2)) for _, port in ensemble.addresses]
        for number, own in enumerate(ports):
            member = ensemble.member(number)
            flags = ["--secure-client-host=127.0.0.1", f"--secure-client-port={own.tls}", f"--admin-port={own.http}"]
            member.program = replace(member.program, command=[*member.program.command, *flags])
            member.start()
        ensemble.wait_until_serving()
        yield SmallService(ensemble, ports, authority, home, stack)
