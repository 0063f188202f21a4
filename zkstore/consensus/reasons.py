"""Every reason for which a server leaves its role, and what follows from it. `Core.leave` takes one."""

from enum import Enum, Flag, unique


class Verdict(Flag):
    """What a learner concludes about the leader that it leaves."""

    NONE = 0
    GONE = 1  # The next election does not wait for that server's vote.
    FAILED = 2  # A handover prefers any other successor.


@unique
class Reason(Enum):
    """Each reason has a text for the diagnostic log, which `Core.leave` formats. Some also have a verdict."""

    # Any server.
    DISK_FULL = "the disk is full: {}"
    DISK_ERROR = "disk error: {}"
    ELECTION_FAILED = "{0}"  # The 0 keeps this value distinct from that of BAD_MESSAGE.
    LATER_LEADER = "server {} leads the later epoch {}"
    MEMBERS_FORCED = "the set of voters has changed"
    FORKED = "its history has forked from that of other servers"
    GIVES_WAY = "it gives way to the data of server {}"

    # A leader that cannot establish its epoch.
    NO_DISCOVERY = "no quorum took part in discovery within {} ms{}"
    EPOCH_NOT_STORED = "{} stored epoch {} within {} ms (initLimit){}"
    EPOCH_DISK_STALLED = "the disk has not stored the new epoch within {} ms"
    EPOCH_TAKEN = "epoch {} was already promised by too many servers; the next attempt uses a later one"
    NEWER_HISTORY = "server {} has a more recent history: epoch {}, zxid {:#x}; this server has epoch {}, zxid {:#x}"
    VOTE_LOST = "server {} has come back without a vote, and this epoch needs its vote"
    NOT_ADOPTED = "no quorum adopted epoch {}; no progress for {} ms"

    # A leader that needs a later epoch.
    HIGHER_PROMISE = "server {} has promised epoch {}, above {}"
    EPOCH_USED = "servers that have given way to this one have used epoch {}"
    FORK_AHEAD = "server {} has gone on to epoch {}, without any write"
    ZXIDS_EXHAUSTED = "the zxids of epoch {} are exhausted; a new epoch must begin"

    # A leader that fails, or hands over.
    NO_QUORUM = "no quorum: of the voters, only {} can be reached"
    LEADER_DISK_HUNG = "the disk has made no progress for {} ms"
    NO_COMMITS = "nothing was committed for {} ms, although a quorum of voters is connected"
    LINKS_STUCK = "the links from servers {} got stuck, although they were alive"
    HANDED_OVER = "leadership was handed over"
    HANDED_OVER_EARLY = "leadership was to be handed over before it began"
    NO_SUCCESSOR = "this server stepped down, although no other server was ready to take over"
    NO_OTHER_VOTER = "this server has stopped leading"

    # A learner that cannot join.
    UNREACHABLE = "server {} could not be reached within {} ms"
    WRONG_SERVER = "dialled server {}, but reached server {}"
    NO_EPOCH = "server {} sent no epoch within {} ms"
    PROMISE_NOT_STORED = "this server's disk has not stored the epoch within {} ms"
    CAN_VOTE_AGAIN = "the disk has caught up, so this server can vote again"
    REFUSED = "server {}: {}"
    BAD_MESSAGE = "{}"

    # A learner that loses its leader, or cannot keep up.
    LINK_BROKEN = "the link to the leader, server {}, broke", Verdict.GONE
    SUCCESSOR_NAMED = "server {} hands leadership to server {}", Verdict.GONE
    LEADER_STEPPED_DOWN = "the leader, server {}, has stepped down", Verdict.FAILED
    LEADER_SILENT = "the leader, server {}, was silent for {} ms", Verdict.FAILED
    LEADER_SUSPECTED = (
        "the leader, server {}, was silent for {} ms, and a quorum does not hear it",
        Verdict.GONE | Verdict.FAILED,
    )
    LAGGING = "this server has fallen too far behind its leader, server {}"
    LEARNER_DISK_HUNG = "the disk has made no progress for {} ms, and {} bytes wait for it"

    def __init__(self, text: str, verdict: Verdict = Verdict.NONE) -> None:
        self.text = text
        self.verdict = verdict
