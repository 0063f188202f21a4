"""What a server knows about whether its peers are alive.

The leader, the learner and `suspicion` all write and read this record.

Like all times in this package, the times here come from the running clock, which stops while this process is paused.
"""

from typing import Final, final

from zkstore.consensus.settings import PeerSettings
from zkstore.native import compiled, use_compiled

_REMEMBERED_TIMEOUTS: Final = 4
"""For how many link timeouts a stuck link is remembered.

By then, a client whose write hangs has tried the next follower, which shows whether that link gets stuck too.
"""


@compiled
@final
class Evidence:
    """One server's evidence.

    Attributes:
        leader_heard_ms: When this server, as a learner, last heard from its leader.
        link_heard_ms: When this server, as the leader, last received anything on each open link.
        looking_ms: When each voter last said that it hears no leader.
        failed_leader: The last leader that stalled or fell silent, perhaps this server. Others are preferred to it.
        silent_leaders: The leaders that this server has left because they were silent, each with the time at which it
            was last heard. A leader is removed when it is back.
        patient_until_ms: Until this time, a silent leader gets the full timeout, `sync_ms`; see `suspicion`.
        led_ms: The last time at which this server heard from its leader, or from a quorum that it led.
        paused_ms: How long this process has been paused since `led_ms`.
        config_version: The version of the newest membership that another server's vote has named.
    """

    __slots__ = (
        "_lost", "_resumed_ms", "_settings", "_stuck_ms", "config_version", "failed_leader", "leader_heard_ms",
        "led_ms", "link_heard_ms", "looking_ms", "patient_until_ms", "paused_ms", "silent_leaders",
    )  # fmt: skip

    def __init__(self, settings: PeerSettings, running_ms: int) -> None:
        self.leader_heard_ms = self.led_ms = self.patient_until_ms = self._resumed_ms = running_ms
        self.link_heard_ms: dict[int, int] = {}
        self.looking_ms: dict[int, int] = {}
        self.failed_leader: int | None = None
        self.silent_leaders: dict[int, int] = {}
        self.paused_ms = self.config_version = 0
        self._settings = settings
        # For each follower without a link: when the link ended, and how long it had been silent by then.
        self._lost: dict[int, tuple[int, int]] = {}
        self._stuck_ms: dict[int, int] = {}

    @property
    def is_patient(self) -> bool:
        """Whether this server assumes that a silent leader is slow rather than dead."""
        return self.leader_heard_ms < self.patient_until_ms

    def on_led(self, heard_ms: int) -> None:
        """Record that this server was in touch with a quorum at that time."""
        self.led_ms = max(self.led_ms, heard_ms)
        if heard_ms >= self._resumed_ms:
            self.paused_ms = 0

    def on_paused(self, paused_ms: int, running_ms: int) -> None:
        """Record a pause that has just ended."""
        self.paused_ms += paused_ms
        self._resumed_ms = running_ms
        for leader in self.silent_leaders:
            self.silent_leaders[leader] -= paused_ms  # That leader's clients kept waiting during our pause.

    def on_link_lost(self, link: int, follower: int | None, running_ms: int) -> None:
        """Record the end of a learner's link. `follower` is the learner's id if it has a vote, else None."""
        heard_ms = self.link_heard_ms.pop(link)
        if follower is not None:
            self._lost[follower] = running_ms, running_ms - heard_ms

    def on_link_lost_in_sync(self, link: int, follower: int, began_ms: int, running_ms: int) -> None:
        """Record the end of a link whose follower still lacked the history of a leader that is not established.

        If the link fell silent as soon as the transfer began, even a short silence counts as stuck, because followers
        wait only for a tick; see `suspicion`. Otherwise a leader that cannot send its last txn would win every election
        with that txn, and never commit. In a transfer that is only slow, short silences are normal.
        """
        heard_ms = self.link_heard_ms[link]
        worked_ms, silent_ms = heard_ms - began_ms, running_ms - heard_ms
        if worked_ms < self._settings.ping_ms <= silent_ms:
            self._stuck_ms[follower] = running_ms
        self.on_link_lost(link, follower, running_ms)

    def on_joined(self, server_id: int, running_ms: int) -> None:
        """Record a Join. A silent server that is back at once was alive, so its link was stuck."""
        if server_id in self.lost_in_silence(running_ms):
            self._stuck_ms[server_id] = running_ms
        self._lost.pop(server_id, None)

    def forget_links(self) -> None:
        """Forget the links of a leadership that has ended."""
        self.link_heard_ms = {}
        self._lost = {}
        self._stuck_ms = {}

    def reconnecting(self, running_ms: int) -> set[int]:
        """Return the followers without a link that still count as alive, because they may be dialling again.

        A follower counts for one tick after its link has ended, but not once its whole silence has lasted `silence_ms`.
        """
        tick_ms, limit_ms = self._settings.tick_ms, self._settings.silence_ms
        lost = self._lost.items()
        return {each for each, (at_ms, silent_ms) in lost if running_ms - at_ms < min(tick_ms, limit_ms - silent_ms)}

    def lost_in_silence(self, running_ms: int) -> set[int]:
        """Return the followers whose silent links have ended within the last tick.

        Half of `sync_ms` counts as silence, because the follower or a kernel may close the link before our timeout.
        """
        since_ms = running_ms - self._settings.tick_ms
        long_ms = self._settings.sync_ms // 2
        return {each for each, (at_ms, silent_ms) in self._lost.items() if at_ms >= since_ms and silent_ms >= long_ms}

    def stuck_links(self, running_ms: int) -> set[int]:
        """Return the servers whose links have got stuck lately. Many such servers suggest a fault at this leader."""
        since_ms = running_ms - _REMEMBERED_TIMEOUTS * self._settings.silence_ms
        return {server_id for server_id, stuck_ms in self._stuck_ms.items() if stuck_ms > since_ms}


use_compiled(__name__)
