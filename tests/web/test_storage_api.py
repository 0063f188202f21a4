"""ETags, preconditions and waits in the storage API, over real connections."""

import json
import select
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import pytest
import trio

from tests.waiting import DEADLINE_S, wait_until
from zkstore.client import BlockingClient, connect_blocking
from zkstore.history.trees import TreeInMemory
from zkstore.model import roles
from zkstore.model.acl import ADMIN, ALL, CREATE, READ, WRITE, Acl, digest_id
from zkstore.model.client_limits import Action, ClientLimit, Kind, Target
from zkstore.server.runtime import descriptors
from zkstore.testing.servers import Ensemble, Server
from zkstore.web import history
from zkstore.web.storage_api import subtrees
from zkstore.web.writing import storage_sessions

STORAGE = "/api/v1/storage"
EVERYBODY = Acl(ALL, "world", "anyone")
MANAGED = Acl(ADMIN, "world", "anyone")


class Reply(NamedTuple):
    status: int
    content: bytes
    headers: Any

    @property
    def tag(self) -> str:
        return self.headers["ETag"]


def port_of(server: Server) -> int:
    return urlsplit((server.data_dir / "owner-link").read_text()).port


class Program:
    """One HTTP connection. Each keyword of a request is a header."""

    def __init__(self, server: Server, user: str) -> None:
        self.server = server
        self.link = HTTPConnection("127.0.0.1", port_of(server), timeout=DEADLINE_S)
        self._login = f"digest {user}:pw"

    def send(self, method: str, target: str, body: bytes | None = None, **headers: str) -> None:
        named = {name.replace("_", "-"): text for name, text in headers.items()}
        self.link.request(method, STORAGE + target, body, {"Authorization": self._login, **named})

    def reply(self) -> Reply:
        with self.link.getresponse() as response:
            return Reply(response.status, response.read(), response.headers)

    def ask(self, method: str, target: str, body: bytes | None = None, **headers: str) -> Reply:
        self.send(method, target, body, **headers)
        return self.reply()

    def begin_wait(self, target: str, **headers: str) -> None:
        """Read, ask for the next change, and return once the server counts this request."""
        tag = self.ask("GET", target, **headers).tag
        before = waiters(self.server)
        self.send("GET", f"{target}{'&' if '?' in target else '?'}wait=50", if_none_match=tag, **headers)
        wait_until(lambda: waiters(self.server) == before + 1)


def waiters(server: Server) -> int:
    return server.run(lambda service: service.view.http_waiters)


def entry(perms: int, user: str) -> Acl:
    return Acl(perms, "digest", digest_id(f"{user}:pw".encode()))


Connect = Callable[..., Program]


@pytest.fixture
def connect() -> Iterator[Connect]:
    with ExitStack() as stack:

        def opened(server: Server, user: str = "ann") -> Program:
            program = Program(server, user)
            stack.enter_context(closing(program.link))
            return program

        yield opened


@pytest.fixture
def server() -> Iterator[Server]:
    with Server(admin_port=0) as running:
        yield running


@pytest.fixture
def client(server: Server) -> Iterator[BlockingClient]:
    with connect_blocking(server.address) as connected:
        connected.create("/shop", b"first")
        yield connected


@pytest.fixture
def web(connect: Connect, server: Server, client: BlockingClient) -> Program:
    return connect(server)


# --- the ACL of a new znode -----------------------------------------------------------------------


@pytest.mark.parametrize("inherits", [False, True])
def test_a_post_gives_the_public_and_other_users_no_more_than_the_parent_does(connect: Connect, inherits: bool) -> None:
    parents = {
        "/open": [EVERYBODY],
        "/own": [entry(ALL, "ann")],
        "/published": [entry(ALL, "ann"), Acl(READ, "world", "anyone")],
        "/hidden-digests": [entry(ALL & ~ADMIN, "ann"), entry(ALL, "bob")],
        "/drop-box": [entry(CREATE, "ann"), entry(ALL, "bob")],
    }
    with Server(admin_port=0, inherit_acl=inherits) as server, connect_blocking(server.address) as client:
        web = connect(server)
        for parent, acl in parents.items():
            client.create(parent, acl=acl)
            assert web.ask("POST", f"{parent}/new", b"secret").status == 201, parent
            stored = server.run(lambda service, top=parent: service.replica.tree.acl(f"{top}/new".encode()))
            is_creator_added = inherits and acl[0].perms != ALL
            assert list(stored) == acl + [entry(ALL, "ann")] * is_creator_added, parent
            assert web.ask("POST", f"{parent}/new").status == 409
        assert connect(server, "eve").ask("POST", "/own/other").status == 403
        assert [web.ask("POST", path).status for path in ("/none/new", "/")] == [404, 409]


