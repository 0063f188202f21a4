"""Parses and validates the arguments that several `inspect` commands share."""

import argparse
from typing import Final

from zkstore.cli.common.screen import Screen
from zkstore.errors import StorageError
from zkstore.model.paths import ROOT, text_of
from zkstore.offline.inspection.source import Source
from zkstore.offline.inspection.traced_view import TracedView
from zkstore.offline.inspection.tree_usage import ProgressCounter
from zkstore.offline.inspection.view import View

PATH_HELP: Final = "the znode's path (default: /)"


def path_of(text: str) -> bytes:
    """Parse a znode path, dropping any trailing slash."""
    path = text.encode("utf-8", "surrogateescape")
    if not path.startswith(b"/"):
        raise StorageError(f"{text!r} is not a znode path: a path begins with a slash")
    return path.rstrip(b"/") or ROOT


def cursor_of(options: argparse.Namespace) -> bytes | None:
    """Return the paging cursor from `--after`, or None to start at the beginning."""
    return None if options.after is None else str(options.after).encode("utf-8", "surrogateescape")


def cursor_at(path: bytes) -> str:
    """Return the text that `cursor_of` reads as this path or name."""
    return path.decode("utf-8", "surrogateescape")


def view_of(source: Source, options: argparse.Namespace) -> View:
    """Return the tree at the zxid or time given by `--at`."""
    return source.view(None if options.at is None else source.resolve(options.at))


def traced_view_of(source: Source, options: argparse.Namespace) -> View | TracedView:
    """Like `view_of`, for a command that may read only a few znodes."""
    return source.traced_view(None if options.at is None else source.resolve(options.at))


def record_of(view: View | TracedView, path: bytes) -> bytes:
    """Return a znode's record. Raises StorageError if it does not exist."""
    record = view.get(path)
    if record is None:
        raise StorageError(f"there is no znode {text_of(path)} at {view.zxid:#x}")
    return record


def read_progress(view: View, screen: Screen, path: bytes = ROOT) -> ProgressCounter:
    """Return a progress callback that counts the znodes read."""
    return screen.progress("znodes", view.znodes_expected if path == ROOT else None)
