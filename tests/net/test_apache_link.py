"""Finding the leader of an Apache ensemble by dialling its quorum ports, with and without TLS."""

import ssl
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest
import trio

from tests.apache.observation import Observation
from tests.authority import Authority
from tools.harness.fake_apache.ensemble import Ensemble
from tools.harness.fake_apache.leader import Leader
from zkstore.apache.adapter import LeaderAdapter
from zkstore.apache.quorum_auth import QuorumAuth
from zkstore.consensus.membership import PeerAddress, ServerLine
from zkstore.net import apache_link
from zkstore.net.apache_link import ApacheLink, FailureKind, NoLeaderError, QuorumCredentials, find_leader
from zkstore.net.peers.frames import HelloReply, encode_hello_reply
from zkstore.net.tls.certificates import Certificates, TlsSettings
from zkstore.protocol.versions import FIRST
from zkstore.server.config.loading import load
from zkstore.testing.ports import free_ports

pytestmark = pytest.mark.trio

PLAIN = QuorumCredentials()


def new_interpreter() -> LeaderAdapter:
    return LeaderAdapter(Observation().replica, 101, bytes(16), expect=lambda zxid, digest: None)


async def serve_leader(epoch: int, stream: trio.abc.Stream) -> None:
    """Act as a leader of that epoch until the observer disconnects."""
    ensemble = Ensemble()
    ensemble.epoch = epoch
    leader = Leader(ensemble)
    with suppress(trio.BrokenResourceError):
        async for data in stream:
            leader.receive(bytes(data))
            await stream.send_all(leader.take_output())


async def hang_up(stream: trio.abc.Stream) -> None:
    await stream.receive_some()
    await stream.aclose()


async def hang(stream: trio.abc.Stream) -> None:
    await trio.sleep_forever()


