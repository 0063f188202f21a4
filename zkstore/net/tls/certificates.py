"""Builds TLS contexts from the server's key and trust stores, and reloads them when the files change.

Error messages name the zoo.cfg setting, the file and the fix. If a file is replaced by an invalid one, new connections
keep getting the last good certificate, and the error is logged. A valid revocation list applies even then.
"""

import hashlib
import logging
import re
import ssl
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple

import trio

from zkstore.errors import ConfigError
from zkstore.key_files.key_stores import (
    REVOCATIONS,
    KeyFile,
    lists_among_authorities,
    load_identity,
    load_trust,
    read_password,
)
from zkstore.key_files.pem import Block
from zkstore.net.file_watch import POLL_INTERVAL_S, FileWatch
from zkstore.net.listeners import ClientAuth
from zkstore.net.tls.expiry import Expiry, authority_expiries, first_expiry, is_self_signed
from zkstore.net.tls.revocations import Revocations, RevokingContext
from zkstore.net.tls.self_check import SelfCheck

logger = logging.getLogger(__name__)


class SettingNames(NamedTuple):
    """The names of one port's TLS settings, for error messages. "" means that the port has no such setting."""

    key_store: str
    key_file: str
    password: str
    password_file: str
    trust_store: str
    trust_password: str
    trust_password_file: str
    crl_file: str
    client_auth: str
    versions: str
    ciphers: str


CLIENT_SETTING_NAMES: Final = SettingNames(
    key_store="ssl.keyStore.location",
    key_file="zkstore.tlsKeyFile",
    password="ssl.keyStore.password",
    password_file="ssl.keyStore.passwordPath",
    trust_store="ssl.trustStore.location",
    trust_password="ssl.trustStore.password",
    trust_password_file="ssl.trustStore.passwordPath",
    crl_file="zkstore.tlsCrlFile",
    client_auth="ssl.clientAuth",
    versions="ssl.enabledProtocols",
    ciphers="ssl.ciphersuites",
)
"""The client port's setting names."""

PEER_SETTING_NAMES: Final = SettingNames(
    key_store="ssl.quorum.keyStore.location",
    key_file="zkstore.quorumTlsKeyFile",
    password="ssl.quorum.keyStore.password",
    password_file="ssl.quorum.keyStore.passwordPath",
    trust_store="ssl.quorum.trustStore.location",
    trust_password="ssl.quorum.trustStore.password",
    trust_password_file="ssl.quorum.trustStore.passwordPath",
    crl_file="zkstore.quorumTlsCrlFile",
    client_auth="ssl.quorum.clientAuth",
    versions="ssl.quorum.enabledProtocols",
    ciphers="ssl.quorum.ciphersuites",
)
"""The peer port's setting names."""

METRICS_SETTING_NAMES: Final = SettingNames(
    key_store="metricsProvider.ssl.keyStore.location",
    key_file="",
    password="metricsProvider.ssl.keyStore.password",
    password_file="",
    trust_store="metricsProvider.ssl.trustStore.location",
    trust_password="metricsProvider.ssl.trustStore.password",
    trust_password_file="",
    crl_file="",
    client_auth="metricsProvider.ssl.need.client.auth",
    versions="metricsProvider.ssl.enabledProtocols",
    ciphers="metricsProvider.ssl.ciphersuites",
)
"""The Prometheus port's setting names."""

_TLS_1_3_CIPHERS: Final = frozenset(
    {"TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"}
    | {"TLS_AES_128_CCM_SHA256", "TLS_AES_128_CCM_8_SHA256"}
)
_NO_CIPHER: Final = "TLS_EMPTY_RENEGOTIATION_INFO_SCSV"
"""A signalling value that Java lists among its cipher suites, although it is not a cipher."""

_VERIFY_MODES: Final = {
    ClientAuth.NEED: ssl.CERT_REQUIRED,
    ClientAuth.WANT: ssl.CERT_OPTIONAL,
    ClientAuth.NONE: ssl.CERT_NONE,
}


