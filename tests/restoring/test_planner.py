"""What plans leave alone, and what their previews say."""

import pytest

from tests.restoring.records import APP, OPS, znode
from zkstore.errors import StorageError
from zkstore.model.acl import ALL, OPEN_ACL, Acl, digest_id, redact
from zkstore.model.forgetting import placeholder
from zkstore.restoring import interim_acls, planner, preview
from zkstore.restoring.planner import RecordChange


def steps(plan):
    return [f"{step.verb.value} {step.path}" for step in plan.steps]


@pytest.mark.parametrize("secret", [b"1234", b"a much longer password"])
def test_a_forgotten_value_is_never_stored(secret):
    forgotten = znode(data=placeholder(secret))
    plan = planner.plan(
        [
            RecordChange(b"/leaf", None, forgotten),
            RecordChange(b"/live", znode(APP, b"new secret"), forgotten),
            RecordChange(b"/parent", None, forgotten),
            RecordChange(b"/parent/child", None, znode(data=b"8")),
        ]
    )
    assert [(step.path, step.data) for step in plan.steps] == [("/parent", b""), ("/parent/child", b"8")]
    assert [each.path for each in plan.omissions] == ["/leaf", "/live", "/parent"]


def test_a_byte_that_only_looks_forgotten_is_created_with_a_caution_but_replaces_no_value():
    plan = planner.plan([RecordChange(b"/a", None, znode(data=bytes([40])))])
    assert (steps(plan), len(preview.of(plan).cautions)) == (["create /a"], 1)
    assert not planner.plan([RecordChange(b"/a", znode(data=b"new"), znode(data=bytes([40])))]).steps


def test_a_hidden_digest_is_refused():
    planner.check_digests(planner.plan([RecordChange(b"/a", None, znode(APP))]))
    with pytest.raises(StorageError, match="/a would get the ACL entry digest:app:x"):
        planner.check_digests(planner.plan([RecordChange(b"/a", None, znode(redact(APP)))]))


def test_an_interim_acl_in_a_backup_is_not_restored():
    [step] = planner.plan([RecordChange(b"/a", None, znode(interim_acls.without_create(APP)))]).steps
    assert step.acl == APP


def test_a_live_ephemeral_keeps_its_name_and_its_parents():
    plan = planner.plan(
        [
            RecordChange(b"/leader", znode(owner=7), znode()),
            RecordChange(b"/leader/old", None, znode()),
            RecordChange(b"/locks", znode(), None),
            RecordChange(b"/locks/held", znode(owner=7), None),
            RecordChange(b"/once-ephemeral", znode(), znode(owner=7)),
        ]
    )
    assert steps(plan) == ["delete /once-ephemeral"]
    assert [each.path for each in plan.omissions] == ["/leader", "/leader/old"]
    assert preview.of(plan).ephemerals == ["live ephemerals stay, and so do the znodes above them: /locks/held"]


@pytest.mark.parametrize(
    ("path", "now", "then", "verbs", "is_conflict"),
    [
        ("/missing", None, znode(APP, b"old"), ["create"], False),
        ("/new", znode(czxid=2), None, [], False),
        ("/equal", znode(APP, b"old", czxid=2), znode(APP, b"old"), [], False),
        ("/recreated-open", znode(czxid=2), znode(APP, b"old"), ["set", "setAcl"], False),
        ("/recreated-closed", znode(APP, czxid=2), znode(OPEN_ACL, b"old"), ["set"], True),
        ("/recreated-by-others", znode(OPS, czxid=2), znode(APP, b"old"), [], True),
        ("/opened-on-purpose", znode(czxid=2, aversion=1), znode(APP, b"old"), [], True),
        ("/emptied-on-purpose", znode(czxid=2, version=1), znode(data=b"old"), [], True),
        ("/job-0000000001", znode(czxid=2), znode(data=b"old"), [], True),
        ("/queue", znode(data=b"new", czxid=2), znode(data=b"old", counter=9), ["advance"], True),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_merge_overwrites_nothing_and_opens_nothing(path, now, then, verbs, is_conflict):
    plan = planner.merge([RecordChange(path.encode(), now, then)])
    assert steps(plan) == [f"{verb} {path}" for verb in verbs]
    assert bool(plan.omissions) == is_conflict


def test_a_preview_tells_two_passwords_apart_and_shows_no_digest():
    rotated = (Acl(ALL, "digest", digest_id(b"app:new")),)
    plan = planner.plan([RecordChange(b"/db", znode(rotated), znode(APP)), RecordChange(b"/db/url", None, znode())])
    assert [sentence for kind in preview.of(plan) for sentence in kind] == [
        "digest:app loses all permissions on /db",
        "digest:app with another password gains all permissions on /db",
        "world:anyone gets all permissions on the new /db/url",
    ]


@pytest.mark.parametrize(("counter", "is_announced"), [(100, False), (50_000, True)])
def test_a_preview_announces_a_queue_that_will_refuse_its_producer(counter, is_announced):
    assert bool(preview.of(planner.plan([RecordChange(b"/q", None, znode(counter=counter))])).cautions) == is_announced