async def ask(
    *handlers: Callable[[trio.abc.Stream], Awaitable[None]],
    proof: QuorumCredentials = PLAIN,
    context: ssl.SSLContext | None = None,
) -> tuple[ApacheLink | None, str]:
    """Search among servers that behave like this, numbered from 1. Return the leader, or why none was found."""
    link, reasons = None, ""
    async with trio.open_nursery() as nursery:
        members = []
        for number, handler in enumerate(handlers, 1):
            (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
            port = listener.socket.getsockname()[1]
            members.append(ServerLine(number, (PeerAddress("127.0.0.1", port, 3888),), True, None, None))
            listening = listener if context is None else trio.SSLListener(listener, context)
            nursery.start_soon(partial(trio.serve_listeners, handler, [listening]))
        try:
            link = await find_leader(members, new_interpreter, proof)
            await trio.aclose_forcefully(link.stream)
        except NoLeaderError as error:
            reasons = str(error)
        nursery.cancel_scope.cancel()
    return link, reasons


async def test_of_those_that_answer_the_one_of_the_latest_epoch_leads() -> None:
    link, reasons = await ask(partial(serve_leader, 3), partial(serve_leader, 5), hang)
    assert link is not None
    assert (link.server_id, link.interpreter.epoch, reasons) == (2, 5, "")


async def test_a_server_that_closes_silently_may_expect_other_settings() -> None:
    link, reasons = await ask(hang_up)
    assert link is None
    assert "sslQuorum" in reasons and "quorum.auth.enableSasl" in reasons
    _, reasons = await ask(hang_up, proof=QuorumCredentials(were_accepted=True))
    assert reasons.endswith("closes the connection without an answer: it does not lead")


async def test_a_server_that_is_not_zookeeper_is_reported_as_such() -> None:
    async def say(words: bytes, stream: trio.abc.Stream) -> None:
        await stream.receive_some()
        await stream.send_all(words)
        await trio.sleep_forever()

    ours = HelloReply(FIRST, 1, b"", "you are none of us")
    words = encode_hello_reply(ours), b"HTTP/1.1 400 Bad Request\r\n", b"\x15\x03\x03\0\2\2\x50"
    _, reasons = await ask(*(partial(say, each) for each in words))
    zkstore, web, secure = reasons.split("; ")
    assert "speaks TLS: set sslQuorum=true" in secure
    assert "it is a zkstore server" in zkstore
    assert "(it answers b'HTTP/1.1 400 Bad Req'): name the first port" in web


async def test_where_nobody_leads_each_server_has_its_reason() -> None:
    [port] = free_ports(1)
    nowhere = ServerLine(1, (PeerAddress("127.0.0.1", port, 3888),), True, None, None)
    nameless = ServerLine(2, (PeerAddress("a..b", 2888, 3888),), True, None, None)
    with pytest.raises(NoLeaderError) as caught:
        await find_leader([nowhere, nameless], new_interpreter, PLAIN)
    refused, unknown = str(caught.value).split("; ")
    assert refused == f"127.0.0.1:{port}: connection refused"
    assert unknown.startswith("a..b:2888: ") and unknown.count("a..b") == 1
    assert [each.kind for each in caught.value.failures] == [FailureKind.REFUSED, FailureKind.UNKNOWN_HOST]


async def test_a_silent_server_may_not_expect_this_servers_settings(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(apache_link, "_REPLY_TIMEOUT_S", 0.01)
    link, reasons = await ask(hang)
    assert link is None
    assert reasons.endswith("has not answered within 0.01 s: it hangs")
    link, reasons = await ask(hang, proof=QuorumCredentials(login=lambda: QuorumAuth("zk", "secret", "nonce")))
    assert link is None
    assert reasons.endswith("it hangs, or expects no login (zkstore.observeUser)")


async def test_the_successor_of_a_hung_leader_is_found_meanwhile(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(apache_link, "_RETRY_S", 0.01)
    calls = 0

    async def come_to_lead(stream: trio.abc.Stream) -> None:
        nonlocal calls
        calls += 1
        await (hang_up if calls < 3 else partial(serve_leader, 2))(stream)

    link, _ = await ask(hang, come_to_lead)
    assert link is not None
    assert (link.server_id, calls) == (2, 3)


async def test_a_refused_certificate_is_reported_whichever_side_refuses_it(tmp_path: Path) -> None:
    ours, theirs = Authority(tmp_path / "ours"), Authority(tmp_path / "theirs")
    leader = Certificates(TlsSettings(theirs.server_file, ca_file=theirs.ca_file))

    trusting = Certificates(TlsSettings(ours.server_file, ca_file=theirs.ca_file), dials=True)
    link, reasons = await ask(
        partial(serve_leader, 1), proof=QuorumCredentials(trusting.dialling_context), context=leader.context
    )
    assert link is None
    assert "does not accept this server's certificate" in reasons or "does not trust our certificate" in reasons

    doubting = Certificates(TlsSettings(theirs.server_file, ca_file=ours.ca_file), dials=True)
    link, reasons = await ask(
        partial(serve_leader, 1), proof=QuorumCredentials(doubting.dialling_context), context=leader.context
    )
    assert link is None
    assert "the other server's certificate is not accepted" in reasons


@pytest.mark.parametrize("options", [0, ssl.OP_IGNORE_UNEXPECTED_EOF], ids=["an error", "ignored"])
async def test_a_leader_that_hangs_up_without_an_alert_may_refuse_the_certificate(tmp_path: Path, options: int) -> None:
    """Versions of Python differ in whether an end without an alert is an error."""
    ours, theirs = Authority(tmp_path / "ours"), Authority(tmp_path / "theirs")
    leader = Certificates(TlsSettings(theirs.server_file, ca_file=theirs.ca_file))
    context = Certificates(TlsSettings(ours.server_file, ca_file=theirs.ca_file), dials=True).dialling_context
    assert context is not None
    context.options = context.options & ~ssl.OP_IGNORE_UNEXPECTED_EOF | options
    _, reasons = await ask(partial(serve_leader, 1), proof=QuorumCredentials(context), context=leader.context)
    assert "does not accept this server's certificate (ssl.quorum.keyStore.location)" in reasons


@pytest.mark.parametrize(
    ("ours", "theirs"),
    [
        ("enabledProtocols=TLSv1.3", "enabledProtocols=TLSv1.2"),
        ("ciphersuites=TLS_AES_128_GCM_SHA256", "ciphersuites=TLS_AES_256_GCM_SHA384"),
        (
            "ciphersuites=TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
            "ciphersuites=TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
        ),
    ],
)
async def test_a_leader_is_dialled_only_with_the_protocols_and_ciphers_of_the_settings(
    tmp_path: Path, ours: str, theirs: str
) -> None:
    authority = Authority(tmp_path)

    def certificates(line: str) -> Certificates:
        lines = ["sslQuorum=true", f"ssl.quorum.{line}", f"ssl.quorum.keyStore.location={authority.server_file}"]
        lines += [
            f"ssl.quorum.trustStore.location={authority.ca_file}",
            "zkstore.observe=127.0.0.1:2888",
            "zkstore.myId=101",
        ]
        (tmp_path / "zoo.cfg").write_text("\n".join([f"dataDir={tmp_path}", *lines]))
        ensemble = load(tmp_path / "zoo.cfg", {}, {})[0].ensemble
        assert ensemble is not None and ensemble.is_apaches and ensemble.tls is not None
        return Certificates(ensemble.tls, dials=True)

    proof = QuorumCredentials(certificates(ours).dialling_context)
    for line in (ours, theirs):
        link, _ = await ask(partial(serve_leader, 1), proof=proof, context=certificates(line).context)
        assert (link is not None) == (line == ours)


async def test_a_leader_shows_a_certificate_for_the_host_that_was_dialled(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    settings = partial(TlsSettings, ca_file=authority.ca_file, checks_names=True)
    ours = Certificates(settings(authority.server_file), dials=True)
    proof = QuorumCredentials(ours.dialling_context, ours.checks_names)

    link, reasons = await ask(partial(serve_leader, 1), proof=proof, context=ours.context)
    assert (link is not None, reasons) == (True, "")

    other = Certificates(settings(authority.server("other", "zk9.example.org")))
    link, reasons = await ask(partial(serve_leader, 1), proof=proof, context=other.context)
    assert link is None
    assert "certificate is for zk9.example.org, not for 127.0.0.1" in reasons
