"""The server's side of Kerberos authentication: the SASL mechanism GSSAPI (RFC 4752).

    client: a service ticket                  server: proof that it holds the service key
    client: (empty)                           server: the security layers on offer: none
    client: accepts, sends authorization id   server: (empty)

As with passwords, the authorization id is ignored: a client acts as the principal that it authenticates as. As in
ZooKeeper, SASL does not protect the traffic that follows; use TLS for that.
"""

import logging
from collections.abc import Callable
from pathlib import Path

from zkstore.common import decoding, file_status, gssapi
from zkstore.common.gssapi import NO_SECURITY_LAYER, AcceptingContext, Credential, CredentialUse, GssError
from zkstore.errors import AuthFailedError, ConfigError
from zkstore.model.kerberos_names import NameRules, parse_rules
from zkstore.server.access.sasl_users import SaslUsers, ServerKeys
from zkstore.server.config.config import Config

logger = logging.getLogger(__name__)


class KerberosLogIn:
    """One Kerberos login. See `replica.sasl.SaslLogin`."""

    __slots__ = ("_context", "_has_offered_layer", "_name", "user")

    def __init__(self, credential: Credential, name: Callable[[str], str]) -> None:
        """`name` maps the client's principal to a user name."""
        self._context = AcceptingContext(credential)
        self._name = name
        self._has_offered_layer = False
        self.user: str | None = None  # None until the login is complete

    def step(self, token: bytes) -> bytes | None:
        """Process the client's `token`, and return the reply. Raises AuthFailedError."""
        try:
            return self._step(token)
        except GssError as error:
            logger.info("a client failed to log in by Kerberos: %s", error)
            raise AuthFailedError from None

    def _step(self, token: bytes) -> bytes | None:
        if not self._context.is_complete:
            response = self._context.step(token)
            if response or not self._context.is_complete:
                return response
        if not self._has_offered_layer:
            self._has_offered_layer = True
            return self._context.wrap(NO_SECURITY_LAYER)
        # The client's last token begins with a byte that names the layer of its choice. No token may follow it.
        if self.user is not None or self._context.unwrap(token)[:1] != NO_SECURITY_LAYER[:1]:
            raise AuthFailedError
        self.user = self._name(self._context.initiator)
        return None


def log_in_factory(users: SaslUsers, config: Config) -> Callable[[], KerberosLogIn]:
    """Return a factory for logins, which uses the current keys in `users`. Raises ConfigError if it has no keys."""
    if config.kerberos_file is not None:
        _use_configuration(config.kerberos_file)
    gssapi.keep_replay_cache_writable(config.data_dir)
    logger.info("clients log in by Kerberos at %s", load(users.keys).principal)
    realm = config.kerberos_realm or gssapi.default_realm()
    if not realm and (config.kerberos_no_host or config.kerberos_no_realm):
        logger.warning(
            "Kerberos has no default realm, so the rule DEFAULT shortens no principal; give your users' realm as"
            " default_realm in krb5.conf, or as java.security.krb5.realm"
        )
    rules = NameRules(parse_rules(config.kerberos_rules), config.kerberos_no_host, config.kerberos_no_realm)

    def begin() -> KerberosLogIn:
        try:
            own = load(users.keys)
        except ConfigError as error:
            logger.error("%s", error)
            raise AuthFailedError from None
        return KerberosLogIn(own, lambda principal: rules.user_of(principal, realm))

    return begin


def _use_configuration(file: Path) -> None:
    """Use this krb5.conf. Raises ConfigError if it is unreadable, because the library would treat it as empty."""
    try:
        if not file_status.is_dir(file):
            file.read_bytes()
    except OSError as error:
        raise ConfigError(f"java.security.krb5.conf={file}: {decoding.why_unreadable(file, error)}") from None
    gssapi.use_configuration(file)


def load(keys: ServerKeys | None) -> Credential:
    """Load the server's credential from its keytab. Raises ConfigError if the keys are missing."""
    if keys is None:
        raise ConfigError("nobody can log in by Kerberos any more: the users file names no Kerberos keys")
    try:
        return Credential(CredentialUse.ACCEPT, keys.principal, {} if keys.keytab is None else {"keytab": keys.keytab})
    except GssError as error:
        raise ConfigError(
            f"{keys.place}: nobody can log in by Kerberos at {keys.principal}: {error}; correct principal or keyTab"
        ) from None