def test_a_post_leaves_out_the_parents_entry_for_super(connect: Connect) -> None:
    with (
        Server(admin_port=0, super_digest=digest_id(b"super:pw")) as server,
        connect_blocking(server.address, auth=[("digest", b"super:pw")]) as root,
    ):
        root.create("/own", acl=[Acl(ALL, "super", ""), entry(ALL, "ann")])
        assert connect(server).ask("POST", "/own/new").status == 201
        assert list(root.get_acl("/own/new")[0]) == [entry(ALL, "ann")]


def test_a_post_takes_one_token_of_a_rate_limit(server: Server, web: Program) -> None:
    limits = [ClientLimit(Action.LIMIT, Target(Kind.SUBTREE, path), 1e-6, None, "") for path in ("/", "/shop")]
    server.run(lambda service: service.replica.limiter.update(limits))
    assert web.ask("POST", "/shop/new").status == 201  # The next token comes in eleven days.


# --- tags and preconditions -----------------------------------------------------------------------


def test_each_write_returns_the_tag_of_the_next_read(web: Program) -> None:
    tags = []
    for method, body in (("POST", b"a"), ("PUT", b"a"), ("DELETE", None), ("POST", b"a"), ("DELETE", None)):
        tags.append(web.ask(method, "/new", body).tag)
        assert web.ask("GET", "/new").tag == web.ask("HEAD", "/new").tag == tags[-1]
    assert len(set(tags)) == len(tags)


def test_reads_and_writes_obey_each_precondition(web: Program, client: BlockingClient) -> None:
    missing = web.ask("GET", "/none").tag
    cases = [
        ("GET /shop", "if_none_match", ["TAG", "W/TAG", '"x", TAG', "*"], 304),
        ("HEAD /shop", "if_none_match", ["TAG"], 304),
        ("GET /shop", "if_none_match", ['"x"', "", missing, '"7fffffff00000001-1"', '"ffffffffffffffff-1"'], 200),
        ("GET /shop", "if_match", ["TAG", "*"], 200),
        ("GET /shop", "if_match", ['"x"'], 412),
        ("GET /shop?children=true", "if_none_match", ["TAG"], 200),
        ("GET /none", "if_none_match", ["TAG", "*", missing], 404),
        ("PUT /shop", "if_match", ["TAG", "W/TAG", '"x", TAG', "*"], 200),
        ("PUT /shop", "if_match", ['"x"', "", missing, '"7fffffff00000001-1"'], 412),
        ("PUT /shop", "if_match", ["7"], 400),
        ("PUT /shop?version=99", "if_match", ["TAG", "*"], 409),
        ("PUT /shop", "if_none_match", ["TAG", "*"], 412),
        ("PUT /shop", "if_none_match", ['"x"', missing], 200),
        ("PUT /none", "if_match", ["TAG", "*", missing], 404),
        ("POST /shop", "if_none_match", ["*"], 409),
        ("POST /shop", "if_match", ["TAG", missing], 409),
        ("POST /none", "if_match", ["TAG", "*"], 412),
        ("POST /none", "if_none_match", [missing], 412),
        ("POST /none/child", "if_match", ["*"], 404),
        ("POST /one", "if_none_match", ["*"], 201),
        ("POST /two", "if_match", [missing], 201),
        ("DELETE /", "if_match", ["*"], 400),
        ("DELETE /shop", "if_match", ['"x"'], 412),
        ("DELETE /shop", "if_none_match", ["TAG", "*"], 412),
        ("DELETE /shop", "if_match", ["TAG"], 204),
    ]
    for line, header, texts, status in cases:
        method, target = line.split()
        for text in texts:
            tag = web.ask("GET", "/shop").tag
            before = client.exists("/shop"), client.children("/")
            body = b"next" if method in ("PUT", "POST") else None
            assert web.ask(method, target, body, **{header: text.replace("TAG", tag)}).status == status, (line, text)
            has_written = (client.exists("/shop"), client.children("/")) != before
            assert has_written == (method not in ("GET", "HEAD") and status < 300), (line, text)


def test_a_304_has_the_tag_but_describes_no_content(web: Program) -> None:
    tag = web.ask("GET", "/shop").tag
    headers = web.ask("GET", "/shop?wait=10ms", if_none_match=tag).headers
    assert (headers["ETag"], headers["Cache-Control"]) == (tag, "no-store")
    assert not {"Content-Length", "Content-Type", "Transfer-Encoding"} & set(headers)


def test_a_recreated_znode_has_another_tag(web: Program, client: BlockingClient) -> None:
    tag = web.ask("GET", "/shop").tag
    client.delete("/shop")
    client.create("/shop", b"first")
    assert [web.ask(method, "/shop", if_match=tag).status for method in ("PUT", "DELETE")] == [412, 412]


