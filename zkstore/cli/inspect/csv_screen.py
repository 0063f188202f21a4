"""Prints a command's JSON objects as the rows of a CSV table that is safe to open in a spreadsheet."""

import csv
import io
import json
import re
from tempfile import SpooledTemporaryFile
from typing import Any, Final

from zkstore.cli.common.screen import Screen

CSV_HELP: Final = "print CSV. Text that a spreadsheet would take for a formula or a number gets a leading apostrophe"

_FORMULA: Final = re.compile(r"['\t\r\n]|\s*[-=+@]")
"""Matches the start of a possible formula, such as `=A1` or ` -2`, and a leading apostrophe, tab or line break."""
_VALUE: Final = re.compile(r"\s*(?:[.,($]?\d|(?:true|false)\s*$)", re.IGNORECASE)
"""Matches text that a spreadsheet may convert to a number, a date or a boolean, such as `007`, `$5` or `true`."""
_USERS_COLUMNS: Final = ("name", "child", "data", "data_hex", "was", "was_hex")
"""The columns with znodes' names and data, which must stay text even if they match `_VALUE`."""
_MEMORY_BYTES_MAX: Final = 4 << 20


class CsvScreen(Screen):
    """Keeps the rows in a temporary file until `finish`, because the last row may still add a column."""

    def __init__(self) -> None:
        super().__init__(is_json=True)
        self._columns: dict[str, None] = {}
        self._rows = SpooledTemporaryFile(_MEMORY_BYTES_MAX, "w+")  # noqa: SIM115

    def value(self, value: Any) -> None:
        """Add a row, or one for each change of a multi."""
        if value.keys() == {"after"}:  # This is the cursor for the next page, not a row.
            self.note(f"more: --after={value['after']}")
            return
        changes = value.pop("changes") if isinstance(value.get("changes"), list) else None
        for change in changes or [{}]:
            row = _cells(value | change)
            self._columns.update(dict.fromkeys(row))
            self._rows.write(json.dumps(row) + "\n")

    def finish(self) -> None:
        """Print the table."""
        columns = list(self._columns)
        self._columns = {}
        try:
            if columns:
                self._print(columns)
                self._rows.seek(0)
                for row in map(json.loads, self._rows):
                    self._print([row.get(column) for column in columns])
        finally:
            self._rows.close()
        super().finish()

    def _print(self, cells: list[Any]) -> None:
        text = io.StringIO()
        # All text is quoted, because some spreadsheets also split at semicolons and tabs.
        csv.writer(text, quoting=csv.QUOTE_NONNUMERIC, lineterminator="").writerow(cells)
        self.line(text.getvalue())


def _cells(value: dict[str, Any], prefix: str = "") -> dict[str, Any]:
    """Flatten a JSON object into cells by column. A leading apostrophe makes a spreadsheet take a cell as text."""
    cells: dict[str, Any] = {}
    for name, each in value.items():
        if isinstance(each, dict):
            cells |= _cells(each, f"{prefix}{name}_")
        elif isinstance(each, list):
            cells[prefix + name] = json.dumps(each, ensure_ascii=False)
        elif isinstance(each, str) and (_FORMULA.match(each) or (name in _USERS_COLUMNS and _VALUE.match(each))):
            cells[prefix + name] = f"'{each}"
        else:
            cells[prefix + name] = each
    return cells
