"""`zkstore status --ok-to-stop`: finds the named members, and asks `server.health.stopping` whether they may stop."""

from zkstore.control.status.survey import Survey, members_at
from zkstore.errors import ConfigError
from zkstore.server.health.judgement import servers_text
from zkstore.server.health.stopping import Verdict, ok_to_stop


def verdict(surveyed: Survey, wanted: str) -> Verdict:
    """Decide whether the servers in `wanted` may stop: ids, hosts or client addresses, joined by commas.

    Raises ConfigError unless each of them names exactly one member.
    """
    health = surveyed.health
    if health is None:
        return Verdict(is_ok=False, reason=f"not ok to stop {wanted}: no member of a zkstore ensemble has answered")
    # `votings` holds the quorum rules. It is empty unless the server is a member of a zkstore ensemble.
    ids = {_server_id(surveyed, name.strip()) for name in wanted.split(",")} if health.votings else set()
    is_ok, reason = ok_to_stop(health, ids)
    if is_ok and surveyed.contradictions:
        is_ok = False
        reason = surveyed.contradictions[0]
    servers = servers_text(ids) if ids else wanted
    return Verdict(is_ok, f"{'ok' if is_ok else 'not ok'} to stop {servers}: {reason}")


def _server_id(surveyed: Survey, name: str) -> int:
    assert surveyed.health is not None
    member_ids = surveyed.health.member_ids
    known = [(each.address, each.server_id) for each in surveyed.servers if each.server_id is not None]
    ids = {server_id for address, server_id in known if address == name}
    if name.isdecimal():
        ids = {each for each in member_ids if str(each) == name}
    elif name and not ids:
        # Without a login, the reports name no hosts. In that case, match the addresses that were queried.
        ids = members_at(name, surveyed.reports) or members_at(name, {key: {"name": at} for at, key in known})
    if len(ids) != 1:
        problem = "fits several members" if ids else "is not known as a member"
        raise ConfigError(f"--ok-to-stop: {name!r} {problem}; give the id of one of {servers_text(ids or member_ids)}")
    return ids.pop()
