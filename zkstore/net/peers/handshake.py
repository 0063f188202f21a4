"""The peer handshake, for both sides: Hello, HelloReply, and proofs if the ensemble has a secret.

`admission` decides which servers are admitted, and `authentication` defines the proofs. With a secret, none of the
other side's claims is trusted until it has proved that it knows the secret, and only handshake frames are read until
then.
"""

from collections.abc import Callable
from typing import Any, Final, NamedTuple

from zkstore.errors import ProtocolError
from zkstore.net.peers import authentication
from zkstore.net.peers.admission import PeerAdmission
from zkstore.net.peers.frames import (
    Hello,
    decode_fields,
    decode_hello,
    decode_hello_reply,
    encode_fields,
    encode_hello,
    encode_hello_reply,
)

_SETTINGS: Final = "zkstore.ensembleSecret or zkstore.ensembleSecretFile"


class OutgoingHandshake:
    """The dialling side of a handshake.

    Attributes:
        hello_bytes: the encoded Hello, which is sent first.
        warning: a log message about a server that is accepted despite a problem, or "".
    """

    def __init__(self, admission: PeerAdmission, purpose: str, wanted: int) -> None:
        self.warning = ""
        self._admission = admission
        self._wanted = wanted
        self._reply_bytes = b""
        self._versions = admission.ability.versions
        secret = admission.secret
        own_fields = admission.fields_for(wanted)
        if secret is not None:
            own_fields |= {"nonce": authentication.new_nonce(), "demands_proof": not secret.is_optional}
        hello = admission.hello(purpose, wanted)
        self.hello_bytes = encode_hello(hello._replace(fields={**hello.fields, **own_fields}))

    def take(self, body: bytes) -> bytes | None:
        """Process a frame, and return the reply, or None once the handshake is complete. Raises ProtocolError."""
        if self._reply_bytes:
            self._take_proof(body)
            return None
        reply = decode_hello_reply(body, self._versions)
        secret = self._admission.secret
        if secret is not None and reply.sender == self._wanted and authentication.is_nonce(reply.fields.get("nonce")):
            self._reply_bytes = body
            proofs = secret.prove(authentication.DIALLED, self.hello_bytes, body)
            return encode_fields({"proofs": proofs}, self._versions)
        needs_proof = secret is not None and not secret.is_optional
        if needs_proof and not reply.refusal and reply.sender == self._wanted:
            raise ProtocolError(
                f"it gives no proof that it belongs to this ensemble: give server {self._wanted} the ensemble's secret "
                f"({_SETTINGS}), too, or set zkstore.ensembleSecretOptional=true here until all servers have it"
            )
        self._admission.check(reply, self._wanted, is_proved=secret is None or secret.is_optional)
        self._admission.take_fields(reply.fields)
        if secret is not None:
            self.warning = f"server {self._wanted} has no secret yet, and is accepted without proof"
        return None

    def _take_proof(self, body: bytes) -> None:
        secret = self._admission.secret
        assert secret is not None, "only a server with a secret requests a proof"
        fields = decode_fields(body, self._versions)
        reply = decode_hello_reply(self._reply_bytes, self._versions)
        refusal = str(fields.get("refusal", ""))
        transcript = (self.hello_bytes, self._reply_bytes, refusal.encode("utf-8", "replace"))
        is_proved = secret.matching([fields.get("proof")], authentication.WAS_DIALLED, *transcript) is not None
        if not is_proved and not refusal:
            self.warning = (
                f"server {self._wanted} has a different secret from this server; give both the same ({_SETTINGS})"
            )
            if not secret.is_optional:
                raise ProtocolError(self.warning)
        self._admission.check(
            reply._replace(refusal=refusal), self._wanted, is_proved=is_proved or (secret.is_optional and not refusal)
        )
        self._admission.take_fields(fields)


class HandshakeResult(NamedTuple):
    """The reply to send, and the decision.

    `hello` is set if the caller is admitted, `refusal` if it is refused, and neither if undecided.
    """

    reply: bytes
    hello: Hello | None = None
    refusal: str = ""


