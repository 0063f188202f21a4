"""Power cuts during every load: no acknowledged write is lost, and no discarded write comes back."""

from pathlib import Path

import pytest

from tools.crash.powercut import loads
from tools.crash.powercut.campaign import Campaign, PowerCut, cut_points, image_of
from tools.crash.powercut.events import Marker, Recording

IMAGES = 60
IMAGES_LONG = 4_000
SEEDS_LONG = 3


def wrong(recording: Recording, scratch: Path, images: int, seed: int = 0) -> list[str]:
    """Return the problems found in up to `images` disk images."""
    campaign = Campaign(recording, scratch, seed=seed)
    found = [f"{finding.plan}: {finding.message}" for finding in campaign.run(images)]
    assert campaign.tally.images > 20
    assert campaign.tally.judged >= campaign.tally.images
    return found


@pytest.mark.parametrize("load", loads.LOADS)
def test_a_load_survives_power_cuts(load: str, tmp_path: Path) -> None:
    recording = loads.record(load, 0, tmp_path / "recorded")
    assert wrong(recording, tmp_path / "image", IMAGES) == []


@pytest.mark.parametrize("kind", ["nothing", "drawn"])
@pytest.mark.parametrize("load", ["appends", "checkpoints", "installs"])
def test_a_start_after_a_power_cut_survives_another_one(load: str, kind: str, tmp_path: Path) -> None:
    recording = loads.record(load, 1, tmp_path / "recorded")
    promised = [number for number, event in enumerate(recording.events) if isinstance(event, Marker)]
    plan = PowerCut(promised[len(promised) // 2] + 1, kind, 5)
    recovery = loads.record_recovery(recording, plan, tmp_path / "recorded")
    assert wrong(recovery, tmp_path / "image", IMAGES) == []


@pytest.mark.parametrize("seed", [0, 1])
def test_a_corrupt_member_that_starts_empty_knows_that_it_lost_data(seed: int, tmp_path: Path) -> None:
    recording = loads.record(loads.DAMAGED_MEMBER, seed, tmp_path / "recorded")
    assert wrong(recording, tmp_path / "image", IMAGES, seed) == []


@pytest.mark.long
@pytest.mark.parametrize("seed", range(SEEDS_LONG))
@pytest.mark.parametrize("load", loads.LOADS)
def test_a_load_survives_many_power_cuts(load: str, seed: int, tmp_path: Path) -> None:
    recording = loads.record(load, seed, tmp_path / "recorded")
    assert wrong(recording, tmp_path / "image", IMAGES_LONG, seed) == []
    for number in sorted(cut_points(recording.events))[:: max(1, len(recording.events) // 20)]:
        recovery = loads.record_recovery(recording, PowerCut(number, "drawn", seed), tmp_path / "recorded")
        assert wrong(recovery, tmp_path / "image", IMAGES_LONG // 20, seed) == []


def test_images_of_the_same_content_are_started_once(tmp_path: Path) -> None:
    recording = loads.record("first start", 0, tmp_path / "recorded")
    campaign = Campaign(recording, tmp_path / "image")
    assert list(campaign.run(120)) == []
    assert campaign.tally.images < campaign.tally.judged / 2


def test_a_plan_makes_the_same_image_again(tmp_path: Path) -> None:
    recording = loads.record("appends", 0, tmp_path / "recorded")
    recording.save(tmp_path / "saved")
    plan = PowerCut(sorted(cut_points(recording.events))[40], "drawn", 12)
    assert image_of(recording, plan) == image_of(Recording.load(tmp_path / "saved"), plan)


def test_checkpoints_are_corrupted_where_there_is_a_fallback(tmp_path: Path) -> None:
    campaign = Campaign(loads.record("checkpoints", 0, tmp_path / "recorded"), tmp_path / "image")
    assert list(campaign.run(250)) == []
    assert campaign.tally.second_ways > 0


def test_the_marker_of_an_install_holds_the_received_znodes(tmp_path: Path) -> None:
    recording = loads.record("installs", 0, tmp_path / "recorded")
    installs = [event.value for event in recording.events if isinstance(event, Marker) and event.kind == "install"]
    assert [b"/" in dict(rows) for _zxid, _digest, _crc, rows, _sessions in installs] == [True, True]
