from tools.harness.fake_apache import formats
from zkstore.apache import txns
from zkstore.apache.tree import ApacheTree, RawStat, node_digest, split

SESSION = 0x0100000000000001


def empty() -> ApacheTree:
    tree = ApacheTree()
    for path in (b"", b"/zookeeper", b"/zookeeper/quota"):
        tree.load(path, bytes(4) + b"\xff" * 8 + bytes(60))
    return tree


def stat_of(tree: ApacheTree, path: bytes) -> RawStat:
    return split(tree.nodes[path])[1]


def applied(tree: ApacheTree, body: bytes) -> int | None:
    return txns.apply(tree, txns.header_of(body), body)


def test_the_digest_of_an_empty_tree_is_the_one_that_every_server_logs() -> None:
    assert empty().wrapped_digest == 1371985504


def test_what_lies_below_zookeeper_does_not_count() -> None:
    assert node_digest(b"/zookeeper/quota", bytes(4) + b"\xff" * 8 + bytes(60)) == 0


def test_a_create_gives_the_digest_that_its_entry_names() -> None:
    tree = empty()
    body = bytes.fromhex(
        "0100000000000001 00000001 0000000100000002 0000018bcfe56800 00000001"
        "00000002 2f61 00000001 78 00000001 0000001f 00000005 776f726c64 00000006 616e796f6e65 00 00000001"
        "00000002 000000015d492c56"
    )
    assert applied(tree, body) == 0x15D492C56 == tree.wrapped_digest


def test_a_create_of_a_znode_that_exists_changes_its_acl_and_raises_its_parent() -> None:
    tree = empty()
    applied(tree, formats.body(5, formats.CREATE, formats.create("/a", b"old", formats.OPEN, 1)))
    content, before = split(tree.nodes[b"/a"])
    applied(tree, formats.body(9, formats.CREATE, formats.create("/a", b"new", [(1, "world", "anyone")], 3)))
    after = stat_of(tree, b"/a")
    assert tree.nodes[b"/a"].startswith(content)
    assert after._replace(acl_or_lengths=0) == before._replace(acl_or_lengths=0)
    assert tree.acls[after.acl_key] == ((1, "world", "anyone"),)
    assert (stat_of(tree, b"").created, stat_of(tree, b"").pzxid) == (3, 9)


def test_a_parent_is_never_set_back() -> None:
    tree = empty()
    applied(tree, formats.body(9, formats.CREATE, formats.create("/b", b"", formats.OPEN, 7)))
    root = tree.nodes[b""]
    applied(tree, formats.body(5, formats.CREATE2, formats.create("/a", b"", formats.OPEN, 2)))
    applied(tree, formats.body(6, formats.DELETE, formats.delete("/a")))
    assert tree.nodes[b""] == root


def test_deleting_a_missing_znode_still_updates_the_parent() -> None:
    tree = empty()
    applied(tree, formats.body(9, formats.DELETE, formats.delete("/gone")))
    assert stat_of(tree, b"").pzxid == 9


def test_txns_for_missing_znodes_are_ignored() -> None:
    tree = empty()
    for kind, record in (
        (formats.CREATE, formats.create("/no/child", b"", formats.OPEN, 1)),
        (formats.DELETE, formats.delete("/no/child")),
        (formats.SET_DATA, formats.set_data("/no", b"x", 1)),
        (formats.SET_ACL, formats.set_acl("/no", formats.OPEN, 1)),
    ):
        applied(tree, formats.body(5, kind, record))
    assert tree.wrapped_digest == 1371985504


def test_a_multi_with_one_failure_in_it_does_nothing() -> None:
    tree = empty()
    parts = [(formats.CREATE, formats.create("/a", b"", formats.OPEN, 1)), (formats.ERROR, formats.i32(-101))]
    applied(tree, formats.body(5, formats.MULTI, formats.multi(*parts)))
    assert b"/a" not in tree.nodes


def test_the_parts_of_a_multi_have_its_zxid() -> None:
    tree = empty()
    parts = [
        (formats.CREATE, formats.create("/a", b"", formats.OPEN, 1)),
        (formats.CREATE, formats.create("/a/b", b"", formats.OPEN, 1)),
        (formats.CHECK, formats.buffer(b"/a") + formats.i32(0)),
        (formats.SET_DATA, formats.set_data("/a", b"x", 1)),
        (formats.DELETE, formats.delete("/a/b")),
    ]
    applied(tree, formats.body(5, formats.MULTI, formats.multi(*parts)))
    assert stat_of(tree, b"/a")[:2] == (5, 5)
    assert b"/a/b" not in tree.nodes


def test_closing_a_session_deletes_listed_and_unlisted_ephemerals() -> None:
    tree = empty()
    applied(tree, formats.body(1, formats.CREATE_SESSION, formats.i32(30000), session_id=SESSION))
    for number, name in enumerate(("/listed", "/not"), 1):
        record = formats.create(name, b"", formats.OPEN, number, ephemeral=True)
        applied(tree, formats.body(1 + number, formats.CREATE, record, session_id=SESSION))
    assert tree.sessions == {SESSION: 30000}
    record = formats.close_session(["/listed", "/never"])
    applied(tree, formats.body(4, formats.CLOSE_SESSION, record, session_id=SESSION))
    assert tree.sessions == {}
    assert set(tree.nodes) == {b"", b"/zookeeper", b"/zookeeper/quota"}


def test_a_session_is_closed_by_an_entry_without_paths_and_with_a_digest_or_none() -> None:
    for digest in (None, 5):
        tree = empty()
        tree.sessions[7] = 1
        assert applied(tree, formats.body(4, formats.CLOSE_SESSION, b"", digest=digest)) == digest
        assert tree.sessions == {}


def test_ephemerals_without_a_session_are_orphans_and_containers_and_ttl_znodes_are_not() -> None:
    tree = empty()
    applied(tree, formats.body(1, formats.CREATE, formats.create("/e", b"", formats.OPEN, 1, ephemeral=True)))
    applied(tree, formats.body(2, formats.CREATE_TTL, formats.create_ttl("/t", b"", formats.OPEN, 2, 1000)))
    applied(tree, formats.body(3, formats.CREATE_CONTAINER, formats.create_container("/c", b"", formats.OPEN, 3)))
    assert tree.orphans() == [b"/e"]
    tree.sessions[7] = 1
    assert tree.orphans() == []


def test_a_create_from_before_3_4_counts_the_child_itself() -> None:
    tree = empty()
    applied(tree, formats.body(3, formats.CREATE, formats.create_old("/a", b"", formats.OPEN)))
    applied(tree, formats.body(4, formats.CREATE, formats.create_old("/b", b"", formats.OPEN)))
    assert stat_of(tree, b"").created == 2


def test_java_writes_characters_beyond_the_16_bits_as_two() -> None:
    assert txns.java_text("a𝄞".encode()) == "a𝄞"
    assert txns.java_text(b"a\xed\xa0\xb4\xed\xb4\x9e") == "a𝄞"
    assert txns.java_text(b"a\xff") == "a�"
