"""The text of /zookeeper/config, as servers write it and as earlier releases have stored it."""

from tests.replica.ensemble import Ensemble
from zkstore.consensus.membership import parse
from zkstore.model.paths import CONFIG
from zkstore.model.record import data_of


def configs(ensemble: Ensemble) -> set[bytes | None]:
    return {data_of(node.tree.records[CONFIG]) for node in ensemble.nodes.values()}


def test_a_new_ensemble_does_not_reconfigure_itself() -> None:
    ensemble = Ensemble(1, 2, 3)
    ensemble.settle()
    (founded,) = configs(ensemble)
    assert founded and b"#" not in founded
    ensemble.pass_time(130_000)
    assert configs(ensemble) == {founded}


def test_the_comment_that_earlier_releases_have_stored_is_passed_over() -> None:
    line = "server.1=h:2888:3888:participant;0.0.0.0:2181"
    assert parse(f"{line}\n# ensembleVersion=6\nversion=100000002").format() == f"{line}\nversion=100000002"