@dataclass(frozen=True, slots=True)
class TlsSettings:
    """One port's TLS files (`key_stores` lists the formats), protocol versions and ciphers.

    Attributes:
        certificate_file: the server's certificate followed by its intermediates. It also holds the private key, unless
            `key_file` is set.
        key_password, key_password_file: the private key's password, or a file that holds it. The file takes precedence.
        ca_file: the trusted certificate authorities. None trusts no authority.
        ca_password, ca_password_file: the password of `ca_file`, if that is a Java key store.
        crl_file: revocation lists, one for each authority that issues client certificates.
        ciphers: standard names, such as `TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256`. Empty means OpenSSL's defaults.
        checks_names: whether a dialled server's certificate must match the dialled host.
        checks_callers: whether a connecting server's certificate must match its host; see
            `peers.connector.HostnameVerifier`.
        names: the names of these settings, for error messages.
    """

    certificate_file: Path
    key_file: Path | None = None
    key_password: str | None = field(default=None, repr=False)
    key_password_file: Path | None = None
    ca_file: Path | None = None
    ca_password: str | None = field(default=None, repr=False)
    ca_password_file: Path | None = None
    crl_file: Path | None = None
    client_auth: ClientAuth = ClientAuth.NEED
    versions: frozenset[ssl.TLSVersion] = frozenset({ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3})
    ciphers: tuple[str, ...] = ()
    checks_names: bool = False
    checks_callers: bool = False
    names: SettingNames = CLIENT_SETTING_NAMES

    @property
    def files(self) -> list[Path]:
        """All files that these settings refer to."""
        keys = self.certificate_file, self.key_file, self.key_password_file
        every = (*keys, self.ca_file, self.ca_password_file, self.crl_file)
        return [path for path in every if path is not None]


class Trust(NamedTuple):
    """Whom a port admits, and until when.

    Attributes:
        expiries: the earliest expiry among the certificates in use, and the expiries of the revocation lists.
        authorities: the expiries of all trusted authorities. Some of these authorities may have no clients any more.
    """

    expiries: list[Expiry]
    authorities: list[Expiry]
    authorities_hash: str = ""
    revoked: Revocations | None = None

    @property
    def revoked_hash(self) -> str:
        """A hash of the revoked certificates. It is equal for ports that refuse the same certificates."""
        return "" if self.revoked is None else self.revoked.hash


class Certificates:
    """The current TLS contexts for new connections. The constructor raises ConfigError if the files are invalid.

    Attributes:
        context: the context for accepted connections.
        dialling_context: the context for outgoing connections, or None unless `dials` is set.
        trust: the expiries, authorities and revocations in the files that are in use.
        checks_names, checks_callers: copied from the settings. A connection makes these checks after its handshake.
        self_check: whether other servers would accept the certificate. It runs only if `dials` is set.
        on_revocation: set by the port. It is called when the revocation lists have changed, to close connections.
    """

    def __init__(self, settings: TlsSettings, *, dials: bool = False) -> None:
        self._settings = settings
        self._dials = dials
        self.checks_names = settings.checks_names
        self.checks_callers = settings.checks_callers
        self._files = FileWatch(settings.files)
        self.on_revocation: Callable[[Revocations], None] = lambda revoked: None
        self.context, self.dialling_context, self.trust = self._load()
        self.self_check = SelfCheck()
        self._check_self()

    async def watch(self) -> None:
        """Check the files for changes every few seconds, until cancelled."""
        while True:
            await trio.sleep(POLL_INTERVAL_S)
            self.refresh()

    def refresh(self, *, even_if_unchanged: bool = False) -> None:
        """Reload the files if any has changed. Open connections stay, unless their certificate is revoked."""
        if self._files.has_changed() or even_if_unchanged:
            self._reload()
            self._check_self()
        elif self.self_check.error:  # A certificate or a list that is not valid yet becomes valid by itself.
            self._check_self()

    def _check_self(self) -> None:
        if self.dialling_context is not None:
            self.self_check.run(self.dialling_context, self.context)

    def _reload(self) -> None:
        former = self.trust
        try:
            self.context, self.dialling_context, self.trust = self._load()
        except (ConfigError, ImportError) as error:  # A new file's format may need a library that has been removed.
            logger.error("the changed TLS files cannot be used, so the server keeps the previous ones. %s", error)
            self._reload_revocations()
        else:
            logger.info(
                "the server has reloaded the TLS files: new connections get %s", self._settings.certificate_file
            )
        if self.trust.revoked is not None and self.trust.revoked_hash != former.revoked_hash:
            self.on_revocation(self.trust.revoked)

    def _reload_revocations(self) -> None:
        """Reload only the revocation lists, so that an invalid key store does not keep a revoked client connected."""
        if self.trust.revoked is None:
            return
        with suppress(ConfigError, ImportError):  # The caller has logged an error.
            fresh = RevokingContext(ssl.PROTOCOL_TLS_SERVER)
            _load_trust(fresh, self._settings)
            for context in filter(None, (self.context, self.dialling_context)):
                context.revoked = fresh.revoked
            self.trust = self.trust._replace(revoked=fresh.revoked)

    def _load(self) -> tuple[RevokingContext, RevokingContext | None, Trust]:
        """Load the contexts for both directions. If either fails, neither is used."""
        context, chain, authorities = _load_context(self._settings, dials=False)
        dialling_context = load_context(self._settings, dials=True) if self._dials else None
        return context, dialling_context, self._trust_of(chain, authorities, context.revoked)

    def _trust_of(self, chain: list[Block], authorities: list[Block], revoked: Revocations | None) -> Trust:
        first = first_expiry(chain, authorities)
        expiries = [first] if first else []
        if self._settings.client_auth is ClientAuth.NONE and not self._dials:
            return Trust(expiries, [])
        if revoked is not None and self._settings.crl_file is not None:
            expiries += revoked.expiries
        # A member with a self-signed certificate needs only the other members' certificates in its trust store. Its own
        # certificate is added here, so that all members get the same hash.
        own = chain[:1] if self._dials and is_self_signed(chain[0]) else []
        trusted = "".join(sorted({each.text for each in (*authorities, *own)}))
        return Trust(expiries, authority_expiries(authorities), hashlib.sha256(trusted.encode()).hexdigest(), revoked)