def test_a_tag_from_before_a_wipe_or_a_restore_gets_the_present_value(connect: Connect, tmp_path: Path) -> None:
    with Server(tmp_path / "backup", admin_port=0) as server:
        kept = connect(server).ask("POST", "/shop", b"kept").tag
    with Server(admin_port=0) as wiped:
        web = connect(wiped)
        same_zxid = web.ask("POST", "/shop", b"other").tag
        assert same_zxid.partition("-")[0] == kept.partition("-")[0]
        assert web.ask("GET", "/shop?wait=50", if_none_match=kept)[:2] == (200, b"other")
        later = web.ask("PUT", "/shop", b"later").tag
    with Server(restore=tmp_path / "backup", admin_port=0) as restored:
        web = connect(restored)
        for tag in (same_zxid, later):
            assert web.ask("GET", "/shop?wait=50", if_none_match=tag)[:2] == (200, b"kept")
            assert web.ask("PUT", "/shop", if_match=tag).status == 412


def test_of_racing_writes_with_one_tag_only_one_succeeds(connect: Connect, server: Server, web: Program) -> None:
    tag = web.ask("GET", "/shop").tag
    racers = [connect(server, f"racer{number}") for number in range(4)]
    for racer in racers:
        assert racer.ask("POST", "/shop").status == 409  # This opens its session.
    with server.disk_slow(200):  # So all pass the check against the tree, and only the leader can tell.
        for racer in racers:
            racer.send("PUT", "/shop", b"mine", if_match=tag)
        assert sorted(racer.reply().status for racer in racers) == [200, 412, 412, 412]


def test_a_caller_who_may_not_read_learns_nothing_from_a_tag(web: Program, client: BlockingClient) -> None:
    tag = web.ask("GET", "/shop").tag
    client.set_acl("/shop", [entry(WRITE, "ann"), MANAGED])
    for line in ("GET /shop", "GET /shop?children=true", "HEAD /shop", "PUT /shop", "DELETE /shop"):
        for header in ("if_match", "if_none_match"):
            for text in (tag, '"1-1"', "*"):
                reply = web.ask(*line.split(), **{header: text})
                assert (reply.status, reply.tag) == (403, None), (line, header, text)
    written = web.ask("PUT", "/shop", b"blind")
    assert (written.status, written.tag) == (200, None)


def test_a_reader_who_may_not_write_hears_that_and_not_of_a_conflict(web: Program, client: BlockingClient) -> None:
    client.set_acl("/shop", [entry(READ, "ann")])
    assert web.ask("PUT", "/shop", if_match='"old"').status == 403
    assert web.ask("POST", "/shop/child", if_match='"old"').status == 403


def test_a_server_that_cannot_check_refuses_to_write(connect: Connect) -> None:
    with Server(admin_port=0, keeper_features_off="check_stat") as server:
        web = connect(server)
        tag = web.ask("POST", "/shop", b"first").tag
        assert [web.ask(method, "/shop", if_match=tag).status for method in ("PUT", "DELETE")] == [501, 501]
        assert web.ask("GET", "/shop", if_none_match=tag).status == 304


@pytest.mark.parametrize(("change", "status"), [("create", 200), ("close", 403), ("delete", 404)])
def test_a_change_during_a_listing_gives_no_wrong_tag_and_no_closed_names(
    web: Program, client: BlockingClient, monkeypatch: pytest.MonkeyPatch, change: str, status: int
) -> None:
    names = TreeInMemory.names
    tag = web.ask("GET", "/shop?children=true").tag

    def after_a_change(tree: TreeInMemory, path: bytes) -> Any:
        if change == "delete":
            client.delete("/shop")
        else:
            client.create("/shop/late")
        if change == "close":
            client.set_acl("/shop", [MANAGED])
        return names(tree, path)

    monkeypatch.setattr(TreeInMemory, "names", after_a_change)
    reply = web.ask("GET", "/shop?children=true")
    assert reply.status == status
    assert reply.tag != tag


# --- waiting --------------------------------------------------------------------------------------


def test_one_connection_follows_a_znode_through_its_life(web: Program, client: BlockingClient) -> None:
    for change, status, content in (
        (lambda: client.set("/shop", b"second"), 200, b"second"),
        (lambda: client.delete("/shop"), 404, b"there is no /shop"),
        (lambda: client.create("/shop", b"again"), 200, b"again"),
    ):
        web.begin_wait("/shop")
        sock = web.link.sock
        change()
        reply = web.reply()
        assert reply.status == status and content in reply.content
        assert web.link.sock is sock


def test_a_wait_for_a_value_outlasts_changes_of_children_and_acl(web: Program, client: BlockingClient) -> None:
    web.begin_wait("/shop")
    client.create("/shop/child")
    client.set_acl("/shop", [EVERYBODY, entry(READ, "bob")])
    client.set("/shop", b"second")
    assert web.reply()[:2] == (200, b"second")


def test_a_wait_for_children_ends_with_a_new_or_deleted_child(web: Program, client: BlockingClient) -> None:
    for change, names in ((client.create, ["child"]), (client.delete, [])):
        web.begin_wait("/shop?children=true")
        change("/shop/child")
        assert json.loads(web.reply().content)["child_node_names"] == names


