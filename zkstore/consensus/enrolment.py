"""Enrolment: a server that may have lost its promises or acknowledgements cannot vote until a leader has synced it.

A new server and a wiped one both have an empty disk, and a wiped server's vote could lose writes that it has
acknowledged (ZOOKEEPER-261). So a server is trusted only once its disk records that it is *enrolled*:

    FRESH      a new or wiped server, or one whose data never belonged to an ensemble
    LEARNING   a FRESH server that may not found an ensemble, or has begun to receive an ensemble's history
    LOST       the server's data was corrupt and has been set aside
    ENROLLED   the server has everything that it has promised and acknowledged since its enrolment

LEARNING is only reported to the leader, and is never stored on disk.

Discovery starts with one of three kinds of quorum, and only the servers in it count:

1. A quorum of enrolled servers.
2. All voters, unless one is LOST. No other disk has more data, so nothing is overlooked.
3. Founding: a quorum of FRESH servers, after the others have had time to respond. This is ruled out if one of the
   others already belongs to an ensemble, which must then admit the new servers.

In cases 2 and 3, every participant is enrolled when the epoch is adopted. Every voter has promised this epoch, so lost
promises no longer matter.

In case 1, the remaining servers are enrolled later, when no leader of another epoch can still use a promise that they
have lost. A server reaches that point once a quorum of other servers holds an epoch that was chosen after its Join
message, or a txn that was proposed after that message. Any other would-be leader needs a member of that quorum, finds
that member's history more recent than its own, and gives up.

Founding cannot distinguish a first start with one slow server from an ensemble whose only server with data is down. So
the operator can name the *founders*. Any other empty server never leads, and counts in case 3 only for a leader that
has data. If an ensemble begins by mistake all the same, it has a new id, so that no data is mixed when the old server
returns. The new ensemble then gives up its history, unless a client has written to it (see `fork_notices`).
"""

from collections.abc import Mapping
from typing import Final

from zkstore.protocol.messages import FRESH, LEARNING, LOST

QUORUM: Final = "a quorum of servers that have a vote"
EVERYBODY: Final = "all voters"
FOUNDING: Final = "servers that are all new"


def declared(enrolment: int, *, is_of_ensemble: bool, has_history: bool) -> int:
    """Return the enrolment state that a server reports in its Join.

    That is the stored `enrolment`, except that a FRESH server with an ensemble's id and some txns reports LEARNING.
    """
    return LEARNING if enrolment == FRESH and is_of_ensemble and has_history else enrolment


def describe_unenrolled(enrolments: Mapping[int, int]) -> str:
    """Describe which participants cannot vote, and why. Return "" if all of them can."""
    reasons = {
        FRESH: "their data directories were empty",
        LEARNING: "they have not caught up with a leader yet",
        LOST: "their data was damaged and set aside; see `zkstore manual recovery`",
    }
    parts = []
    for enrolment, reason in reasons.items():
        ids = [str(server_id) for server_id in sorted(enrolments) if enrolments[server_id] == enrolment]
        if ids:
            parts.append(f"without a vote: servers {', '.join(ids)} ({reason})")
    return "; ".join(parts)
