"""Collects the changes to the operator's folder, and writes them at the end, so that an error changes nothing."""

import os
import pwd
import shutil
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

from zkstore.common import decoding, file_status
from zkstore.errors import DirectoryUnusableError
from zkstore.storage.durable_files import replace_file, sync_directory

RESTORE: Final = "Restore it from your copy of this folder, or see `zkstore manual recovery`"
_SCRIPTS: Final = ("deploy.sh", "install.sh", "zkstore-backup")


class Changes:
    """The files below `path`, by their relative names, as they will be after `write`.

    The methods raise StorageError and OSError.

    Attributes:
        pending: the new content of each file that changes, in the order of writing; None deletes it.
        warnings: what this run could not do.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self.pending: dict[str, bytes | None] = {}
        self.warnings: list[str] = []

    def read(self, name: str) -> bytes | None:
        """Return a file's content, or None if there is no such file."""
        if name in self.pending:
            return self.pending[name]
        file = self.path / name
        check_owner(file.parent)
        check_owner(file)
        return file.read_bytes() if file_status.exists(file) else None

    def text(self, name: str, default: str | None = None) -> str:
        """Return a file's text, or `default` if the file is missing or empty. Without a default, that is an error."""
        if content := self.read(name):
            return decoding.decode(content, self.path / name)
        if default is None:
            raise DirectoryUnusableError("this file is missing or empty", where=self.path / name, advice=RESTORE)
        return default

    def names_in(self, folder: str) -> list[str]:
        """Return the relative names of the files below a folder, without hidden ones and editors' backups."""
        root = self.path / folder
        names = {str(file.relative_to(root)) for file in root.rglob("*") if file_status.is_file(file)}
        names |= {name.removeprefix(f"{folder}/") for name in self.pending if name.startswith(f"{folder}/")}
        deleted = {name for name, content in self.pending.items() if content is None}
        kept = (name for name in names if f"{folder}/{name}" not in deleted)
        return sorted(name for name in kept if "/." not in f"/{name}" and not name.endswith("~"))

    def put(self, name: str, content: str | bytes | None) -> None:
        """Set a file's content, or delete it with None."""
        content = content.encode(errors="surrogateescape") if isinstance(content, str) else content
        if content != self.read(name):
            self.pending[name] = content

    def put_if_missing(self, name: str, content: str | bytes) -> None:
        """Set a file's content only if the file does not exist, so that the operator's edits are kept."""
        if self.read(name) is None:
            self.put(name, content)

    def write(self) -> None:
        """Write all changes. If that fails, restore the former files."""
        wheels: dict[bytes, Path] = {}
        with ExitStack() as on_failure:
            for name, content in self.pending.items():
                file = self.path / name
                for folder in reversed([each for each in file.parents if not file_status.exists(each)]):
                    folder.mkdir(mode=0o700)
                    on_failure.callback(shutil.rmtree, folder)
                    sync_directory(folder.parent)
                on_failure.callback(_put_back, file, file.read_bytes() if file_status.exists(file) else None)

                if content is None:
                    file.unlink(missing_ok=True)
                    sync_directory(file.parent)
                    continue
                # All servers' folders share one copy of each wheel, if the file system has hard links.
                if content in wheels and _link(wheels[content], file):
                    sync_directory(file.parent)
                    continue

                replace_file(file, content, like=file if file_status.exists(file) else None)
                if file.name in _SCRIPTS:
                    file.chmod(0o700)
                if file.suffix == ".whl":
                    wheels[content] = file
            on_failure.pop_all()

    @contextmanager
    def parsing(self, name: str, advice: str = RESTORE) -> Iterator[None]:
        """Report a ValueError as damage in this file."""
        try:
            yield
        except ValueError:
            what = "this file is damaged or encrypted, or `zkstore init` did not write it"
            raise DirectoryUnusableError(what, where=self.path / name, advice=advice) from None

    def require_empty(self, name: str, advice: str) -> None:
        """Refuse a folder that has anything in it."""
        folder = self.path / name
        check_owner(folder)
        if file_status.exists(folder) and any(folder.iterdir()):
            raise DirectoryUnusableError("this folder exists already, and is unchanged", where=folder, advice=advice)


def _link(source: Path, file: Path) -> bool:
    """Replace `file` with a hard link to `source`. Return whether that succeeded."""
    with suppress(OSError):
        file.unlink(missing_ok=True)
        file.hardlink_to(source)
        return True
    return False


def _put_back(file: Path, content: bytes | None) -> None:
    if content is None:
        file.unlink(missing_ok=True)
    elif not file_status.exists(file) or file.read_bytes() != content:
        replace_file(file, content, like=file if file_status.exists(file) else None)


def check_owner(path: Path) -> None:
    """Raise DirectoryUnusableError if another user owns `path`, even if this process runs as root.

    That user could otherwise read the new secrets, or would be unable to read the new files.
    """
    if file_status.exists(path) and (owner := path.stat().st_uid) != os.geteuid():
        raise DirectoryUnusableError(
            f"it belongs to {_user(owner)}, and you are {_user(os.geteuid())}; nothing was changed",
            where=path,
            advice="Run this as the user who keeps the ensemble's folder, and who must own all of it",
        )


def _user(number: int) -> str:
    with suppress(KeyError):
        return pwd.getpwuid(number).pw_name
    return f"user {number}"
