"""The enumeration of corruptions is complete."""

from collections import Counter
from random import Random

import pytest

from tools.crash.corruption.damage import DirectoryDamage, damages, unreadable
from tools.crash.corruption.sample_store import Sample


@pytest.fixture(scope="module", params=["stopped", "crashed"])
def sample(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Sample:
    return Sample(tmp_path_factory.mktemp("damage"), request.param)


@pytest.fixture(scope="module")
def all_(sample: Sample) -> list[DirectoryDamage]:
    return list(damages(sample, Random(0), flips=200))


def test_every_file_is_corrupted_in_every_way(sample: Sample, all_: list[DirectoryDamage]) -> None:
    kinds: dict[str, set[str]] = {}
    for damage in all_:
        kinds.setdefault(damage.file, set()).add(damage.kind)
    assert set(sample.files) <= set(kinds)
    whole = {"missing", "empty", "foreign", "random", "zeros", "truncated", "zeroed sector"}
    assert all(whole <= kinds[file] for file in sample.files)
    log = {"meta bit", "page's head", "failing read", "half a page", "page turned over", "another's"}
    assert log <= kinds["log/data.mdb"]
    assert "older" in kinds["log/data.mdb"] | kinds["log/journal"]
    assert {file for file in kinds if file.startswith("snapshots")}


def test_every_bit_that_lmdb_reads_of_its_meta_pages_is_flipped(sample: Sample, all_: list[DirectoryDamage]) -> None:
    for file in ("log/data.mdb", "tree/data.mdb"):
        turned = [damage for damage in all_ if (damage.file, damage.kind) == (file, "meta bit")]
        assert len({damage.changes for damage in turned}) == 2 * (168 * 8 + 4096 - 168)


def test_every_damage_changes_something(sample: Sample, all_: list[DirectoryDamage]) -> None:
    for damage in all_:
        for file, content, at in damage.changes:
            was = sample.files.get(file)
            if at is not None and was is not None and content is not None:
                was = was[at : at + len(content)]
            assert content != was, damage


def test_a_corrupt_snapshot_comes_with_a_missing_checkpoint_so_that_it_is_read(all_: list[DirectoryDamage]) -> None:
    corrupted = [damage for damage in all_ if damage.is_read]
    assert {damage.file.partition("/")[0] for damage in corrupted} == {"snapshots"}
    assert all(damage.changes[-1] == ("tree/data.mdb", None, None) for damage in corrupted)


def test_every_part_is_restored_or_lost_in_every_combination(sample: Sample, all_: list[DirectoryDamage]) -> None:
    told = {damage.file for damage in all_ if damage.kind == "mixture"}
    assert {"log/ older", "tree/ older", "snapshots/ missing", "log/ older, tree/ older"} <= told
    assert len(told) > 3**3
    may_be_older = {damage.file for damage in all_ if damage.may_be_older}
    for text in may_be_older:
        assert "log/ older" in text or ("log/ missing, tree/ older" in text and "clean older" in text)
        assert "tree/" in text and "snapshots/" in text and "log-end" in text
    assert may_be_older


def test_every_page_is_made_unreadable_once(sample: Sample) -> None:
    pages = Counter(damage.file for damage in unreadable(sample))
    assert pages["log/data.mdb"] == len(sample.files["log/data.mdb"]) // 4096
    assert set(pages) == set(sample.files) - {"clean", "log/journal", "log/generation"}
