"""`zkstore diff`: `program` compares two trees, `members` compares ensemble members, `znodes` prints differences."""

from zkstore.cli.diff.program import main

__all__ = ["main"]