class IncomingHandshake:
    """The accepting side of a handshake. `warning` is as in `OutgoingHandshake`.

    `check_certificate` takes a Hello and whether its sender knows the secret, and returns why the certificate does not
    match, or "". `remote_host` is the caller's address.
    """

    def __init__(
        self,
        admission: PeerAdmission,
        check_certificate: Callable[[Hello, bool], str] = lambda hello, is_proved: "",
        remote_host: str = "",
    ) -> None:
        self.warning = ""
        self._admission = admission
        self._check_certificate = check_certificate
        self._remote_host = remote_host
        self._transcript: tuple[bytes, bytes] | None = None
        self._versions = admission.ability.versions

    def take(self, body: bytes) -> HandshakeResult:
        """Process the caller's next frame, and return the result."""
        try:
            return self._take_hello(body) if self._transcript is None else self._take_proofs(body, *self._transcript)
        except ProtocolError as error:
            return HandshakeResult(encode_hello_reply(self._admission.hello_reply(str(error))), refusal=str(error))

    def _take_hello(self, body: bytes) -> HandshakeResult:
        hello = decode_hello(body, self._versions)
        if hello.receiver == self._admission.server_id:
            self._admission.note_heard(hello.sender)
        secret = self._admission.secret
        refusal = ""
        if secret is None:
            if hello.fields.get("demands_proof") is True:
                refusal = (
                    f"server {hello.sender} demands a proof, and server {self._admission.server_id} has no secret to "
                    f"give one: set {_SETTINGS} there"
                )
        elif authentication.is_nonce(hello.fields.get("nonce")):
            reply = encode_hello_reply(self._admission.hello_reply("", {"nonce": authentication.new_nonce()}))
            self._transcript = body, reply
            return HandshakeResult(reply)
        elif secret.is_optional:
            self.warning = f"server {hello.sender} has no secret yet, and is let in without proof"
        else:
            refusal = (
                f"server {hello.sender} gives no proof that it belongs to this ensemble: it needs the ensemble's "
                f"secret ({_SETTINGS})"
            )
        refusal = refusal or self._refusal_of(hello, is_proved=False)
        response = self._admission.hello_reply(refusal, self._fields_for(hello, refusal))
        return HandshakeResult(encode_hello_reply(response), None if refusal else hello, refusal)

    def _take_proofs(self, body: bytes, hello_bytes: bytes, reply: bytes) -> HandshakeResult:
        hello = decode_hello(hello_bytes, self._versions)
        secret = self._admission.secret
        assert secret is not None, "only a server with a secret requests a proof"
        proofs = decode_fields(body, self._versions).get("proofs")
        shared = secret.matching(proofs if isinstance(proofs, list) else (), authentication.DIALLED, hello_bytes, reply)
        if shared is None:
            us = self._admission.server_id
            self.warning = (
                f"server {hello.sender} has a different secret from server {us}; give both the same ({_SETTINGS})"
            )
        is_proved = shared is not None
        refusal = self._refusal_of(hello, is_proved=is_proved) if is_proved or secret.is_optional else self.warning
        fields = {"refusal": refusal, **self._fields_for(hello, refusal)}
        if shared is not None:
            transcript = (hello_bytes, reply, refusal.encode("utf-8", "replace"))
            [proof] = shared.prove(authentication.WAS_DIALLED, *transcript)
            fields["proof"] = proof
        return HandshakeResult(encode_fields(fields, self._versions), None if refusal else hello, refusal)

    def _fields_for(self, hello: Hello, refusal: str) -> dict[str, Any]:
        """Return the extra fields for an admitted server, and apply the fields that it sent."""
        if refusal:
            return {}
        self._admission.take_fields(hello.fields)
        return self._admission.fields_for(hello.sender, self._remote_host)

    def _refusal_of(self, hello: Hello, *, is_proved: bool) -> str:
        return self._admission.refusal_of(hello, lambda hello: self._check_certificate(hello, is_proved))
