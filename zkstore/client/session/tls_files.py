"""Loads a profile's TLS files again when they change, so that a running client can outlive its first certificate."""

import logging
import ssl
from pathlib import Path

from zkstore.errors import ConfigError
from zkstore.key_files.client_context import client_context
from zkstore.key_files.key_stores import KeyFile

logger = logging.getLogger(__name__)


class TlsFiles:
    """A client's authorities, certificate and key. The constructor raises ConfigError."""

    def __init__(self, ca: Path | None, cert: Path | None, key: Path | None) -> None:
        # The program may change its working directory later.
        self._ca, self._cert, self._key = (file.absolute() if file else None for file in (ca, cert, key))
        self._loaded_versions = self._versions()
        self._context = self._load()

    def context(self) -> ssl.SSLContext:
        """Return the context for a new connection. While the files cannot be used, return the previous context."""
        versions = self._versions()
        if versions is not None and versions != self._loaded_versions:
            try:
                self._context = self._load()
                self._loaded_versions = versions
            except ConfigError as error:
                logger.warning("the client keeps its previous TLS files. %s", error)
        return self._context

    def _versions(self) -> list[tuple[int, ...]] | None:
        """Return a value that changes with the files, or None if one is missing."""
        try:
            stats = [file.stat() for file in (self._ca, self._cert, self._key) if file]
        except OSError:
            return None
        return [(each.st_ino, each.st_ctime_ns, each.st_size) for each in stats]

    def _load(self) -> ssl.SSLContext:
        return client_context(*(_key_file(file) if file else None for file in (self._ca, self._cert, self._key)))


def _key_file(path: Path) -> KeyFile:
    def refuse() -> str:
        """Raise instead of returning a password. A library must not prompt, and a profile has no setting for one."""
        raise ConfigError(f"{path}: encrypted; give a PEM file without a password")

    return KeyFile(path, str(path), refuse, password_name="", has_password=False)