def test_a_value_that_changes_without_its_stat_ends_a_wait_too(web: Program, client: BlockingClient) -> None:
    client.create("/zookeeper/quota/shop")
    client.create("/zookeeper/quota/shop/zookeeper_limits", b"count=9,bytes=-1")
    client.create("/zookeeper/quota/shop/zookeeper_stats", b"count=0,bytes=0")
    web.begin_wait("/zookeeper/quota/shop/zookeeper_stats")
    client.create("/shop/child")
    assert b"count=2" in web.reply().content


def test_a_missing_znode_is_still_404_after_a_wait(web: Program) -> None:
    assert web.ask("GET", "/none?wait=0.01", if_none_match=web.ask("GET", "/none").tag).status == 404


def test_a_waiter_whose_right_is_taken_away_gets_nothing_newer(web: Program, client: BlockingClient) -> None:
    web.begin_wait("/shop")
    client.set_acl("/shop", [Acl(WRITE, "world", "anyone")])
    client.set("/shop", b"secret")
    reply = web.reply()
    assert (reply.status, reply.tag) == (403, None)


def test_a_waiter_that_is_removed_from_its_role_hears_so_at_once(connect: Connect) -> None:
    with (
        Server(admin_port=0, super_digest=digest_id(b"super:pw")) as server,
        connect_blocking(server.address) as root,
    ):
        root.add_auth("digest", b"super:pw")
        root.create(roles.ROLES.decode(), acl=roles.ROLES_ACL)
        role = root.create(roles.path_of("shop").decode(), acl=[entry(READ, "ann"), entry(READ, "bob")])
        root.create("/shop", acl=[Acl(READ, "role", "shop")])
        ann, bob = connect(server), connect(server, "bob")
        ann.begin_wait("/shop")
        bob.begin_wait("/shop")
        root.set_acl(role, [entry(READ, "bob")])
        wait_until(lambda: select.select([ann.link.sock], [], [], 0)[0])
        root.set("/shop", b"newer")
        assert (ann.reply().status, bob.reply().content) == (403, b"newer")


@pytest.mark.parametrize(("left", "status"), [(["/b"], 200), ([], 403)])
def test_a_remote_waiter_is_served_only_while_some_acl_names_it(
    web: Program, client: BlockingClient, left: list[str], status: int
) -> None:
    for path in ("/a", *left):
        client.create(path, acl=[entry(READ, "ann")])
    web.begin_wait("/shop", x_forwarded_for="192.0.2.7")
    client.delete("/a")
    client.set("/shop", b"second")
    assert web.reply().status == status


@pytest.mark.parametrize(
    ("line", "tag", "words"),
    [
        ("GET /shop?wait=90", '"x"', "at most 50s"),
        ("GET /shop?wait=1m", '"x"', "at most 50s"),
        *((f"GET /shop?wait={text}", '"x"', "such as 30s") for text in ("", "-1", "soon", "nan", "1.2.3", "9" * 999)),
        ("GET /shop?wait=30s", None, "needs the header If-None-Match"),
        ("GET /shop?wait=30s", "", "needs the header If-None-Match"),
        ("GET /shop?wait=30s", "1-a", "with its double quotes"),
        ("DELETE /shop?wait=30s", '"x"', "only GET and HEAD can wait"),
    ],
    ids=lambda text: str(text)[:24],
)
def test_a_wrong_wait_is_refused(web: Program, line: str, tag: str | None, words: str) -> None:
    headers = {} if tag is None else {"if_none_match": tag}
    reply = web.ask(*line.split(), **headers)
    assert reply.status == 400 and words in json.loads(reply.content)["error"]
    assert web.ask("GET", "/shop").content == b"first"


@pytest.mark.parametrize("versions", [["1.0"], ["1.1", "1.0"]])
def test_http_1_0_and_pipelined_requests_can_wait(
    server: Server, web: Program, client: BlockingClient, versions: list[str]
) -> None:
    head = f"Host: localhost\r\nAuthorization: digest ann:pw\r\nIf-None-Match: {web.ask('GET', '/shop').tag}"
    client.create("/anns", acl=[entry(READ, "ann")])  # HTTP/1.0 is the sign of a proxy, and so needs a login.
    with socket.create_connection(("127.0.0.1", port_of(server)), DEADLINE_S) as sock, sock.makefile("rb") as replies:
        for version in versions:
            sock.sendall(f"GET {STORAGE}/shop?wait=50 HTTP/{version}\r\n{head}\r\n\r\n".encode())
        wait_until(lambda: waiters(server))
        client.set("/shop", b"second")
        assert replies.read().count(b"\r\n\r\nsecond") == len(versions)


# --- whole folders --------------------------------------------------------------------------------

FOLDER = "/shop?recurse=true"


def values(reply: Reply) -> dict[str, Any]:
    assert reply.status == 200, reply
    return json.loads(reply.content)["values"]


