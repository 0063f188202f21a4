"""`letAnySaslUserDoX` names an ACL id that matches every user who has logged in by SASL."""

from contextlib import closing
from pathlib import Path

import pytest
import trio

from tests.access.callers import Caller, Target, flags
from tests.authority import Authority
from tests.interop.processes import ServerProcess
from zkstore.client.client import connect
from zkstore.errors import NoAuthError
from zkstore.model.acl import ALL, READ, WRITE, Acl, Identity, allows
from zkstore.server.config.loading import load

_FOR_ALL = (Acl(READ | WRITE, "sasl", "anyone"),)


@pytest.mark.parametrize(
    ("entry", "identity", "any_sasl_user", "may"),
    [
        (("sasl", "anyone"), ("sasl", "bob"), "anyone", True),
        (("sasl", "anyone"), ("sasl", "bob"), None, False),
        (("sasl", "anyone"), ("digest", "bob:x"), "anyone", False),
        (("sasl", "alice"), ("sasl", "anyone"), "anyone", False),
        (("x509", "CN=all"), ("sasl", "bob"), "CN=all", False),
    ],
)
def test_it_matches_only_sasl_entries_and_sasl_users(
    entry: tuple[str, str], identity: tuple[str, str], any_sasl_user: str | None, may: bool
) -> None:
    assert allows((Acl(READ, *entry),), READ, [Identity(*identity)], any_sasl_user) is may


def test_it_is_read_from_zoo_cfg_or_from_java_options(tmp_path: Path) -> None:
    (tmp_path / "zoo.cfg").write_text("dataDir=data\nletAnySaslUserDoX=anyone\n")
    by_java = {"SERVER_JVMFLAGS": "-Dzookeeper.letAnySaslUserDoX=anyone -Dzookeeper.kerberos.minReLoginTimeMs=1000"}
    by_java["JVMFLAGS"] = "-Dzookeeper.kerberos.canonicalizeHostNames=true"
    for config, warnings in (load(tmp_path / "zoo.cfg", {}, {}), load(None, {}, by_java)):
        assert (config.sasl_any_user, warnings) == ("anyone", [])


@pytest.mark.interop
def test_it_applies_to_reads_writes_history_and_http(tmp_path: Path, authority: Authority) -> None:
    more = ("--sasl-any-user", "anyone", "--sasl-passwords", "bob=secret", "--history-enabled", "true")
    with closing(ServerProcess(tmp_path / "data", *flags(authority), *more)) as server:
        server.start()
        target = Target(server.port, server.data_dir, server.log_file, authority)
        target.arrange(lambda client: client.create("/shared", b"old", acl=_FOR_ALL))

        async def use() -> None:
            async with connect(server.hosts, auth=[("sasl", b"bob:secret")]) as bob:
                _, stat = await bob.get("/shared")
                await bob.set("/shared", b"new")
                assert (await bob.history.get_at("/shared", stat.mzxid))[0] == b"old"
                with pytest.raises(NoAuthError):
                    await bob.create("/shared/child")
                await bob.create("/own", acl=(Acl(ALL, "auth", ""),))
                assert (await bob.get_acl("/own"))[0] == (Acl(ALL, "sasl", "bob"),)
            async with connect(server.hosts, auth=[("digest", b"bob:secret")]) as guest:
                with pytest.raises(NoAuthError):
                    await guest.get("/shared")

        trio.run(use)
        caller = Caller.direct("stranger", target)
        assert caller.ask("/api/v1/storage/shared").status != 200
        caller.headers["Cookie"] = caller.post(
            "/api/login", {"scheme": "sasl", "user": "bob", "password": "secret"}
        ).cookie
        assert caller.ask("/api/v1/storage/shared").body == b"new"
        assert caller.ask("/api/znode?path=/shared").status == 200
        target.arrange(lambda client: client.set_acl("/", (Acl(ALL, "sasl", "anyone"),)))
        as_bob = {"Authorization": "sasl bob:secret"}
        assert caller.ask("/commands/connections", more=as_bob).status == 200
        # The ACL names no user, and znodes are closed.
        assert caller.ask("/commands/snapshot", more=as_bob).status == 403
