"""`inspect web`: serves the web UI for a data directory, snapshot or backup, without a running server."""

import html
import os
import stat
import sys
import webbrowser
from contextlib import ExitStack
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Final

import trio

from zkstore.cli.common import terminal
from zkstore.cli.common.parsing import Parser
from zkstore.cli.inspect.context import Context
from zkstore.errors import StorageError
from zkstore.net.http.routes import Routes
from zkstore.net.http.server import HttpServer
from zkstore.net.listeners import listen
from zkstore.offline.apache.source import ApacheSource
from zkstore.server.access import owner_token
from zkstore.server.runtime import late_imports
from zkstore.web import factory

_HOST: Final = "127.0.0.1"
_REDIRECT: Final = '<!doctype html><meta http-equiv="refresh" content="0;url={link}"><a href="{link}">Open zkstore</a>'


def add_arguments(parser: Parser, _: str) -> None:
    parser.add_argument("--port", type=int, default=0, metavar="N", help="the web UI's port (default: a free one)")
    parser.add_flag("--no-browser", text="only print the address; do not open a browser")


def run(context: Context) -> int:
    """Serve the web UI until Ctrl-C."""
    source, options, screen = context.source, context.options, context.screen
    place = "" if options.at is None else f"#/overview?at={source.resolve(options.at):#x}"
    late_imports.pin_release()  # The page's files, too, must outlast an upgrade.
    opened = factory.for_files(source.info.path, options.log_directory, context.reopen)
    if isinstance(source, ApacheSource):  # Some findings in Apache's files appear only once a tree is built.
        source.view()
    report = source.report  # It may get more findings later, when the user opens an earlier tree.
    opened.app.warnings = lambda: [*(finding.message for finding in report.findings), *report.warnings]
    terminal.print_warnings("inspect", opened.app.warnings())
    try:
        listeners = listen(_HOST, options.port, None)
    except (OSError, OverflowError) as error:
        reason = getattr(error, "strerror", None) or error
        raise StorageError(
            f"port {options.port} cannot be used: {reason}", advice="Choose another one with --port"
        ) from None
    token = owner_token.new()
    link = owner_token.link(*listeners[0].address, token) + place
    with ExitStack() as until_end:
        shown = link
        hint = ""
        if _may_be_a_log():
            file = until_end.enter_context(NamedTemporaryFile("w", prefix="zkstore-link-"))
            print(link, file=file, flush=True)
            shown = link.partition("?")[0]  # without the token
            hint = f" if you open the link in {file.name}"
        screen.line(f"{shown} shows {source.info.path}, only to you{hint}; Ctrl-C stops it")
        sys.stdout.flush()
        if sys.stdout.isatty() and not options.no_browser:
            # Every user of the machine can read a browser's arguments, so the link travels in a private file.
            page = until_end.enter_context(NamedTemporaryFile("w", prefix="zkstore-open-", suffix=".html"))
            print(_REDIRECT.format(link=html.escape(link)), file=page, flush=True)
            # A browser that is packaged as a snap or a flatpak has a /tmp of its own.
            screen.note("if your browser does not show the page, open that link yourself")
            webbrowser.open(Path(page.name).as_uri())
        trio.run(HttpServer(Routes(opened.routes), token=token).run, listeners)
    return 0


def _may_be_a_log() -> bool:
    """Return whether stdout may end up in a log, where the owner's token must not appear.

    A pipe normally leads to a script that wants the link. In a container, however, all output goes to the log.
    """
    is_pipe = stat.S_ISFIFO(os.fstat(sys.stdout.fileno()).st_mode)
    return owner_token.is_in_container() or not (is_pipe or sys.stdout.isatty())
