"""Writes the audit lines for what callers do at the HTTP port without a session."""

import ipaddress

from zkstore.net.http.messages import Request
from zkstore.server.audit.events import AuditEvent
from zkstore.server.audit.log import AuditLog
from zkstore.server.view import ServerView


def record(
    view: ServerView, request: Request, operation: str, user: str, *, has_failed: bool, target: str | None = None
) -> None:
    """Add a line to the audit log, if the server has one."""
    audit = view.member.replica.audit
    if isinstance(audit, AuditLog):
        event = AuditEvent(
            operation,
            address=request.address,
            result="failure" if has_failed else "success",
            user=user,
            target=target,
            forwarded_for=_forwarded_for(request),
        )
        audit.record(event)


def address_text(request: Request) -> str:
    """Return the caller's address for the server's log."""
    behind = _forwarded_for(request)
    return request.address if behind is None else f"{request.address} (forwarded for {behind})"


def _forwarded_for(request: Request) -> str | None:
    """Return the caller's address according to the nearest proxy.

    Anybody can send X-Forwarded-For, so the address is only logged beside the socket's address, and never replaces it.
    """
    # Each proxy appends an address to the list. An IPv6 zone ("%eth0") may be any text, so it is dropped.
    last = request.headers.get("x-forwarded-for", "").rpartition(",")[2]
    try:
        return str(ipaddress.ip_address(last.strip().partition("%")[0]))
    except ValueError:
        return None
