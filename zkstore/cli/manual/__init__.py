"""`zkstore manual`: shows the pages of `zkstore.manual`."""

from zkstore.cli.manual.program import main

__all__ = ["main"]
