"""Bad input at the HTTP port of an ensemble gets a clear error, and affects no other client."""

import base64
import json
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, suppress
from http.client import HTTPConnection
from random import Random
from typing import Any, NamedTuple

import pytest

from tests.interop import http_fuzz
from tests.interop.ensemble import Ensemble
from tests.interop.http_fuzz import DEEP_PATH, FuzzedRequest
from tests.interop.processes import ServerProcess
from tests.waiting import DEADLINE_MS, DEADLINE_S, wait_until
from tools.harness.raw_client import RawClient, create, request, set_data
from zkstore.errors import NoNodeError
from zkstore.limits import FRAME_BYTES_MAX, IDENTITIES_MAX
from zkstore.protocol.opcodes import XID_AUTH, Opcode
from zkstore.protocol.records import AuthPacket
from zkstore.server.access.owner_token import TOKEN_FILE
from zkstore.testing.servers import Server

pytestmark = pytest.mark.heavy

ERROR_BYTES_MAX = 30_000  # JSON may need six bytes for a character
LOG_LINE_BYTES_MAX = 10_000


class Response(NamedTuple):
    status: int
    content: bytes

    @property
    def error(self) -> str:
        return str(json.loads(self.content)["error"])


class HttpClient:
    """A program that speaks HTTP to one server, and keeps its cookie."""

    def __init__(self, server: ServerProcess, *, is_owner: bool = False) -> None:
        self._port = int(wait_until(lambda: server.logged("answering over HTTP"))[0].rpartition(":")[2])
        self._headers: dict[str, str] = {}
        if is_owner:
            self._headers["Authorization"] = f"Bearer {(server.data_dir / TOKEN_FILE).read_text().strip()}"

    def send(self, sent: FuzzedRequest) -> Response:
        with closing(HTTPConnection("127.0.0.1", self._port, timeout=DEADLINE_S)) as connection:
            with suppress(BrokenPipeError, ConnectionResetError):  # A server may refuse a body before it has all of it.
                connection.request(sent.method, sent.target, sent.body, self._headers | dict(sent.headers))
            with connection.getresponse() as response:
                if cookie := response.getheader("Set-Cookie"):
                    self._headers["Cookie"] = cookie.partition(";")[0]
                is_endless = response.getheader("Content-Type", "").startswith("text/event-stream")
                return Response(response.status, b"" if is_endless else response.read())

    def ask(self, method: str, target: str, body: bytes = b"") -> Response:
        return self.send(FuzzedRequest(method, target, body))

    def order(self, name: str, **fields: Any) -> Response:
        return self.ask("POST", f"/api/{name}", json.dumps(fields).encode())


