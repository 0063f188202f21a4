"""`zkstore undo` for a user who is not super. The server plans and writes, as for the web UI's button Undo.

`which` holds the parameters that select an undo, and `preview` is the server's reply; see `web.subtree_api`.
"""

import argparse
import shlex
from collections.abc import Iterator
from typing import Any, Final

from zkstore.cli.common import planned_writes, terminal, web_access
from zkstore.cli.common.acl_format import acl_text, acl_value
from zkstore.cli.common.parsing import Parser
from zkstore.cli.common.screen import path_text
from zkstore.cli.common.terminal import counted
from zkstore.control.admin_ports import AdminError
from zkstore.control.web_history import RefusalError, Reply, WebServer, acl_of
from zkstore.errors import StorageError
from zkstore.model import zxid as zxids
from zkstore.model.escaping import escape_line
from zkstore.offline.inspection import time_parsing
from zkstore.restoring.openings import Choice

_EFFECTS: Final = ("new_access", "access", "live_ephemerals", "cautions")
_EARLIER: Final = 'To undo an earlier change, name the znode itself, or add a time, such as --since "10m ago"'
_AS_OPERATOR: Final = (
    "If you are the operator, use super's profile or --auth-file, or name a data directory or a backup as SOURCE"
)
_OLD_ACLS: Final = (
    "To bring back the old ACLs too, preview with --old-acls and without --apply, because they may admit a leaver"
)


def run(parser: Parser, options: argparse.Namespace) -> int:
    """Show the undo, and make its writes if --apply is given. Return the exit code. Raises ZkStoreError."""
    _refuse_what_needs_super(options)
    path = parser.znode_path(options.subtree or "/")
    which = _selection(options, path)
    is_last = which["what"] == "last"
    try:
        server, preview = web_access.read(options, path, lambda server: (server, server.preview_undo(which)))
    except RefusalError as error:
        if is_last and error.kind == "NoAuth" and path in error.message:
            error.add_note(f"you have asked for the last txn at or below {path_text(path.encode())}. {_EARLIER}")
        if error.kind == "NoAuth":
            error.add_note(_AS_OPERATOR)
        raise
    except StorageError as error:  # A mistyped password of super leads here too, and so does a server of Apache.
        error.add_note(_AS_OPERATOR)
        raise
    if preview["acls_reverted"] and options.acl_choice is not Choice.OLD:
        raise StorageError(
            "everybody may read a znode now whose old content was closed, so nothing was written",
            advice=f"Write the value with `zkstore put`. {_OLD_ACLS}",
        )
    if preview["new_readers"] and options.acl_choice is None:
        raise StorageError(
            f"{escape_line(', '.join(preview['new_readers']))} could not read an old value, and could after this undo,"
            " so nothing was written",
            advice=f"If it is no secret, add --keep-acls. {_OLD_ACLS}",
        )

    # From here on, the txns are named by their zxids. The last change may be another one by now.
    if which["what"] == "since":
        which["at"] = preview["back_to"]
        pinned = ["--subtree", path, "--since", preview["back_to"]]
    else:
        which |= {"what": "txn", "at": preview["until"]}
        pinned = [*(["--subtree", path] if options.subtree else []), "--txn", preview["until"]]
    command = shlex.join(["zkstore", "undo", *options.words, *pinned, "--mark", preview["mark"]])
    if options.apply and options.mark and not set(preview["mark"].split("-")) <= set(options.mark.split("-")):
        raise StorageError(
            "these znodes have changed since the preview, so nothing was written",
            advice=f"Review what the undo would do now: {command}",
        )

    if not options.json:
        if is_last:
            terminal.print_text(f"the last change at or below {path_text(path.encode())} is --txn {preview['until']}")
        for line in _step_lines(preview, has_values=not options.apply):
            terminal.print_text(line)
    for sentence in _sentences(preview):
        terminal.print_error(f"zkstore undo: {escape_line(sentence)}")

    outcome = _apply(server, which, preview["mark"], command) if options.apply and preview["count"] else {}
    if options.json:
        _print_json(options, preview, outcome, command)
    else:
        _print_result(options, preview, outcome, command)
        if is_last and not preview["count"] and not preview["omissions"]:
            print(_EARLIER[0].lower() + _EARLIER[1:])
    return 1 if options.apply and (preview["omissions"] or outcome.get("omitted")) else 0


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


