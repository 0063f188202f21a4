"""The stored formats of deploys: a target's report, and a trial's record, offers and turns."""

import json
from contextlib import suppress
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zkstore.deploy.formats import trials
from zkstore.deploy.formats.pushed_versions import PushedVersion, is_path
from zkstore.deploy.formats.reports import Answer, Kind, Report, Verdict, head_count
from zkstore.deploy.formats.trials import Change, Record, TrialStep, TrialTurn
from zkstore.model import offer_names
from zkstore.model.forgetting import ForgetTarget

SAMPLES = Path(__file__).parents[3] / "data/samples/folders"
PUSHED = PushedVersion("3fa9c1", 1_799_400_000_000)
OLD = Report("/shop/nginx", 0x100000007, "the check failed with status 1", "web1")
ANSWER = Answer(0x10000000E, Verdict.FAILED, "the check failed with status 1")
NEW = Report(
    "/shop/nginx",
    0x100000007,
    "",
    "web1",
    "5f0c9a7e31d2b846",
    Kind.FOLLOWER,
    "/etc/nginx/live",
    2**56 + 1,
    PUSHED,
    ANSWER,
)
CHANGES = {"/shop/old": Change.GONE, "/shop/conf.d": Change.FOLDER, "/shop/conf.d/site.conf": Change.FILE}
STORED = {
    "report-1": OLD,
    "report-1-member-1": NEW,
    "trial-1": Record("/shop", CHANGES, PUSHED),
    "turn-1": TrialTurn("trial-100000000000001", TrialStep.CHECK),
}

names = st.text(min_size=1) | st.sampled_from(["%2F", "%25", "%252F", "%", "trials", ".zkstore-offer%2Fa"])
znode_paths = st.lists(names, min_size=1, max_size=3).map(lambda each: "/" + "/".join(each)).filter(is_path)
versions = st.builds(PushedVersion, st.none() | st.text(), st.none() | st.integers(0, 2**47), st.booleans())
answers = st.builds(Answer, st.integers(), st.sampled_from(Verdict), st.text(), st.booleans())
anything = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text() | st.just("\ud800"),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(st.text(), inner, max_size=2),
    max_leaves=3,
)


@pytest.mark.parametrize("name", STORED)
def test_each_sample_opens_and_is_written_the_same(name):
    stored, value = (SAMPLES / name).read_bytes(), STORED[name]
    assert type(value).decode(stored) == value
    assert value.encode() == stored


@given(st.text(), st.integers(), st.sampled_from(Kind), st.none() | versions, st.none() | answers)
def test_a_report_keeps_any_text_and_the_fields_of_version_1(text, number, kind, runs, answer):
    report = Report(text, number, text, text, "a1", kind, text, number, runs, answer)
    assert Report.decode(report.encode()) == report
    old = {"version": 1, "path": text, "zxid": number, "problem": text, "host": text}
    assert json.loads(report.encode()).items() >= old.items()


@given(st.dictionaries(znode_paths, st.sampled_from(Change)), versions)
def test_a_record_keeps_any_paths(changes, pushed):
    assert Record.decode(Record("/", changes, pushed).encode()) == Record("/", changes, pushed)


@given(st.sampled_from(sorted(STORED)), st.data())
def test_any_damaged_field_gives_a_value_error_or_a_usable_value(name, data):
    fields = inner = json.loads((SAMPLES / name).read_bytes())
    key = data.draw(st.sampled_from(sorted(inner)))
    while isinstance(inner[key], dict) and data.draw(st.booleans()):
        inner = inner[key]
        key = data.draw(st.sampled_from(sorted(inner)))
    inner[key] = data.draw(anything)
    kind, value = type(STORED[name]), None
    with suppress(ValueError):
        value = kind.decode(json.dumps(fields).encode())
    if value is not None:
        assert kind.decode(value.encode()) == value
    if isinstance(value, Report):
        assert f"{value.name} {value.path} {value.problem} {value.runs and value.runs.text}".encode()


@pytest.mark.parametrize("kind", [Report, Record, TrialTurn])
@pytest.mark.parametrize("data", [None, b"", b"idle", b"\xff", b"[" * 100_000, b"7", b'{"version": 1}'], ids=range(7))
def test_other_data_is_refused(kind, data):
    with pytest.raises(ValueError, match=r"no report|damaged"):
        kind.decode(data)


@pytest.mark.parametrize("kind", [Report, Record, TrialTurn])
def test_a_later_version_is_refused_with_advice(kind):
    with pytest.raises(ValueError, match="needs a newer zkstore; upgrade"):
        kind.decode(b'{"version": 2}')


@pytest.mark.parametrize("change", [{"version": 2}, {"id": "../x"}, {"id": ""}, {"kind": "sidecar"}])
def test_a_target_that_is_not_understood_keeps_its_old_fields_and_gets_no_id(change):
    fields = json.loads(NEW.encode())
    fields["member"] |= change
    assert Report.decode(json.dumps(fields).encode()) == Report(*NEW[:4])


@pytest.mark.parametrize("path", ["/other", "/shopping", "/shop/../etc", "/shop//a", "shop/a"])
def test_a_record_may_change_only_valid_paths_within_its_own(path):
    with pytest.raises(ValueError, match="damaged"):
        Record.decode(Record("/shop", {path: Change.FILE}).encode())


def test_a_turn_may_name_only_a_record():
    with pytest.raises(ValueError, match="damaged"):
        TrialTurn.decode(TrialTurn("trial-1/../../x", TrialStep.CHECK).encode())


def test_the_workers_of_a_program_count_once_for_each_host_and_path():
    worker = NEW._replace(kind=Kind.PROGRAM)
    assert head_count([OLD, OLD, worker, worker, worker._replace(host="web2"), worker._replace(path="/a")]) == 5


@given(znode_paths, st.integers(-(2**63), 2**63 - 1))
def test_an_offer_is_a_child_of_trials_whose_name_gives_its_file(file, session_id):
    trial = trials.record_name(session_id)
    offer = trials.offer_path("/hosts", trial, file)
    assert is_path(offer)
    assert offer.rpartition("/")[0] == "/hosts/trials"
    assert offer_names.offered_file(offer.encode()) == file.encode()
    assert all(map(trials.is_trial_path, [offer, trials.record_path("/", trial), trials.turn_path("/hosts", "a1")]))
    assert not trials.is_trial_path(f"/hosts/{trial}")


@given(znode_paths, znode_paths, st.booleans())
def test_forget_covers_an_offer_exactly_if_it_covers_its_file(top, rest, with_subtree):
    target = ForgetTarget(f"/shop{top}".encode(), with_subtree)
    for file in (f"/shop{top}", f"/shop{top}{rest}", f"/shop{top}x", f"/shop{rest}"):
        offer = trials.offer_path("/hosts", "trial-1", file).encode()
        assert target.covers(offer) == target.covers(file.encode())
        assert target.may_occur_in(offer) or not target.covers(offer)
        assert ForgetTarget(b"/hosts", with_subtree=True).covers(offer)