def load_context(settings: TlsSettings, *, dials: bool = False) -> RevokingContext:
    """Build a server context, or a client context if `dials` is set. Raises ConfigError."""
    context, _, _ = _load_context(settings, dials=dials)
    return context


def _load_context(settings: TlsSettings, *, dials: bool) -> tuple[RevokingContext, list[Block], list[Block]]:
    """Build a context, and return it with the server's certificate chain and the trusted authorities."""
    names = settings.names
    context = RevokingContext(ssl.PROTOCOL_TLS_CLIENT if dials else ssl.PROTOCOL_TLS_SERVER)
    restrict_protocols(context, settings.versions, settings.ciphers, names)
    chain = _load_key(context, settings)
    if settings.ca_file is None and settings.client_auth is not ClientAuth.NONE:
        raise ConfigError(
            f"{names.client_auth}={settings.client_auth.value} needs {names.trust_store}: name a PEM file with the "
            f"certificates of the authorities that issue client certificates, or set {names.client_auth}=none to let "
            "clients in without a certificate"
        )
    authorities = _load_trust(context, settings)
    # As in Java, every certificate in the trust store is a trust anchor, even if it is not a root.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    if dials:
        context.check_hostname = False  # See `Certificates.checks_names`.
    else:
        context.verify_mode = _VERIFY_MODES[settings.client_auth]
    return context, chain, authorities


# --- files ----------------------------------------------------------------------------------------


def _load_trust(context: RevokingContext, settings: TlsSettings) -> list[Block]:
    """Load the authorities and the revocation lists, and return the authorities."""
    names = settings.names
    authorities = []
    lists = []
    if settings.ca_file is not None:
        file = _key_file(settings.ca_file, names.trust_store, names, settings.ca_password, settings.ca_password_file)
        authorities = load_trust(context, file)
        lists = lists_among_authorities(file)
    if settings.crl_file is not None:
        file = _key_file(settings.crl_file, names.crl_file, names, None, None)
        lists += load_trust(context, file, REVOCATIONS)
        context.verify_flags |= ssl.VERIFY_CRL_CHECK_LEAF
    if lists:
        try:
            context.revoked = Revocations(lists, authorities)
        except ValueError as error:
            raise ConfigError(
                f"{file.label}: a revocation list cannot be read ({error}); export each list again, as PEM"
            ) from None
    return authorities


