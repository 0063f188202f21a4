"""A Kerberos realm of a test's own, on the loopback, served by MIT's programs.

Debian's packages krb5-kdc, krb5-admin-server and krb5-user have them.
"""

import os
import shutil
import subprocess
from pathlib import Path
from typing import Final

from tests.waiting import wait_until
from zkstore.testing.ports import free_ports

NAME: Final = "EXAMPLE.ORG"
_PATH: Final = f"{os.environ['PATH']}:/usr/sbin"

IS_INSTALLED: Final = all(shutil.which(name, path=_PATH) for name in ("krb5kdc", "kdb5_util", "kadmin.local", "kinit"))


class Realm:
    """Use as a context manager, which ends its server.

    Attributes:
        config_file: a krb5.conf.
    """

    def __init__(self, home: Path) -> None:
        self.config_file = home / "krb5.conf"
        self._home = home
        (port,) = free_ports(1)
        self.config_file.write_text(
            f"[libdefaults]\n default_realm = {NAME}\n dns_lookup_kdc = false\n dns_canonicalize_hostname = false\n"
            f" rdns = false\n udp_preference_limit = 1\n[realms]\n {NAME} = {{\n  kdc = 127.0.0.1:{port}\n }}\n"
        )
        (home / "kdc.conf").write_text(
            f"[kdcdefaults]\n kdc_listen = 127.0.0.1:{port}\n kdc_tcp_listen = 127.0.0.1:{port}\n"
            f"[realms]\n {NAME} = {{\n  database_name = {home}/principal\n  key_stash_file = {home}/stash\n }}\n"
            f"[logging]\n kdc = FILE:{home}/kdc.log\n"
        )
        self._environment = {
            "PATH": _PATH,
            "KRB5_CONFIG": str(self.config_file),
            "KRB5_KDC_PROFILE": str(home / "kdc.conf"),
            "KRB5RCACHENAME": f"dfl:{home}",
        }

    def __enter__(self) -> Realm:
        self._run("kdb5_util", "create", "-s", "-r", NAME, "-P", "master")
        self._server = subprocess.Popen(
            ["krb5kdc", "-n"],
            env=self._around(),
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        log = self._home / "kdc.log"
        wait_until(lambda: log.exists() and "commencing operation" in log.read_text())
        return self

    def __exit__(self, *_: object) -> None:
        self._server.kill()
        self._server.wait()

    def keytab(self, principal: str) -> Path:
        """Create a principal, and return its keytab."""
        path = self._home / f"{principal.replace('/', '-')}.keytab"
        self._run("kadmin.local", "addprinc", "-randkey", principal)
        self._run("kadmin.local", "ktadd", "-k", str(path), principal)
        return path

    def delete(self, principal: str) -> None:
        """Delete a principal. Its tickets stay valid."""
        self._run("kadmin.local", "delprinc", "-force", principal)

    def kinit(self, principal: str, keytab: Path) -> None:
        """Get Kerberos tickets, as `kinit` does for a user."""
        self._run("kinit", "-k", "-t", str(keytab), principal)

    def _around(self) -> dict[str, str]:
        """The current environment, in which a test may have changed the ticket cache."""
        return {**os.environ, **self._environment}

    def _run(self, *command: str) -> None:
        subprocess.run(command, env=self._around(), check=True, capture_output=True)
