"""An undo leaves the servers' own records alone, and names each quota that it changes."""

import pytest

from tests.history.logs import Log
from zkstore.errors import StorageError
from zkstore.history import undo
from zkstore.history.deletions import Selection
from zkstore.model.client_limits import LIMITS
from zkstore.model.forget_requests import FORGOTTEN


@pytest.mark.parametrize("top", [LIMITS.decode(), FORGOTTEN.decode()])
def test_no_undo_touches_limits_refusals_or_forget_records(top: str) -> None:
    log = Log(f"+/a +{top} +{top}/old -/a -{top}/old +{top}/new ={top}")
    for reverted in (undo.since(log, b"/", 3), undo.of_deletion(log, Selection(b"/", 4, 5))):
        assert [step.path for step in reverted.plan.steps] == ["/a"]
    with pytest.raises(StorageError, match="only the servers' own znodes"):
        undo.of_txn(log, 6)


def test_a_quota_changes_only_if_it_is_selected_and_then_with_a_warning() -> None:
    log = Log("+/a =/a _/zookeeper/quota/a _/zookeeper/quota/a/zookeeper_limits")
    assert [step.path for step in undo.since(log, b"/a", 1).plan.steps] == ["/a"]
    assert undo.since(log, b"/", 1).warnings == ["this undo removes the quota of /a"]