def test_a_folder_has_all_values_but_no_listings_and_no_empty_parents(web: Program, client: BlockingClient) -> None:
    client.set("/shop", b'zkstore pushed\n{"czxid":0,"version":0}\n')
    texts = {"/shop/db/host": 'grüß "\0', "/shop/empty": "", "/shop/file": "4", "/shop/file/lock": "me"}
    for path, text in texts.items():
        client.create(path, text.encode(), makepath=True)
    client.create("/shop/logo", b"\xff\0")
    expected = texts | {"/shop/logo": {"base64": "/wA="}}
    assert values(web.ask("GET", FOLDER)) == values(web.ask("GET", "/?recurse=true")) == expected
    assert values(web.ask("GET", "/shop/db/host?recurse=true")) == {"/shop/db/host": texts["/shop/db/host"]}


def test_each_write_in_a_folder_ends_a_wait_with_a_later_tag(web: Program, client: BlockingClient) -> None:
    client.create("/shop/a")
    zxids = []
    for change, found in (
        (lambda: client.create("/shop/a/b", b"1"), {"/shop/a/b": "1"}),
        (lambda: client.set("/shop/a/b", b"1"), {"/shop/a/b": "1"}),
        (
            lambda: client.transaction().set("/shop/a/b", b"2").create("/shop/c").commit(),
            {"/shop/a/b": "2", "/shop/c": ""},
        ),
        (lambda: client.delete("/shop/c"), {"/shop/a/b": "2"}),
    ):
        web.begin_wait(FOLDER)
        client.create("/shop-", sequential=True)
        client.set_acl("/shop/a", [EVERYBODY, entry(READ, "bob")])
        change()
        reply = web.reply()
        assert values(reply) == {"/shop": "first"} | found
        zxids.append(int(reply.tag.strip('"').partition("-")[0], 16))
    assert zxids == sorted(set(zxids))


def test_a_wait_follows_a_folder_that_is_deleted_and_created(web: Program, client: BlockingClient) -> None:
    for change, status in ((client.delete, 404), (client.create, 200)):
        web.begin_wait(FOLDER)
        change("/shop")
        assert web.reply().status == status


def test_a_shared_answer_goes_only_to_callers_who_may_read_all_of_it(
    connect: Connect, server: Server, web: Program, client: BlockingClient
) -> None:
    for path in ("/shop/db", "/shop/db/a-secret"):
        client.create(path, b"x")
    bob = connect(server, "bob")
    bob.begin_wait(FOLDER)
    client.set_acl("/shop/db", [entry(READ, "ann")])
    client.set_acl("/shop/db/a-secret", [entry(READ, "ann"), entry(READ, "cat")])
    assert len(values(web.ask("GET", FOLDER))) == 3
    for reply in (bob.reply(), bob.ask("GET", FOLDER)):
        assert (reply.status, reply.tag) == (403, None) and b"at /shop/db;" in reply.content


@pytest.mark.parametrize(("limit", "most"), [("ZNODES_MAX", 2), ("BYTES_MAX", 1000)])
def test_a_folder_beyond_a_limit_is_refused_but_rights_come_first(
    web: Program, client: BlockingClient, monkeypatch: pytest.MonkeyPatch, limit: str, most: int
) -> None:
    monkeypatch.setattr(subtrees, limit, most)
    client.create("/shop/a")
    assert web.ask("GET", FOLDER).status == 200
    client.create("/shop/a/b", bytes(1000))
    refused = web.ask("GET", FOLDER)
    assert refused.status == 400 and b"/shop has more than" in refused.content
    client.set_acl("/shop/a", [MANAGED])
    assert web.ask("GET", FOLDER).status == 403


