"""The services that run alongside a server: the four-letter words, the HTTP ports and the audit log."""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager, nullcontext
from dataclasses import replace
from functools import partial
from typing import Final

import trio

from zkstore.admin import http_port, late_ports
from zkstore.errors import ProtocolError
from zkstore.replica.connection import ClientConnection, FourLetterWordHandler
from zkstore.server.config.config import Config
from zkstore.server.config.value_parsers import FOUR_LETTER_WORDS
from zkstore.server.health.facts import OPTIONAL
from zkstore.server.service import Service
from zkstore.server.view import ServerView
lazy from zkstore.admin import http_routes
lazy from zkstore.admin.four_letter_words import FourLetterWords
lazy from zkstore.admin.metrics import port
lazy from zkstore.net.tls.certificates import Certificates
lazy from zkstore.server.audit import log

logger = logging.getLogger(__name__)

_NOT_LISTED: Final = "no answer: that four-letter word is not in 4lw.commands.whitelist"


@asynccontextmanager
async def opened(
    config: Config, show: http_port.Show = http_port.shows_nothing
) -> AsyncIterator[Callable[[Service], None]]:
    """Run the side services from before recovery until the server has stopped. Raises ConfigError.

    Yields a callback, to be called with the service once it has recovered.
    """
    began_s = trio.current_time()
    with log.opened(config) if config.audit_enabled else nullcontext() as audit:
        async with (
            _admin_port(config, show) as attach_admin_port,
            _metrics_port(config) as attach_metrics_port,
        ):

            def attach(service: Service) -> None:
                """Connect the side services to the server, which has recovered and is about to serve."""
                service.view.recovery_ms.add((trio.current_time() - began_s) * 1000)
                if audit is not None:
                    audit.begin(service.replica)
                service.replica.words.update(word_handlers(config, service.view))
                attach_admin_port(service)
                attach_metrics_port(service.view)

            yield attach


def load_certificates(config: Config) -> dict[str, Certificates | None]:
    """Load the HTTP ports' certificates as a start does, and return them by port. Raises ConfigError."""
    return {"admin": http_routes.load_certificates(config), "metrics": port.load_certificates(config)}


def word_handlers(config: Config, view: ServerView) -> Mapping[bytes, FourLetterWordHandler]:
    """Return a handler for each four-letter word, in the form that client connections call.

    The words change nothing that clients rely on. So an exception in one closes its connection, and does not stop the
    server.
    """
    failed: set[bytes] = set()

    @contextmanager
    def guarded(word: bytes) -> Iterator[None]:
        """Turn any failure into a ProtocolError, which closes the connection."""
        try:
            yield
        except Exception as error:
            if word not in failed:  # Monitoring polls every few seconds, so log the traceback only once.
                failed.add(word)
                logger.exception("the four-letter word %s failed; closing its connection", word.decode())
            raise ProtocolError(f"the word {word.decode()} could not be answered ({error!r})") from error

    def guarded_pieces(word: bytes, pieces: Iterator[bytes]) -> Iterator[bytes]:
        with guarded(word):
            yield from pieces

    def handle(word: bytes, connection: ClientConnection, following: bytes) -> bytes | Iterator[bytes] | None:
        is_listed = "*" in config.four_letter_words or word.decode() in config.four_letter_words
        # zkstore's own commands append `OPTIONAL` to a word that they can do without, so its refusal is not logged.
        if not is_listed and following != OPTIONAL.encode():
            view.member.replica.client_log.on_refused(connection, word.decode(), _NOT_LISTED)
        with guarded(word):
            reply = FourLetterWords(view, config.four_letter_words).run(word, following)
        return guarded_pieces(word, reply) if isinstance(reply, Iterator) else reply

    return {word: partial(handle, word) for word in map(str.encode, FOUR_LETTER_WORDS)}


@asynccontextmanager
async def _admin_port(config: Config, show: http_port.Show) -> AsyncIterator[Callable[[Service], None]]:
    open_port = partial(http_port.opened, config, show)
    if not config.admin_enabled or late_ports.is_here(config.admin_host):
        async with open_port() as attach:
            yield attach
        return

    load_certificates(config)  # Bad certificates fail the start, even if the port opens later.
    async with (
        http_port.opened(replace(config, admin_enabled=False)) as write_owners_files,
        late_ports.opened("admin.serverAddress", config.admin_host, open_port) as attach_later,
    ):

        def on_recovered(service: Service) -> None:
            write_owners_files(service)
            attach_later(service)

        yield on_recovered


@asynccontextmanager
async def _metrics_port(config: Config) -> AsyncIterator[Callable[[ServerView], None]]:
    if config.metrics_enabled or config.metrics_port is not None or config.metrics_secure_port is not None:
        open_port = partial(port.opened, config, http_port.names(config))
        if config.metrics_enabled is False or late_ports.is_here(config.metrics_host):
            opening = open_port()
        else:
            port.load_certificates(config)
            opening = late_ports.opened("metricsProvider.httpHost", config.metrics_host, open_port)
        async with opening as attach:
            yield attach
    else:
        yield lambda _: None
