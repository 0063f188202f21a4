"""Which requests may wait for a change, and what their places cost."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zkstore.net.http.messages import HttpError
from zkstore.net.http.waiter_pool import WaiterPool


class CountedBudget:
    def __init__(self, left: int) -> None:
        self.left = left

    def reserve(self) -> str | None:
        if not self.left:
            return "no memory"
        self.left -= 1
        return None

    def release(self) -> None:
        self.left += 1


STEPS = st.tuples(st.sampled_from(["begin", "begin", "end", "remove"]), st.integers(0, 7), st.sampled_from("abc"))


@given(st.lists(STEPS, max_size=60), st.integers(0, 6))
def test_only_the_requests_that_wait_now_make_the_pool_refuse(steps: list[tuple[str, int, str]], places: int) -> None:
    pool = WaiterPool(4)
    pool.budget = budget = CountedBudget(places)
    waiting: dict[int, str] = {}
    for step, connection, login in steps:
        if step != "begin":
            waiting.pop(connection, None)
            (pool.end_wait if step == "end" else pool.remove)(connection)
        elif connection in waiting or (len(waiting) < min(4, places) and [*waiting.values()].count(login) < 2):
            pool.begin_wait(connection, [login])
            waiting.setdefault(connection, login)
        else:
            with pytest.raises(HttpError, match=r"503.*ask another server"):
                pool.begin_wait(connection, [login])
        assert all(each in pool for each in waiting)
        assert len(pool) == places - budget.left <= 4


def test_a_made_up_password_beside_a_certificate_gives_no_further_places() -> None:
    pool = WaiterPool(2)
    pool.begin_wait(1, ["certificate", "one"])
    with pytest.raises(HttpError, match="the limit for one login"):
        pool.begin_wait(2, ["certificate", "two"])
