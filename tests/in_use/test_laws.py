"""Each law notices a violation that is planted on a real server. Super's session plays the faulty command."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.in_use.drawn import Conditions, Operator
from tests.in_use.ensemble import LEAKED, BrokenLawError, EnsembleInUse
from tools.harness.in_use.bystanders import CONFIG, PASSWORD, QUEUE, STATUS, Value
from tools.harness.in_use.laws import Law
from tools.harness.in_use.replay import Znode
from tools.harness.in_use.task import Asked, Outcome
from tools.harness.in_use.users import ALICE, ANYONE, SHOP_ACL, User, for_kazoo
from zkstore.model.acl import ALL, OPEN_ACL, READ, Acl

pytestmark = pytest.mark.thorough

NOTHING = Asked()
SUCCESS = Outcome("planted", is_success=True)


@contextmanager
def breaks(
    ensemble: EnsembleInUse, law: Law, words: str, asked: Asked = NOTHING, outcome: Outcome = SUCCESS
) -> Iterator[None]:
    ensemble.ask(asked)
    with pytest.raises(BrokenLawError) as caught:
        yield
        ensemble.conclude(ensemble.check(outcome))
    assert any(each.law is law and words in each.text for each in caught.value.violations), caught.value


def test_harm_to_a_program_is_noticed(ensemble: EnsembleInUse) -> None:
    admin, bystanders = ensemble.admin, ensemble.bystanders
    reverting = Asked(wanted={STATUS: Znode(b"old", SHOP_ACL)}, reverts_until_zxid=ensemble.replay.zxid)
    with breaks(ensemble, Law.BYSTANDERS, f"replace an acknowledged write to {STATUS}", reverting):
        bystanders.act("report")
        admin.set(STATUS, b"old")
    with breaks(ensemble, Law.BYSTANDERS, "delete an acknowledged write", Asked(copies={STATUS: "/new"}, moves=True)):
        admin.create("/new", b"old")
        bystanders.act("report")
        admin.delete(STATUS)
    with breaks(ensemble, Law.BYSTANDERS, "nobody asked to create"):
        admin.create(f"{QUEUE}/job-0000000000", b"finished long ago")
    admin.delete(QUEUE, recursive=True)
    with breaks(
        ensemble, Law.BYSTANDERS, "given twice", Asked(wanted={QUEUE: Znode()}, as_of_zxid=ensemble.replay.zxid)
    ):
        admin.create(QUEUE)
    for holder in bystanders.holders:
        with breaks(ensemble, Law.BYSTANDERS, f"lost its lock {holder.path}", Asked(overwrites=("/",))):
            admin.delete(holder.path)
    bystanders.act("lock")
    with breaks(ensemble, Law.BYSTANDERS, "delete the live ephemeral", Asked(deletes=("/shop/locks",))):
        admin.delete("/shop/locks", recursive=True)
    with breaks(ensemble, Law.BYSTANDERS, "lost its session"):
        ensemble.servers.server.expire(bystanders.holders[0].session_id)
    with breaks(ensemble, Law.BYSTANDERS, "the log lacks"):
        bystanders.acknowledged.append(Value(STATUS, b"never logged"))


def test_a_change_of_access_is_noticed_however_short(ensemble: EnsembleInUse) -> None:
    admin = ensemble.admin
    for words, acl in (("anyone gains", OPEN_ACL), ("clerk loses", (ALICE.entry(),))):
        with breaks(ensemble, Law.ACCESS, words):
            admin.set_acls(CONFIG, for_kazoo(acl))
            admin.set_acls(CONFIG, for_kazoo(SHOP_ACL))
    closing = Asked(wanted={"/blog": Znode(b"secret", SHOP_ACL)}, overwrites=("/blog",), names_acls=True)
    with breaks(ensemble, Law.ACCESS, "anyone can read the restored value", closing):
        admin.set("/blog", b"secret")
        admin.set_acls("/blog", for_kazoo(SHOP_ACL))
    opening = Asked(wanted={"/blog": Znode(b"public")}, overwrites=("/blog",), names_acls=True)
    with breaks(ensemble, Law.ACCESS, "anyone can read the value that is to be replaced", opening):
        admin.set_acls("/blog", for_kazoo(OPEN_ACL))
        admin.set("/blog", b"public")
    readable = Znode(b"", (*SHOP_ACL, ANYONE.entry(READ)))
    shown_too_late = SUCCESS._replace(text=f"world:anyone gains read on {QUEUE}")
    with breaks(ensemble, Law.ACCESS, "anyone was not shown", Asked(wanted={QUEUE: readable}), shown_too_late):
        admin.set_acls(QUEUE, for_kazoo(readable.acl))
    unchosen = Asked(wanted={CONFIG: ensemble.replay.tree[CONFIG]._replace(acl=readable.acl)})
    with breaks(ensemble, Law.ACCESS, "by nobody's choice", unchosen):
        ensemble.task.shown = f"world:anyone gains read on {CONFIG}"
        admin.set_acls(CONFIG, for_kazoo(readable.acl))
    with breaks(ensemble, Law.ACCESS, "the watcher"):
        ensemble.bystanders.seen_without_login.add(Value(PASSWORD, b"the new password"))
    for words, target in (("the rate limit", "/blog/feed"), ("the refused address", "127.0.0.9")):
        with breaks(ensemble, Law.ACCESS, words):
            ensemble.request("POST", "/commands/lift", {"target": target})
    with breaks(ensemble, Law.ACCESS, "the quota"):
        admin.delete("/zookeeper/quota/blog", recursive=True)


def test_a_stored_placeholder_is_noticed(ensemble: EnsembleInUse) -> None:
    with breaks(ensemble, Law.VALUES, "placeholder of a forgotten value"):
        ensemble.admin.set(PASSWORD, b"(forgotten)....")
    for digest in ("alice:x", User("alice", "x").digest):
        with breaks(ensemble, Law.VALUES, "hidden digest"):
            ensemble.admin.set_acls(CONFIG, for_kazoo((Acl(ALL, "digest", digest),)))
    with breaks(ensemble, Law.VALUES, "the forgotten value is back"):
        ensemble.admin.set(PASSWORD, LEAKED)


def test_an_untrue_answer_is_noticed(ensemble: EnsembleInUse) -> None:
    admin, failure = ensemble.admin, Outcome("planted", is_success=False)
    both = Asked(wanted={"/one": Znode(), "/two": Znode()})
    with breaks(ensemble, Law.TRUTH, "success, but /two is missing", both):
        admin.create("/one")
    with breaks(
        ensemble, Law.TRUTH, "not say that /two", both, failure._replace(text="left out /one", has_omissions=True)
    ):
        pass
    with breaks(ensemble, Law.TRUTH, "/one is still there", Asked(deletes=("/one",))):
        pass
    with breaks(ensemble, Law.TRUTH, "/staging/new has another ACL", Asked(acls={"/staging": SHOP_ACL})):
        admin.set_acls("/staging", for_kazoo(SHOP_ACL))
    for words, last_line in (("but it has written", "nothing was done"), ("a part was done", "NoAuth at /two")):
        with breaks(ensemble, Law.TRUTH, words, outcome=failure._replace(last_line=last_line)):
            admin.set("/one", last_line.encode())
    with breaks(ensemble, Law.TRUTH, "traceback", outcome=failure._replace(text="Traceback (most recent call last):")):
        pass
    with breaks(ensemble, Law.TRUTH, "a preview has written /two", both):
        ensemble.preview("shell", "create", "/two")
    with breaks(ensemble, Law.TRUTH, "way to go on"):
        Operator(ensemble, Conditions()).send(lambda: failure._replace(last_line="Run it again to finish"))
