"""Reads each member's lag from the health reports, which any member can gather."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from zkstore.model.zxid import txns_between
from zkstore.server.health.facts import Facts


def lags_of(reports: Iterable[Mapping[str, Any]]) -> dict[int, int]:
    """Return how many of the leader's stored txns each of its members has yet to store, by id."""
    facts = (Facts.decode(each["facts"]) for each in reports if "facts" in each)
    leader = max((each for each in facts if each.mode == "leader"), key=lambda each: each.epoch, default=None)
    if leader is None:
        return {}
    stored = {each.server_id: each.stored_zxid for each in leader.learners} | {leader.server_id: leader.stored_zxid}
    return {server_id: txns_between(zxid, max(zxid, leader.stored_zxid)) for server_id, zxid in stored.items()}
