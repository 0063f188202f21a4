"""The dedicated metrics port (`metricsProvider.*`), which serves only `/metrics`."""

import errno
import logging
from collections.abc import AsyncIterator, Callable, Collection
from contextlib import asynccontextmanager

import trio

from zkstore.admin.metrics import scraping
from zkstore.errors import ConfigError
from zkstore.net.http.routes import Route, Routes
from zkstore.net.http.server import HttpServer
from zkstore.net.listeners import ClientAuth, Encryption, Listener, listen
from zkstore.net.tls.certificates import METRICS_SETTING_NAMES, Certificates, TlsSettings
from zkstore.server.config.config import DEFAULT_METRICS_PORT, Config
from zkstore.server.runtime import descriptors
from zkstore.server.view import ServerView

logger = logging.getLogger(__name__)


@asynccontextmanager
async def opened(config: Config, names: Collection[str]) -> AsyncIterator[Callable[[ServerView], None]]:
    """Keep the port open within the context. Raises ConfigError.

    Yields a callback, to be called with the server's view once it has recovered. `names` are the host names, besides
    localhost, by which callers may address the server. If the port cannot be opened, the server logs a warning and runs
    without it.
    """
    certificates = load_certificates(config)
    listeners = _listen(config)
    server = HttpServer(
        Routes([Route("GET", "/metrics", scraping.still_recovering)]),
        names=names,
        certificates=certificates,
        connections_max=descriptors.http_bounds().metrics_connections,
    )

    def attach(view: ServerView) -> None:
        """Switch to the routes of the recovered server."""
        server.routes = Routes(scraping.routes(view, is_for_scraping=True))
        view.warnings.add_port("metrics", certificates)

    async with trio.open_nursery() as nursery:
        if listeners:
            nursery.start_soon(server.run, listeners)
        if certificates is not None:
            nursery.start_soon(certificates.watch)
        yield attach
        nursery.cancel_scope.cancel()


def _configured_ports(config: Config) -> list[tuple[int, Encryption]]:
    plain, secure = config.metrics_port, config.metrics_secure_port
    names_a_port = plain is not None or secure is not None
    is_enabled = names_a_port if config.metrics_enabled is None else config.metrics_enabled
    if not is_enabled:
        return []
    if secure is None:
        return [(DEFAULT_METRICS_PORT if plain is None else plain, Encryption.NONE)]
    if plain is None:
        return [(secure, Encryption.TLS)]
    if plain == secure != 0:  # Two zeros ask for two free ports, not for a shared one.
        return [(secure, Encryption.EITHER)]
    return [(plain, Encryption.NONE), (secure, Encryption.TLS)]


def _listen(config: Config) -> list[Listener]:
    listeners = []
    for port, encryption in _configured_ports(config):
        try:
            of_port = listen(config.metrics_host, port, None, encryption)
        except OSError as error:
            key = f"metricsProvider.{'https' if encryption is Encryption.TLS else 'http'}Port"
            conflict = config.other_setting_with_port(key, port) if error.errno == errno.EADDRINUSE else ""
            logger.warning(
                "no metrics at %s:%d: cannot listen there (%s%s); choose another %s",
                config.metrics_host,
                port,
                error.strerror or error,
                f": {conflict} is {port}, too" if conflict else "",
                key,
            )
        else:
            listeners += of_port
            scheme = "http" if encryption is Encryption.NONE else "https"
            logger.info("metrics for Prometheus are at %s://%s:%d/metrics", scheme, *of_port[0].address)
    return listeners


def load_certificates(config: Config) -> Certificates | None:
    """Return the certificates for HTTPS, or None if it is off. Raises ConfigError."""
    if config.metrics_secure_port is None:
        return None
    if config.metrics_certificate_file is None:
        raise ConfigError(
            "metricsProvider.httpsPort needs metricsProvider.ssl.keyStore.location (--metrics-certificate-file): name a"
            " file with the certificate and its private key"
        )
    return Certificates(
        TlsSettings(
            config.metrics_certificate_file,
            key_password=config.metrics_key_password,
            ca_file=config.metrics_ca_file,
            ca_password=config.metrics_ca_password,
            client_auth=_client_auth(config),
            versions=config.metrics_protocols,
            ciphers=config.metrics_ciphers,
            names=METRICS_SETTING_NAMES,
        )
    )


def _client_auth(config: Config) -> ClientAuth:
    """Choose the client authentication mode. Raises ConfigError.

    As in ZooKeeper, `need` takes precedence over `want`, and both default to true.
    """
    if config.metrics_ca_file is None:
        if config.metrics_needs_client_auth:
            raise ConfigError(
                f"{METRICS_SETTING_NAMES.client_auth}=true needs {METRICS_SETTING_NAMES.trust_store}: name a file with"
                " the certificates of the authorities that you trust, or set it to false to admit scrapers without a"
                " certificate"
            )
        return ClientAuth.NONE
    if config.metrics_needs_client_auth is not False:
        return ClientAuth.NEED
    return ClientAuth.WANT if config.metrics_wants_client_auth else ClientAuth.NONE
