"""The journal that all workers share."""

from contextlib import closing
from pathlib import Path

from tools.crash.torture.evidence import Journal


def test_half_a_line_from_a_killed_worker_corrupts_no_other_entry(tmp_path: Path) -> None:
    path = tmp_path / "journal"
    with closing(Journal(path)) as writer, closing(Journal(path)) as reader:
        writer.write("/lock-0", 1, "a", "entered", {"fence": 3})
        with path.open("ab") as file:
            file.write(b'\n[1.5, "/lock')
        assert [note[1:] for note in reader.follow()] == [("/lock-0", 1, "a", "entered", {"fence": 3})]
        writer.write("/lock-0", 2, "b", "left", {})
        assert [note.turn for note in reader.follow()] == ["b"]
        assert [note.turn for note in reader.notes] == ["a", "b"]