@pytest.fixture(scope="module")
def ensemble(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Ensemble]:
    """An ensemble with ticks so long that only a fault ends a link or a session."""
    flags = {"tick-ms": DEADLINE_MS // 10, "admin-enabled": "true", "admin-host": "127.0.0.1", "admin-port": 0}
    flags |= {"history-enabled": "true", "admin-command-interval-ms": 0, "admin-snapshot-enabled": "false"}
    made = Ensemble(tmp_path_factory.mktemp("http"), *(f"--{name}={value}" for name, value in flags.items()))
    try:
        made.start()
        with RawClient(made.servers[made.leader()].port) as client:
            client.handshake(DEADLINE_MS)
            above = [DEEP_PATH[:end] for end in range(len("/deep"), len(DEEP_PATH) + 1, 2)]
            paths = ["/f", "/value", *above, f"{DEEP_PATH}/needle"]
            client.send(b"".join(create(1, path.encode()) for path in paths))
            assert {reply and reply.code for reply in (client.reply() for _ in paths)} == {0}
        for server in made.servers.values():
            with RawClient(server.port) as client:  # A new session is written after all of these.
                client.handshake(DEADLINE_MS)
        yield made
    finally:
        for server in made.servers.values():
            server.close()


@pytest.fixture(autouse=True)
def bystanders(ensemble: Ensemble) -> Iterator[list[RawClient]]:
    """One client per server. Afterwards each must still be connected, and no log may have a traceback or a flood."""
    bystanders = [RawClient(server.port) for server in ensemble.servers.values()]
    try:
        for bystander in bystanders:
            bystander.handshake(2 * DEADLINE_MS)
        yield bystanders
        codes = [bystander.call(set_data(1, b"/nowhere", b"")).code for bystander in bystanders]
        assert codes == [NoNodeError.code] * 3  # The leader has decided that.
    finally:
        for bystander in bystanders:
            bystander.close()
    for server in ensemble.servers.values():
        assert [record for record in server.log_records() if "exception" in record] == []
        assert max(map(len, server.log_text().splitlines())) < LOG_LINE_BYTES_MAX


@pytest.fixture
def follower(ensemble: Ensemble) -> ServerProcess:
    return ensemble.servers[ensemble.followers()[0]]


@pytest.fixture
def owner(follower: ServerProcess) -> HttpClient:
    return HttpClient(follower, is_owner=True)


# --- logins --------------------------------------------------------------------------------------


def test_a_user_that_the_client_port_refuses_is_refused_over_http(follower: ServerProcess) -> None:
    caller, user = HttpClient(follower), "u" * 5_000
    response = caller.order("login", scheme="digest", user=user, password="p")
    assert response.status == 400
    assert response.error.endswith("an identity has 5029 characters; the limit is 4096")
    assert json.loads(caller.ask("GET", "/api/about").content)["who"] == []
    header = ("Authorization", f"digest {user}:p")
    assert caller.send(FuzzedRequest("POST", "/commands/shed", b'{"percentage": 0}', (header,))).status == 401
    assert caller.send(FuzzedRequest("PUT", "/api/v1/storage/value", b"", (header,))).status < 500


def test_the_longest_user_writes_through_a_follower(follower: ServerProcess) -> None:
    caller = HttpClient(follower)
    assert caller.order("login", scheme="digest", user="€" * 4_067, password="p").status == 200
    assert caller.ask("PUT", "/api/v1/storage/value", b"v").status == 200


def test_pipelined_writes_with_all_the_identities_there_may_be_keep_the_link(follower: ServerProcess) -> None:
    with RawClient(follower.port) as client:
        client.handshake(DEADLINE_MS)
        for number in range(IDENTITIES_MAX - 1):
            packet = AuthPacket(0, "digest", b"%d%b:p" % (number, b"u" * 4_000))
            assert client.call(request(XID_AUTH, Opcode.AUTH, packet.encode())).code == 0
        client.send(set_data(1, b"/value", b"") * 200)
        assert {reply and reply.code for reply in (client.reply() for _ in range(200))} == {0}


def test_a_scheme_of_a_megabyte_makes_one_short_line_in_the_log(follower: ServerProcess) -> None:
    with RawClient(follower.port) as client:
        client.handshake(DEADLINE_MS)
        packet = AuthPacket(0, "\x01" * 1_000_000, b"")
        assert client.call(request(XID_AUTH, Opcode.AUTH, packet.encode())).code == -115
        (line,) = wait_until(lambda: follower.logged(client.name, "authentication by scheme"))
    assert len(line) < 400
    assert line.endswith("(authProvider)")


# --- fields ---------------------------------------------------------------------------------------

VERSIONS = "it has to be a number from -2,147,483,648 to 2,147,483,647"
TTLS = "it has to be a number from 1 to 1,099,511,627,775"


@pytest.mark.parametrize(
    ("name", "fields", "error"),
    [
        ("set", {}, f"version is missing; {VERSIONS}"),
        ("set", {"version": 1 << 31}, f"version is 2147483648; {VERSIONS}"),
        ("set", {"version": 0.5}, f"version is 0.5; {VERSIONS}"),
        ("delete", {"count": 1}, f"version is missing; {VERSIONS}"),
        ("delete", {"version": -1}, "count is missing; it has to be a number from 0 to 2,147,483,647"),
        ("acl", {"acl": [], "version": [1]}, f"version is [1]; {VERSIONS}"),
        ("create", {"mode": "ttl"}, f"ttl_ms is missing; {TTLS}"),
        ("create", {"mode": "ttl", "ttl_ms": 10**30}, f"ttl_ms is {10**30}; {TTLS}"),
        ("create", {"mode": "short"}, "the parameter `mode` has to be persistent, ephemeral, container or ttl"),
        ("copy", {"target": "/other", "moves": "no way"}, "moves is 'no way'; it has to be true or false"),
        ("login", {"scheme": "digest", "user": ["a"]}, "user has to be text in quotes"),
    ],
)
def test_a_wrong_field_is_named(owner: HttpClient, name: str, fields: dict[str, Any], error: str) -> None:
    response = owner.order(name, path="/value", **fields)
    assert (response.status, response.error) == (400, error)


@pytest.mark.parametrize("method", ["PUT", "DELETE"])
def test_the_storage_api_takes_the_same_versions(owner: HttpClient, method: str) -> None:
    response = owner.ask(method, "/api/v1/storage/value?version=2147483648")
    assert (response.status, response.error) == (400, f"version is '2147483648'; {VERSIONS}")


def test_a_czxid_may_be_decimal(owner: HttpClient) -> None:
    czxid = json.loads(owner.ask("GET", "/api/v1/storage/value?children=true").content)["stat"]["czxid"]
    statuses = [owner.order("set", path="/value", version=-1, czxid=str(each)).status for each in (czxid, czxid + 1)]
    assert statuses == [200, 409]


# --- sizes ----------------------------------------------------------------------------------------


def test_a_value_is_taken_up_to_the_byte_that_the_client_port_takes(owner: HttpClient) -> None:
    most = FRAME_BYTES_MAX + 4 - len(set_data(1, b"/value", b""))
    assert owner.ask("PUT", "/api/v1/storage/value", bytes(most)).status == 200
    response = owner.ask("PUT", "/api/v1/storage/value", bytes(most + 1))
    assert response.status == 413
    assert response.error == (
        "the write to /value takes 1,048,576 bytes, and the server's limit is 1,048,575; send less, or raise "
        "jute.maxbuffer"
    )


def test_every_way_to_write_refuses_too_much_before_it_writes_anything(owner: HttpClient) -> None:
    value = b"v" * 1_500_000
    data = base64.b64encode(value).decode()
    acl = [{"scheme": "digest", "id": f"{value.decode()}:p", "may": []}]
    response = [
        owner.ask("POST", "/api/v1/storage/large", value),
        owner.order("create", path="/large", data=data),
        owner.order("create", path="/large", acl=acl),
        owner.order("set", path="/value", data=data, version=-1),
        owner.order("acl", path="/value", acl=acl, version=-1),
        owner.order("count", path=f"/{value.decode()}"),
        owner.order("copy", path="/value", target="/" + "t" * (FRAME_BYTES_MAX - 30)),
        owner.ask("POST", "/api/import?path=/large", b'{"path": "/a"}\n{"path": "/a/b", "data": "%b"}' % value),
    ]
    assert [each.status for each in response] == [413] * len(response)
    assert max(len(each.content) for each in response) < 5_000
    assert owner.ask("GET", "/api/v1/storage/large").status == 404


def test_an_import_that_copies_the_largest_value_is_not_refused(owner: HttpClient) -> None:
    def imported(size: int) -> Response:
        return owner.ask("POST", "/api/import?path=/fits", b'{"path": "/a", "data": "%b"}' % (b"v" * size))

    most = FRAME_BYTES_MAX + 4 - len(create(1, b"/fits")) - 18  # A multi adds a header and an end.
    assert [imported(most + 1).status, imported(most).status] == [413, 200]


# --- depth ----------------------------------------------------------------------------------------


@pytest.mark.parametrize("target", ["/api/import?path=/x", "/api/set"])
def test_deep_json_is_refused(owner: HttpClient, target: str) -> None:
    response = owner.ask("POST", target, b'{"path": "/a", "data": %b}' % (b"[" * 500_000 + b"]" * 500_000))
    assert response.status == 400
    assert "nested too deeply" in response.error


def test_the_web_ui_reaches_the_bottom_of_a_deep_tree(owner: HttpClient) -> None:
    pieces = map(json.loads, owner.ask("GET", "/api/search?text=needle&path=/deep").content.splitlines())
    assert [found["path"] for piece in pieces for found in piece["found"]] == [f"{DEEP_PATH}/needle"]
    assert owner.order("create", path=f"{DEEP_PATH}/lock-", mode="ephemeral", sequential=True).status == 200
    uses = json.loads(owner.ask("GET", "/api/recipes?path=/deep").content)["uses"]
    assert [use["path"] for use in uses] == [DEEP_PATH]
    assert len(owner.ask("GET", "/api/export?path=/deep").content.splitlines()) == 1_504


# --- all routes -----------------------------------------------------------------------------------


@pytest.mark.parametrize(("seed", "rounds"), [(1, 4), pytest.param(2, 100, marks=pytest.mark.long)])
def test_no_request_makes_a_server_fail(
    ensemble: Ensemble, bystanders: list[RawClient], seed: int, rounds: int
) -> None:
    with Server() as alone:
        routes = alone.run(http_fuzz.routes_of)
    routes += [route for route in routes if route[0] != "GET" or route[1].startswith("/api/")] * 2
    routes.remove(("GET", "/commands/snapshot"))  # It has no input, and takes a process.
    routes.remove(("GET", "/commands/snap"))
    asker = HttpClient(ensemble.servers[1], is_owner=True)
    taken = {
        route: http_fuzz.fields_taken(lambda sent: asker.send(sent).content, *route) for route in dict.fromkeys(routes)
    }
    assert taken["PUT", "/api/v1/storage*"] == ["version"]
    random, statuses = Random(seed), Counter[int]()
    log_bytes = sum(len(server.log_text()) for server in ensemble.servers.values())
    failures = []
    for _ in range(rounds):
        assert [each.ping().code for each in bystanders] == [0, 0, 0]  # A long run outlasts a silent session.
        server = ensemble.servers[random.choice((1, 2, 3))]
        owner, guest = HttpClient(server, is_owner=True), HttpClient(server)
        assert guest.order("login", scheme="digest", user="guest", password="p").status == 200
        owner.ask("POST", "/api/v1/storage/f")
        for method, path in random.sample(routes, len(routes)):
            sent = http_fuzz.request_for(random, method, path, taken[method, path])
            response = random.choice((owner, owner, guest)).send(sent)
            statuses[response.status] += 1
            if response.status >= 500 or (response.status >= 400 and len(response.content) > ERROR_BYTES_MAX):
                failures.append(f"{response.status} {response.content[:200]!r} for {sent}")
    assert not failures, "\n".join(failures)
    assert min(statuses[200], statuses[400]) > statuses.total() // 20, "the requests do not get far"
    log_bytes = sum(len(server.log_text()) for server in ensemble.servers.values()) - log_bytes
    assert log_bytes < 100 * statuses.total()
