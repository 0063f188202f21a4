"""Restarts members with an older or a newer version."""

from __future__ import annotations

from tests.replica.ensemble import Ensemble
from zkstore.protocol.versions import Versions, VersionSupport
from zkstore.replica.leading.reconfig import members_in

OLD, NEW = VersionSupport(Versions(5, 5)), VersionSupport(Versions(5, 6))


def restart(ensemble: Ensemble, server_id: int, ability: VersionSupport) -> None:
    """Restart the server as a release that supports other versions."""
    node = ensemble[server_id]
    node.settings = node.settings._replace(ability=ability)
    ensemble.crash(server_id)
    ensemble.start(server_id)
    said = {each.server_id: each.settings.ability for each in ensemble.nodes.values()}
    for each in ensemble.nodes.values():
        each.peer.set_abilities(said)
    ensemble.pass_time(3_000)


def versions_of(ensemble: Ensemble) -> set[int]:
    """Return the versions in the trees and in the consensus layer."""
    found: set[int] = set()
    for node in ensemble.nodes.values():
        members = members_in(node.tree)
        assert members is not None
        found |= {members.ensemble_version, node.peer.state.config.ensemble_version}
    return found