def _apply(server: WebServer, which: dict[str, object], mark: str, command: str) -> Reply:
    """Send the writes once. After a lost reply, only a new preview can tell what is left to do."""
    advice = f"Some of the writes may be made already. To see what is left, run: {command}"
    try:
        return server.undo(which, mark)
    except AdminError as error:
        raise StorageError(str(error), advice=advice) from None
    except KeyboardInterrupt:
        raise StorageError("stopped, but the server may go on", advice=advice) from None


def _step_lines(preview: Reply, *, has_values: bool) -> Iterator[str]:
    for step in preview["steps"]:
        acl = [acl_text(acl_of(step["acl"]))] if step["acl"] else []
        yield " ".join([step["do"], path_text(step["path"].encode()), *acl])
        if has_values:  # As for super, the values stay out of a deploy's log.
            yield from (f"    {line}" for line in _difference_lines(step))
    if more := preview["count"] - len(preview["steps"]):
        yield f"and {counted(more, 'more write')}"


def _difference_lines(step: Reply) -> Iterator[str]:
    for sign, text in step["difference"]:
        if sign == "same":
            yield f"  ({counted(text, 'equal line')})"
        elif sign == "more":
            yield f"  (and {counted(text, 'more line')})"
        else:
            yield f"{sign} {escape_line(text)}"
    if step["bytes_left_out"]:
        yield f"  ({counted(step['bytes_left_out'], 'byte')} not shown)"


def _sentences(preview: Reply) -> Iterator[str]:
    """Say whom the writes affect, and what they leave alone."""
    for name in _EFFECTS:
        yield from preview[name]
    if preview["far_counters"]:
        yield f"{preview['far_counters']}. Add --advance-max {preview['advance_needed']}, or --allow-repeated-numbers"
    if kept := preview["acls_kept"]:
        yield f"today's ACL stays on {counted(kept, 'znode')}; --old-acls would take that back, and any revoke too"
    if deleted := preview["counts"]["delete"]:
        yield f"this deletes {counted(deleted, 'znode')}, which only super can bring back"
    for omission in preview["omissions"]:
        yield f"left out {omission}"


def _print_result(options: argparse.Namespace, preview: Reply, outcome: Reply, command: str) -> None:
    terminal.print_warnings("undo", [each for each in outcome.get("warnings", ()) if each not in preview["omissions"]])
    if not preview["count"]:
        done = "nothing to do"
    elif options.apply:
        done = "done"
    else:
        done = "nothing was done"
    written = outcome["count"] if outcome else preview["count"]
    print(f"back to {preview['back_to']}: {counted(written, 'write')}: {done}")
    planned_writes.note_ephemerals(preview["ephemerals"])
    if "omitted" in outcome:
        print(f"not complete; left out {counted(outcome['omitted'], 'znode')}")
    if preview["count"] and not options.apply:
        terminal.print_text(f"to make these writes: {command} --apply")


def _print_json(options: argparse.Namespace, preview: Reply, outcome: Reply, command: str) -> None:
    value = {
        "back_to": preview["back_to"],
        "steps": list(map(_step_value, preview["steps"])),
        "step_count": preview["count"],
        "ephemerals_left_out": preview["ephemerals"],
        "is_applied": options.apply,
        "command": f"{command} --apply" if preview["count"] and not options.apply else None,
        "warnings": list(dict.fromkeys([*_sentences(preview), *outcome.get("warnings", ())])),
    }
    terminal.print_json(value, indent=2, is_ascii=True)


def _step_value(step: Reply) -> dict[str, Any]:
    value = {"do": step["do"], "path": step["path"], "difference": list(_difference_lines(step))}
    if step["acl"]:
        value["acl"] = acl_value(acl_of(step["acl"]))
    return value
