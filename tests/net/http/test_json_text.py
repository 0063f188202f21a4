"""Streamed JSON responses."""

import json
from collections.abc import Iterator

from zkstore.net.http import json_text


def test_lazy_values_come_in_short_pieces_even_where_they_hold_nothing() -> None:
    pairs = {"hidden": [[]] * 50, "some": [[], [1, 2], [], [3]], "none": [], "more": [[4]]}
    fields = {
        "arrays": json_text.Entries((key, json_text.Batches(lists)) for key, lists in pairs.items()),
        "items": iter([None] * 50 + [5, None, 6]),
    }
    content = json_text.streamed_response(fields, 200, {}).content
    assert isinstance(content, Iterator)
    pieces = list(content)
    assert json.loads(b"".join(pieces)) == {"arrays": {"some": [1, 2, 3], "more": [4]}, "items": [5, 6]}
    assert pieces.count(b"") > 100