def test_a_change_during_the_encoding_is_neither_mixed_in_nor_missed(
    web: Program, client: BlockingClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    encoded = subtrees._encoded
    changes = []

    async def after_a_change(source: Any) -> Any:
        if changes:
            await trio.to_thread.run_sync(client.set, "/shop", changes.pop())
        return await encoded(source)

    monkeypatch.setattr(subtrees, "_encoded", after_a_change)
    changes.append(b"second")
    assert values(web.ask("GET", FOLDER)) == {"/shop": "first"}
    tag = web.ask("GET", FOLDER).tag
    client.set_acl("/shop", [EVERYBODY, MANAGED])  # The next request must encode the same answer again.
    changes.append(b"third")
    assert values(web.ask("GET", f"{FOLDER}&wait=50", if_none_match=tag)) == {"/shop": "third"}


def test_waiters_share_one_answer_whose_memory_is_lent_and_comes_back(
    connect: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    encoded = subtrees._encoded
    sources = []
    monkeypatch.setattr(subtrees, "_encoded", lambda source: sources.append(source) or encoded(source))
    monkeypatch.setattr(subtrees, "_KEPT_BYTES_MAX", 500_000)
    with Server(admin_port=0) as server:
        programs = [connect(server) for _ in range(5)]
        programs[0].ask("POST", "/shop")
        for each in programs:
            each.begin_wait(FOLDER)
        with connect_blocking(server.address) as client:
            client.set("/shop", b"x" * 100_000)
        assert [len(values(each.reply())["/shop"]) for each in programs] == [100_000] * 5
        assert len(sources) == 2
        for number, each in enumerate(programs):
            each.ask("POST", f"/{number}", b"x" * 100_000)
            each.ask("GET", f"/{number}?recurse=true")
            each.link.close()
        wait_until(lambda: 400_000 < held(server)[0] < 500_000 and not held(server)[1])

    monkeypatch.setattr(subtrees, "_KEPT_S", 0.01)
    with Server(admin_port=0) as server:
        assert connect(server).ask("GET", "/?recurse=true").status == 200
        wait_until(lambda: held(server) == (0, 0))


def test_without_memory_only_a_small_folder_is_served(server: Server, web: Program, client: BlockingClient) -> None:
    wait_until(lambda: server.run(lambda service: service.replica.memory.bytes_max))
    client.create("/large", b"x" * 100_000)
    server.run(lambda service: service.replica.memory.release_for_http(-1 << 50))
    assert [web.ask("GET", target).status for target in (FOLDER, "/large?recurse=true")] == [200, 503]


# --- parameters -----------------------------------------------------------------------------------


@pytest.mark.parametrize(("name", "key"), [("children", "stat"), ("recurse", "values")])
def test_a_flag_is_read_as_people_write_it(web: Program, name: str, key: str) -> None:
    for text in ("=true", "=True", "=1", "=yes"):
        assert key in json.loads(web.ask("GET", f"/shop?{name}{text}").content)
    for text in ("=false", "=False", "=0", "=no&unknown=1"):
        assert web.ask("GET", f"/shop?{name}{text}").content == b"first"


def test_children_is_false_unless_it_says_true(web: Program) -> None:
    for text in ("", "=", "=None", "=undefined"):
        assert web.ask("GET", f"/shop?children{text}").content == b"first"


def test_recurse_needs_no_value_and_refuses_an_unclear_one(web: Program) -> None:
    assert "values" in json.loads(web.ask("GET", "/shop?recurse").content)
    for query in ("recurse=maybe", "recurse&children=true"):
        assert web.ask("GET", f"/shop?{query}").status == 400


def test_an_empty_flag_of_a_write_is_false(web: Program, client: BlockingClient) -> None:
    body = {"path": "/shop/new", "sequential": ""}
    web.link.request("POST", "/api/create", json.dumps(body), {"Authorization": "digest ann:pw"})
    assert web.reply().status == 200
    assert client.children("/shop") == ["new"]


def test_a_write_with_an_unknown_parameter_changes_nothing(web: Program, client: BlockingClient) -> None:
    before = client.exists("/shop")
    for line, words in {
        "PUT /shop?cas=0": "version=N",
        "PUT /shop?Version=0": "version=N",
        "PUT /shop?verison=0": "did you mean version?",
        "PUT /shop?version=0&x": "it takes version",
        "POST /shop/new?version=0": "a POST always fails if the znode exists",
        "POST /shop/new?ephemeral=true": "only persistent znodes",
        "DELETE /shop?recurse": "deleteall",
    }.items():
        reply = web.ask(*line.split())
        assert reply.status == 400 and words in json.loads(reply.content)["error"], line
    assert client.exists("/shop") == before


@pytest.mark.parametrize(
    ("target", "body", "words"),
    [
        ("/api/create", {"path": "/shop/new", "ephemeral": True}, "it takes path, data, acl, mode"),
        ("/api/set", {"path": "/shop", "version": 0, "Data": "eA=="}, "did you mean data?"),
        ("/api/set?version=7", {"path": "/shop", "version": 0}, "put it into the JSON body"),
        ("/api/delete", {"path": "/shop", "version": 0, "count": 1, "dry_run": True}, "no parameter 'dry_run'"),
        ("/api/copy", {"path": "/shop", "target": "/copy", "move": True}, "did you mean moves?"),
        ("/api/import?path=/shop/new&file_acl=1", {"path": "/a", "data": ""}, "did you mean file_acls?"),
        ("/api/import?path=/shop/new&old_acls=maybe", {"path": "/a", "data": ""}, "it has to be true or false"),
        ("/api/limit?duration_s=1", {"target": "ip:192.0.2.7", "rate": 1}, "put it into the JSON body"),
        ("/commands/restore?dryrun=true", {}, "did you mean dry_run?"),
        ("/commands/shed?dry_run=true", {"percentage": 100}, "no parameter 'dry_run'"),
    ],
)
def test_no_other_write_ignores_a_parameter(connect: Connect, target: str, body: object, words: str) -> None:
    with Server(admin_port=0, super_digest=digest_id(b"super:pw")) as server:
        web = connect(server, "super")
        web.ask("POST", "/shop")
        tag = web.ask("GET", "/?recurse=true").tag
        web.link.request("POST", target, json.dumps(body), {"Authorization": "digest super:pw"})
        reply = web.reply()
        assert reply.status == 400 and words in json.loads(reply.content)["error"]
        assert web.ask("GET", "/?recurse=true").tag == tag


# --- limits ---------------------------------------------------------------------------------------


def test_more_reads_of_history_than_the_port_has_slots_wait_and_hold_up_no_other_request(
    connect: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    may_end = threading.Event()
    monkeypatch.setattr(history, "reach", lambda _: may_end.wait(DEADLINE_S))
    with Server(admin_port=0, super_digest=digest_id(b"super:pw")) as server:
        crowd = [connect(server) for _ in range(descriptors.http_bounds().admin_connections + 20)]
        remote = {"Authorization": "digest super:pw", "X-Forwarded-For": "10.0.0.7"}
        for each in crowd:
            each.link.request("GET", "/api/reach", headers=remote)
        assert connect(server).ask("GET", "/", **remote).status == 200
        may_end.set()
        assert {each.reply()[:2] for each in crowd} == {(200, b"true\n")}


def held(server: Server) -> tuple[int, int]:
    return server.run(lambda service: (service.replica.memory.lent_bytes, service.port.admission.lent_descriptors))


def test_a_full_pool_refuses_waits_until_a_waiter_hangs_up(connect: Connect, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(descriptors, "waiters_bound", lambda: 2)
    with Server(admin_port=0) as server:
        ann, bob, ann_again, cat = (connect(server, user) for user in ("ann", "bob", "ann", "cat"))
        tag = cat.ask("POST", "/shop").tag
        for waiter, refused, words in ((ann, ann_again, b"for one login"), (bob, cat, b"2 requests are waiting")):
            waiter.begin_wait("/shop")
            reply = refused.ask("GET", "/shop?wait=50", if_none_match=tag)
            assert (reply.status, reply.headers["Retry-After"]) == (503, "5") and words in reply.content
        assert cat.ask("GET", "/shop?wait=50", if_none_match='"old"').status == 200
        assert server.run(lambda service: service.view.refused_http_waiters) == 2
        assert min(held(server)) == 2

        ann.link.close()
        wait_until(lambda: waiters(server) == 1)
        cat.begin_wait("/shop")
        bob.link.close()
        cat.link.close()
        wait_until(lambda: held(server) == (0, 0))
        wait_until(lambda: server.run(lambda service: not service.replica.tree.on_seal))


def test_waiters_and_clients_share_the_descriptors(connect: Connect, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(descriptors, "connections_bound", lambda: 2)
    with Server(admin_port=0) as server, connect_blocking(server.address):
        ann, bob = connect(server), connect(server, "bob")
        assert server.run(lambda service: service.port.admission.refusal_of_all()) is None
        ann.begin_wait("/none")
        assert "ulimit -n" in server.run(lambda service: service.port.admission.refusal_of_all())
        assert b"no descriptor" in bob.ask("GET", "/none?wait=50", if_none_match='"0-none"').content


def test_a_wait_is_refused_if_memory_is_short(server: Server, web: Program) -> None:
    tag = web.ask("GET", "/shop").tag
    wait_until(lambda: server.run(lambda service: service.replica.memory.bytes_max))
    server.run(lambda service: service.replica.memory.release_for_http(-1 << 50))
    reply = web.ask("GET", "/shop?wait=50", if_none_match=tag)
    assert reply.status == 503 and b"memoryBytesMax" in reply.content


def test_a_server_stops_without_waiting_for_its_waiters(server: Server, connect: Connect) -> None:
    web = connect(server)
    web.begin_wait("/none")
    server.stop()
    with pytest.raises(ConnectionError):
        web.reply()


# --- ensembles ------------------------------------------------------------------------------------


@pytest.mark.heavy
def test_a_server_that_lags_never_goes_behind_a_callers_tag(connect: Connect, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zkstore.web.app._SYNC_S", 0.3)
    monkeypatch.setattr("zkstore.web.factory.ServerView.expects_leader", lambda _: False)
    with Ensemble(3, admin_port=0) as ensemble:
        lagging, other = ensemble.followers()
        near, far = connect(ensemble.leader()), connect(lagging)
        tags = {path: near.ask("POST", path, b"old").tag for path in ("/set", "/deleted")}
        wait_until(lambda: far.ask("GET", "/deleted").status == 200)

        # This server cannot tell yet that it is cut off.
        monkeypatch.setattr("zkstore.web.factory.ServerView.is_serving", lambda _: True)
        monkeypatch.setattr("zkstore.web.factory.ServerView.has_quorum", lambda _: True)
        ensemble.partition([ensemble.leader(), other])
        tags["/set"] = near.ask("PUT", "/set", b"new").tag
        tags["/deleted"] = near.ask("DELETE", "/deleted").tag
        tags["/created"] = near.ask("POST", "/created", b"new").tag
        tags["/?recurse=true"] = near.ask("GET", "/?recurse=true").tag
        assert far.ask("GET", "/set").content == b"old"
        assert [far.ask("GET", path, if_none_match=tag).status for path, tag in tags.items()] == [503] * 4

        ensemble.heal()
        ensemble.wait_until_serving()
        monkeypatch.undo()
        assert [far.ask("GET", path, if_none_match=tag).status for path, tag in tags.items()] == [304, 404, 304, 304]


@pytest.mark.heavy
def test_a_wait_outlasts_a_new_leader_but_not_the_quorum(connect: Connect) -> None:
    with Ensemble(3, admin_port=0, keep_connections=True) as ensemble:
        follower, next_leader = ensemble.followers()
        web = connect(follower)
        web.begin_wait("/shop")
        ensemble.lead(next_leader)
        with connect_blocking(next_leader.address) as client:
            client.create("/shop", b"first")
        assert web.reply()[:2] == (200, b"first")

        web.begin_wait("/shop")
        ensemble.partition()
        assert web.reply().status == 503


@pytest.mark.heavy
@pytest.mark.parametrize("method", ["GET", "PUT"])
def test_a_server_that_lags_does_not_call_a_new_password_wrong(
    connect: Connect, monkeypatch: pytest.MonkeyPatch, method: str
) -> None:
    monkeypatch.setattr("zkstore.web.app._SYNC_S", 0.3)
    proxied = {"x_forwarded_for": "10.0.0.7"}
    with Ensemble(3, admin_port=0) as ensemble:
        lagging, other = ensemble.followers()
        ann, stranger = connect(lagging), connect(lagging, "eve")
        assert ann.ask(method, "/shop", **proxied).status == 403

        with monkeypatch.context() as patch:  # This server cannot tell yet that it is cut off.
            patch.setattr("zkstore.web.factory.ServerView.is_serving", lambda _: True)
            patch.setattr("zkstore.web.factory.ServerView.has_quorum", lambda _: True)
            ensemble.partition([ensemble.leader(), other])
            with connect_blocking(other.address) as client:
                client.create("/shop", acl=[entry(ALL, "ann")])
            assert ann.ask(method, "/shop", **proxied).status == 503

        ensemble.heal()
        ensemble.wait_until_serving()
        monkeypatch.undo()
        assert [each.ask(method, "/shop", **proxied).status for each in (ann, stranger)] == [200, 403]


# --- the sessions of writers ----------------------------------------------------------------------


def test_many_logins_write_at_once_and_the_least_recently_used_session_makes_room(
    connect: Connect, server: Server, client: BlockingClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(storage_sessions, "_SESSIONS_MAX", 100)
    for group in "ab":
        programs = [connect(server, f"{group}{number}") for number in range(100)]
        for program in programs:
            program.send("PUT", "/shop", b"new")
        assert [program.reply().status for program in programs] == [200] * 100
    wait_until(lambda: len(server.sessions) == 1 + 100)
    assert client.exists("/shop").version == 200


def test_a_write_after_its_session_has_expired_gets_another(
    web: Program, server: Server, client: BlockingClient
) -> None:
    for _ in range(3):
        assert web.ask("PUT", "/shop", b"new").status == 200
        (session_id,) = set(server.sessions) - {client.session_id}
        server.expire(session_id)


def test_long_values_of_one_login_all_arrive(connect: Connect, server: Server, client: BlockingClient) -> None:
    programs = [connect(server) for _ in range(12)]
    for number, program in enumerate(programs):
        program.send("POST", f"/shop/{number}", bytes([number]) * 900_000)
    assert [program.reply().status for program in programs] == [201] * 12
    assert all(client.get(f"/shop/{number}")[0] == bytes([number]) * 900_000 for number in range(12))


def test_an_unused_session_is_closed(connect: Connect, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zkstore.client.session.frames.PING_S_MAX", 0.02)
    monkeypatch.setattr(storage_sessions, "_UNANSWERED_PINGS_MAX", DEADLINE_S / 0.02)
    with Server(admin_port=0) as server:
        assert connect(server).ask("POST", "/shop", b"").status == 201
        monkeypatch.setattr(storage_sessions, "LINGER_S", 0)  # Earlier, it could close a session that is being opened.
        wait_until(lambda: not server.run(lambda service: service.port.inner.by_connection))
        assert server.sessions == []  # One that was only dropped would stay until it expires.


@pytest.mark.parametrize("path", ["/api/", "/api/v1/kv/shop", "/v1/kv/shop"])
def test_a_guessed_path_names_the_right_one(web: Program, path: str) -> None:
    web.link.request("GET", path)
    reply = web.reply()
    assert reply.status == 404 and STORAGE.encode() in reply.content