def _load_key(context: ssl.SSLContext, settings: TlsSettings) -> list[Block]:
    names = settings.names
    passwords = settings.key_password, settings.key_password_file
    certificate = _key_file(settings.certificate_file, names.key_store, names, *passwords)
    key = None if settings.key_file is None else _key_file(settings.key_file, names.key_file, names, *passwords)
    return load_identity(context, certificate, key)


def _key_file(
    path: Path, setting: str, names: SettingNames, password: str | None, password_file: Path | None
) -> KeyFile:
    """Describe the file that `setting` names, with the password settings of the store that it belongs to."""
    label = f"{setting}={path}"
    if setting == names.trust_store:
        name = names.trust_password
        file_name = names.trust_password_file
    else:
        name = names.password
        file_name = names.password_file

    def get_password() -> str:
        """Return the password. As in Java, a password file takes precedence."""
        if password_file is not None:
            return read_password(password_file, file_name)
        if password is None:
            or_file = f", or {file_name} with the path of a file that holds the password" if file_name else ""
            raise ConfigError(f"{label}: it is encrypted; give {name}{or_file}")
        return password

    has_password = bool(password) or password_file is not None
    return KeyFile(path, label, get_password, f"{name} or passwordPath" if file_name else name, has_password)


# --- versions and ciphers -------------------------------------------------------------------------


def restrict_protocols(
    context: ssl.SSLContext, versions: frozenset[ssl.TLSVersion], ciphers: tuple[str, ...], names: SettingNames
) -> None:
    """Restrict the versions and ciphers of `context`; see `TlsSettings`. Raises ConfigError."""
    if ciphers:
        usable = _usable(ciphers, names)
        # Each TLS version has its own cipher suites, so a version without any configured suite is disabled.
        versions = frozenset(version for version in versions if usable.get(version))
        if not versions:
            raise ConfigError(f"{names.ciphers}: none of these ciphers fits a version in {names.versions}; name others")
        if ssl.TLSVersion.TLSv1_2 in versions:
            context.set_ciphers(":".join(map(openssl_name, usable[ssl.TLSVersion.TLSv1_2])))
        if ssl.TLSVersion.TLSv1_3 in versions:
            context.set_ciphersuites(":".join(usable[ssl.TLSVersion.TLSv1_3]))
    context.minimum_version = min(versions)
    context.maximum_version = max(versions)


def _usable(ciphers: tuple[str, ...], names: SettingNames) -> dict[ssl.TLSVersion, list[str]]:
    """Return the supported ciphers by TLS version, and log the others. Raises ConfigError if none is left."""
    probe = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    probe.set_ciphers("ALL:COMPLEMENTOFALL")
    known = {cipher["name"] for cipher in probe.get_ciphers()}
    older = [name for name in ciphers if "_WITH_" in name and openssl_name(name) in known]
    newer = [name for name in ciphers if name in _TLS_1_3_CIPHERS]
    if not older and not newer:
        raise ConfigError(
            f"{names.ciphers}={','.join(ciphers)}: OpenSSL has none of them; leave the setting out, or give standard "
            "names as Java has them, such as TLS_AES_128_GCM_SHA256 or TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"
        )
    if unknown := [name for name in ciphers if name not in (*older, *newer, _NO_CIPHER)]:
        logger.warning(
            "%s: these ciphers are ignored, because OpenSSL does not know them: %s", names.ciphers, ", ".join(unknown)
        )
    return {ssl.TLSVersion.TLSv1_2: older, ssl.TLSVersion.TLSv1_3: newer}


def openssl_name(standard_name: str) -> str:
    """Convert a standard cipher name to OpenSSL's name.

    For example, `TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256` becomes `ECDHE-RSA-AES128-GCM-SHA256`.
    """
    exchange, _, cipher = standard_name.removeprefix("TLS_").removeprefix("SSL_").partition("_WITH_")
    cipher = re.sub(r"^(AES|ARIA|CAMELLIA)_(128|256)", r"\1\2", cipher)  # AES_128 becomes AES128.
    cipher = (
        cipher.replace("_CBC", "").replace("CHACHA20_POLY1305_SHA256", "CHACHA20-POLY1305").replace("CCM_8", "CCM8")
    )
    parts = [exchange] if exchange != "RSA" else []
    return "-".join([*parts, cipher]).replace("_", "-")
