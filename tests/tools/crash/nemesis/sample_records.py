"""Sample records of runs."""

from typing import Any


def record(*problems: str, lane: int = 1, took_ms: tuple[int, ...] = (100, 300, 900)) -> dict[str, Any]:
    return {
        "lane": lane,
        "began_s": 1.0,
        "servers": 1,
        "problems": list(problems),
        "struck": {"Kill": 3},
        "wanted": ["kill"],
        "drawn": ["kill"],
        "starts": 4,
        "calls": 1_000,
        "answers": 990,
        "txns": 400,
        "dropped_zxid": 7,
        "late_ms": 3,
        "judged": True,
        "checks": {"survival": 400, "reads": 500},
        "kept": "here/nemesis-1" if problems else None,
        "case_file": "here/nemesis-1.json" if problems else None,
        "timeline": {
            "seconds": 10.0,
            "faults": [{"kind": "Kill", "at_ms": at_ms, "until_ms": at_ms, "server": 1} for at_ms in (1_000, 2_000)],
            "recoveries": [{"kind": "Kill", "at_ms": 1_000, "took_ms": each} for each in took_ms],
            "hit_again_before_recovery": 2,
            "outages": [[1_000, 2_000], [3_000, 4_000]],
            "slice_ms": 250,
            "answered": [25] * 40,
        },
    }
