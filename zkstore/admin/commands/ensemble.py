"""The admin commands that describe the ensemble: `leader`, `observers`, `voting_view` and `zabstate`."""

from collections.abc import Mapping, Sequence
from typing import Final

from zkstore.consensus.membership import ServerLine, host_and_port
from zkstore.consensus.state import LearnerStatus
from zkstore.model import zxid as zxids
from zkstore.server.stats import EnsembleStats
from zkstore.server.view import ServerView

_ANY: Final = "0.0.0.0"


def leader(view: ServerView, _: object) -> Mapping[str, object]:
    """Return the leader's id and address, and whether this server is the leader."""
    ensemble = view.ensemble()
    if ensemble is None:
        return {"error": "server is not initialized"}
    member = ensemble.members.by_id.get(ensemble.leader_id)
    return {
        "is_leader": ensemble.leader_id == ensemble.server_id,
        "leader_id": ensemble.leader_id,
        "leader_ip": "" if member is None else member.addresses[0].host,
    }


def proposal_stats(view: ServerView) -> Mapping[str, object]:
    """Return the proposal sizes that a leader adds to its stats. Other servers add nothing."""
    ensemble = view.ensemble()
    if ensemble is None or ensemble.leader_id != ensemble.server_id:
        return {}
    last, smallest, largest = ensemble.proposal_bytes
    return {"proposal_stats": {"last_buffer_size": last, "min_buffer_size": smallest, "max_buffer_size": largest}}


def observers(view: ServerView, _: object) -> Mapping[str, object]:
    """Return this server's non-voting learners that are in sync."""
    ensemble = view.ensemble()
    if ensemble is None:
        return {"synced_observers": 0, "observers": []}
    observing = [each for each in ensemble.learners if each.is_up_to_date and not each.votes]
    return {"synced_observers": len(observing), "observers": [_observer(ensemble, learner) for learner in observing]}


def _observer(ensemble: EnsembleStats, learner: LearnerStatus) -> Mapping[str, object]:
    """Describe one observer.

    The queue sizes are always 0, because nothing is queued: each learner is sent txns from the log at its own pace.
    """
    member = ensemble.members.by_id.get(learner.server_id)
    return {
        "remote_socket_address": "" if member is None else f"/{_peer_addresses(member)[0]}",
        "sid": learner.server_id,
        "established": 0,
        "queued_packets": 0,
        "queued_packets_size": 0,
        "packets_received": 0,
        "packets_sent": 0,
        "requests": 0,
        "last_zxid": learner.acked_zxid,
    }


def voting_view(view: ServerView, _: object) -> Mapping[str, object]:
    """Return the voting members and their addresses."""
    ensemble = view.ensemble()
    voters = [] if ensemble is None else [each for each in ensemble.members.members if each.is_voter]
    return {
        "current_config": {
            str(member.server_id): {
                "server_addresses": _peer_addresses(member),
                "election_addresses": _election_addresses(member),
                "client_address": _client_address(member),
                "learner_type": "participant",
            }
            for member in voters
        }
    }


def zabstate(view: ServerView, _: object) -> Mapping[str, object]:
    """Return this server's Zab phase and addresses. This also works while there is no leader."""
    configured = view.config().ensemble
    if configured is None:
        return {"voting": False, "zabstate": ""}
    ensemble = view.ensemble() if view.is_serving() else None
    me = configured.me if ensemble is None else ensemble.members.by_id.get(configured.server_id, configured.me)
    place = {
        "myid": configured.server_id,
        "is_leader": ensemble is not None and ensemble.leader_id == configured.server_id,
        "quorum_address": _address_forms(_peer_addresses(me)),
        "election_address": _address_forms(_election_addresses(me)),
        "client_address": _client_address(me),
        "voting": me.is_voter,
    }
    if ensemble is None:
        return {**place, "zabstate": "election"}
    last = view.overview().zxid
    return {
        **place,
        "last_zxid": f"{last:#x}",
        "zab_epoch": zxids.epoch_of(last),
        "zab_counter": zxids.counter_of(last),
        "zabstate": "broadcast",
    }


def _peer_addresses(member: ServerLine) -> list[str]:
    return [host_and_port(address.host, address.peer_port) for address in member.addresses]


def _election_addresses(member: ServerLine) -> list[str]:
    return [host_and_port(address.host, address.election_port) for address in member.addresses]


def _client_address(member: ServerLine) -> str:
    return "" if member.client is None else str(member.client)


def _address_forms(addresses: Sequence[str]) -> Mapping[str, object]:
    """Return a server's addresses in all the forms that ZooKeeper lists. Reachability is not checked."""
    ports = [int(address.rpartition(":")[2]) for address in addresses]
    return {
        "empty": False,
        "all_addresses": addresses,
        "all_reachable_addresses": addresses,
        "one": addresses[0],
        "reachable_address": addresses[0],
        "wildcard_addresses": [f"{_ANY}:{port}" for port in ports],
        "all_ports": ports,
        "all_host_strings": [address.rpartition(":")[0].strip("[]") for address in addresses],
        "all_reachable_addresses_or_all": addresses,
        "reachable_or_one": addresses[0],
    }
