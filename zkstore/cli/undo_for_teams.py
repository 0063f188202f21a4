"""`zkstore undo` for a user who is not super. The server plans and writes, as for the web UI's button Undo.

`which` holds the parameters that select an undo; see `web.subtree_api`.
"""

import argparse
import shlex
from typing import Final

from zkstore import time_parsing
from zkstore.cli import undo_output
from zkstore.cli.common import web_access
from zkstore.cli.common.parsing import Parser
from zkstore.cli.common.screen import path_text
from zkstore.control.admin_ports import AdminError
from zkstore.control.web_history import RefusalError, WebServer
from zkstore.errors import StorageError
from zkstore.history.undo_preview import UndoPreview
from zkstore.model import zxid as zxids
from zkstore.model.escaping import escape_line
from zkstore.restoring import choices
from zkstore.restoring.executor import Outcome
from zkstore.restoring.openings import Choice
from zkstore.restoring.planner import Omission

_EARLIER: Final = 'To undo an earlier change, name the znode itself, or add a time, such as --since "10m ago"'
_AS_OPERATOR: Final = (
    "If you are the operator, use super's profile or --auth-file, or name a data directory or a backup as SOURCE"
)
_OLD_ACLS: Final = "preview with --old-acls, which may admit a leaver again"


def run(parser: Parser, options: argparse.Namespace) -> int:
    """Show the undo, and make its writes if --apply is given. Return the exit code. Raises ZkStoreError."""
    _refuse_what_needs_super(options)
    path = parser.znode_path(options.subtree or "/")
    which = _selection(options, path)
    try:
        server, (shown, mark) = web_access.read(options, path, lambda server: (server, server.preview_undo(which)))
    except RefusalError as error:
        if options.is_last_change and error.kind == "NoAuth" and path in error.message:
            error.add_note(f"you have asked for the last txn at or below {path_text(path.encode())}. {_EARLIER}")
        if error.kind == "NoAuth":
            error.add_note(_AS_OPERATOR)
        raise
    except StorageError as error:  # A mistyped password of super leads here too, and so does a server of Apache.
        error.add_note(_AS_OPERATOR)
        raise

    # From here on, the txns are named by their zxids. The last change may be another one by now.
    if which["what"] == "since":
        which["at"] = zxids.text(shown.back_to_zxid)
        pinned = ["--subtree", path, "--since", zxids.text(shown.back_to_zxid)]
    else:
        which |= {"what": "txn", "at": zxids.text(shown.until_zxid)}
        pinned = [*(["--subtree", path] if options.subtree else []), "--txn", zxids.text(shown.until_zxid)]
    command = shlex.join(["zkstore", "undo", *options.words, *pinned, "--mark", mark])
    if options.apply and options.mark and not set(mark.split("-")) <= set(options.mark.split("-")):
        raise StorageError(
            "these znodes have changed since the preview, so nothing was written",
            advice=f"Review what the undo would do now: {command}",
        )

    shown = shown._replace(questions=[*shown.questions, *_questions_on_acls(shown, options.acl_choice)])
    outcome = Outcome(shown.step_count, shown.omissions)
    if options.apply:
        undo_output.print_effects(options, shown)
        choices.refuse_questions(shown.questions)
        if shown.step_count:
            outcome = _apply(server, which, mark, command)
    if options.acl_choice is None:
        reason = f"today's ACL stays. To undo that too, {_OLD_ACLS}. To accept it, add --keep-acls"
        outcome = outcome._replace(
            omissions=[*outcome.omissions, *(Omission(each, reason) for each in shown.kept_acls)]
        )
    return undo_output.print_result(options, shown, outcome, f"{command} --apply")


def _questions_on_acls(shown: UndoPreview, choice: Choice | None) -> list[str]:
    """No old ACL comes back unasked, since it may admit a leaver. Nor does an old value reach a new reader."""
    if shown.gets_old_acls and choice is not Choice.OLD:
        return [
            "everybody may read a znode now whose old content was closed. Write the value with `zkstore put`, or"
            f" {_OLD_ACLS}"
        ]
    if shown.new_readers and choice is None:
        return [
            f"{escape_line(', '.join(shown.new_readers))} could not read an old value, and could after this undo. If it"
            f" is no secret, add --keep-acls. Otherwise {_OLD_ACLS}"
        ]
    return []


def _refuse_what_needs_super(options: argparse.Namespace) -> None:
    if options.deleted is not None:
        raise StorageError("only super can bring back deleted znodes", advice=f"Ask your operator. {_AS_OPERATOR}")
    if options.merge or options.until is not None:
        raise StorageError(
            "only super can use --merge, --resume and --until",
            advice=f"Undo by a znode's PATH, --txn or --since. {_AS_OPERATOR}",
        )


def _selection(options: argparse.Namespace, path: str) -> dict[str, object]:
    which: dict[str, object] = {
        "path": path,
        "what": "last",
        f"{(options.acl_choice or Choice.KEEP).value}_acls": True,
        "advance_max": options.advance_max,
        "allow_repeated_numbers": options.allow_repeated_numbers,
    }
    if options.txn is not None:
        return which | {"what": "txn", "at": zxids.text(time_parsing.require_zxid(options.txn))}
    if options.since is None:
        return which
    if time_parsing.zxid_of(options.since) is None:
        time_parsing.time_ms_of(options.since, time_parsing.now_ms())  # The server would take "" for now.
    return which | {"what": "since", "at": time_parsing.with_zone(options.since)}


def _apply(server: WebServer, which: dict[str, object], mark: str, command: str) -> Outcome:
    """Send the writes once. After a lost reply, only a new preview can tell what is left to do."""
    advice = f"Some of the writes may be made already. To see what is left, run: {command}"
    try:
        return server.undo(which, mark)
    except AdminError as error:
        raise StorageError(str(error), advice=advice) from None
    except KeyboardInterrupt:
        raise StorageError("stopped, but the server may go on", advice=advice) from None
