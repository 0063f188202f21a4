"""What a server that has taken over does about Apache's servers that run again."""

from __future__ import annotations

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
from zkstore.server.host import boot
from zkstore.server.takeover.apache_epochs import Answer
from zkstore.server.takeover.first_segment import TakeoverRecord
from zkstore.server.takeover.old_ensemble import Age, OldEnsemble
from zkstore.server.takeover.participant_state import Place, founding_of

pytestmark = pytest.mark.trio

UNCHANGED, ELECTED_AGAIN, EXPORTED = ORDER.epoch, ORDER.epoch + 40, ORDER.epoch + 2 + EXPORT_SKIPPED_EPOCHS
MEMBER = EnsembleConfig(1, membership.parse("server.1=new1:2888:3888\nserver.2=new2:2888:3888"))
TOLD_TO_FOLLOW = replace(MEMBER, membership=membership.parse("server.9=elsewhere:2888:3888"), successor=MEMBER)


class Apaches:
    """The epochs of the servers that run, by host."""

    def __init__(self, **epochs: int | None) -> None:
        self.epochs = epochs

    async def ask_voter(self, place: Place) -> Answer:
        host, _ = place
        return Answer(host in self.epochs, self.epochs.get(host))

    ask_leader = ask_voter

    def seen_from(self, data_dir: Path, name: str = ORDER.name) -> OldEnsemble:
        order = ORDER._replace(name=name, left=(("zk3", 3888), ("observer", 3888)))
        return OldEnsemble(TakeoverRecord(founding_of(order, 0), True, order), self, data_dir)


@pytest.mark.parametrize(("epoch", "age"), [(UNCHANGED, Age.OLDER), (ELECTED_AGAIN, Age.FORKED), (None, Age.UNKNOWN)])
async def test_servers_without_an_export_stop_nothing(tmp_path: Path, epoch: int | None, age: Age) -> None:
    old = Apaches(zk1=epoch, zk2=epoch, zk3=epoch).seen_from(tmp_path)
    await old.check_start(MEMBER)
    assert list(old.running.values()) == [age] * 3


async def test_a_running_server_stops_once_most_old_voters_run_on_an_export(
    tmp_path: Path, autojump_clock: trio.testing.MockClock, caplog: pytest.LogCaptureFixture
) -> None:
    apaches, stats = Apaches(zk1=EXPORTED, observer=EXPORTED), Stats()
    old = apaches.seen_from(tmp_path)
    with trio.move_on_after(60):
        await old.watch(stats)
    assert stats.old_servers == caplog.text.count("it is the newer side. Stop zkstore's servers") == 2
    apaches.epochs["zk3"] = EXPORTED
    with trio.fail_after(60), pytest.raises(ConfigError, match="ZooKeeper is the newer side"):
        await old.watch(stats)


async def test_a_return_is_remembered_while_apache_is_down_but_not_after_the_next_takeover(tmp_path: Path) -> None:
    for apaches in (Apaches(zk1=EXPORTED, zk2=EXPORTED), Apaches()):
        with pytest.raises(ConfigError, match="ZooKeeper is the newer side"):
            await apaches.seen_from(tmp_path).check_start(MEMBER)
    await Apaches().seen_from(tmp_path, "f" * 32).check_start(MEMBER)


async def test_a_server_that_was_stopped_by_the_trial_of_an_export_says_how_it_starts_again(tmp_path: Path) -> None:
    with pytest.raises(ConfigError) as refusal:
        await Apaches(zk1=EXPORTED, zk2=EXPORTED).seen_from(tmp_path).check_start(MEMBER)
    marker = tmp_path / "returned-to-zookeeper"
    assert f"end the trial, delete {marker}," in str(refusal.value)
    marker.unlink()
    await Apaches().seen_from(tmp_path).check_start(MEMBER)


async def test_a_server_that_is_told_to_follow_begins_no_second_ensemble_but_rejoins_its_own(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    running_peers: set[int] = set()
    monkeypatch.setattr(boot, "listening_voters", lambda ensemble: running_peers)
    old = Apaches(elsewhere=ELECTED_AGAIN).seen_from(tmp_path)
    with pytest.raises(ConfigError, match="would begin a second ensemble"):
        await old.check_start(TOLD_TO_FOLLOW)
    running_peers.add(2)
    await old.check_start(TOLD_TO_FOLLOW)
    with pytest.raises(ConfigError, match="ZooKeeper is the newer side"):
        await Apaches(elsewhere=EXPORTED).seen_from(tmp_path).check_start(TOLD_TO_FOLLOW)
