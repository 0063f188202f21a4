"""What a server that has taken over does about Apache's servers that run again."""

from dataclasses import replace
from pathlib import Path

import pytest
import trio.testing

from tests.server.takeover.sample_order import ORDER
from zkstore.apache.conversion import EXPORT_SKIPPED_EPOCHS
from zkstore.consensus import membership
from zkstore.errors import ConfigError
from zkstore.replica.stats import Stats
from zkstore.server.config.ensemble_config import EnsembleConfig
from zkstore.server.config.ensemble_settings import EnsembleSettings
from zkstore.server.host import boot
from zkstore.server.takeover.apache_epochs import Answer
from zkstore.server.takeover.first_segment import TakeoverRecord
from zkstore.server.takeover.old_ensemble import OldEnsemble, check_empty_start, check_marker, check_start
from zkstore.server.takeover.participant_state import Place, founding_of

pytestmark = pytest.mark.trio

UNCHANGED, ELECTED_AGAIN, EXPORTED = ORDER.epoch, ORDER.epoch + 40, ORDER.epoch + 2 + EXPORT_SKIPPED_EPOCHS
MEMBER = EnsembleConfig(1, membership.parse("server.1=new1:2888:3888\nserver.2=new2:2888:3888"))
TOLD_TO_FOLLOW = replace(MEMBER, membership=membership.parse("server.9=elsewhere:2888:3888"), successor=MEMBER)
WITH_OBSERVER = ORDER._replace(left=(("zk3", 3888), ("observer", 3888)))
RECORD = TakeoverRecord(founding_of(WITH_OBSERVER, 0), True, WITH_OBSERVER)


class Apaches:
    """The epochs of the servers that run, by host."""

    def __init__(self, **epochs: int | None) -> None:
        self.epochs = epochs

    async def ask_voter(self, place: Place) -> Answer:
        host, _ = place
        return Answer(host in self.epochs, self.epochs.get(host))

    ask_leader = ask_voter


@pytest.fixture(autouse=True)
def running_voters(monkeypatch: pytest.MonkeyPatch) -> set[int]:
    """The other zkstore voters that run."""
    ids: set[int] = set()
    monkeypatch.setattr(boot, "listening_voters", lambda ensemble: ids)
    return ids


@pytest.mark.parametrize("epoch", [UNCHANGED, ELECTED_AGAIN, EXPORTED, None])
async def test_a_running_server_only_reports_whatever_answers(
    epoch: int | None, autojump_clock: trio.testing.MockClock, caplog: pytest.LogCaptureFixture
) -> None:
    apaches = Apaches(zk1=epoch, zk2=epoch, zk3=epoch, observer=epoch)
    stats = Stats()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(OldEnsemble(apaches).watch, WITH_OBSERVER, stats)
        await trio.sleep(60)
        assert stats.old_servers == 4
        apaches.epochs.clear()
        await trio.sleep(60)
        assert stats.old_servers == 0
        nursery.cancel_scope.cancel()
    (message,) = caplog.messages
    assert "zk3:3888" in message and "newer" not in message


@pytest.mark.parametrize("epoch", [UNCHANGED, ELECTED_AGAIN, None])
async def test_a_start_is_refused_only_once_most_old_voters_run_on_an_export(epoch: int | None) -> None:
    apaches = Apaches(zk1=EXPORTED, zk2=epoch, zk3=epoch, observer=EXPORTED)
    await check_start(RECORD, MEMBER, apaches)
    apaches.epochs["zk3"] = EXPORTED
    with pytest.raises(ConfigError, match="runs on an export at zk1:3888, zk3:3888"):
        await check_start(RECORD, MEMBER, apaches)


@pytest.mark.parametrize("epoch", [ELECTED_AGAIN, EXPORTED])
async def test_a_server_begins_no_ensemble_beside_a_later_leader_that_it_is_told_to_follow(epoch: int) -> None:
    await check_start(RECORD, TOLD_TO_FOLLOW, Apaches(elsewhere=UNCHANGED))
    with pytest.raises(ConfigError, match="leads at elsewhere:2888"):
        await check_start(RECORD, TOLD_TO_FOLLOW, Apaches(elsewhere=epoch))


@pytest.mark.parametrize("is_retired", [False, True])
async def test_no_start_is_refused_if_a_voter_runs_or_the_old_servers_are_retired(
    is_retired: bool, running_voters: set[int], tmp_path: Path
) -> None:
    apaches = Apaches(zk1=EXPORTED, zk2=EXPORTED, zk3=EXPORTED, elsewhere=EXPORTED)
    with pytest.raises(ConfigError, match="second, empty ensemble"):
        await check_empty_start(RECORD, MEMBER, apaches, tmp_path)
    member = replace(MEMBER, settings=EnsembleSettings(old_servers_retired=is_retired))
    if not is_retired:
        running_voters.add(2)
    await check_start(RECORD, member, apaches)
    await check_start(RECORD, replace(TOLD_TO_FOLLOW, successor=member), apaches)
    await check_empty_start(RECORD, member, apaches, tmp_path)


async def test_a_marker_of_release_0_9_0_counts_until_the_next_takeover(tmp_path: Path) -> None:
    check_marker(RECORD, tmp_path)
    (tmp_path / "returned-to-zookeeper").write_text(f"{ORDER.name}\n")
    with pytest.raises(ConfigError, match=r"delete \S+/returned-to-zookeeper"):
        check_marker(RECORD, tmp_path)
    check_marker(RECORD._replace(order=ORDER._replace(name="f" * 32)), tmp_path)
