"""Which code is changed, what counts as a sync or a guard, and which tests may catch a change."""

import re
from typing import Final

ALL_CONDITIONS: Final = (
    "consensus/",
    "storage/",
    "replica/leases/",
    "model/acl.py",
    "history/access.py",
    "replica/sasl.py",
    "replica/clients/authentication.py",
    "replica/clients/eager_acl_check.py",
    "net/peers/authentication.py",
    "apache/quorum_auth.py",
    "server/http_rights.py",
    "server/access/owner_token.py",
)
"""Below these paths of the package, every condition is changed."""

PERMISSIONS_ONLY: Final = ("replica/", "history/", "server/", "admin/", "web/", "net/")
"""Below these, only the checks of permissions are."""

PERMISSION: Final = re.compile(
    r"NoAuthError|AuthFailed|\b(is|has)_(super|admin|permission|authenticated)\b|\ballows(_all)?\(|\bperms?\b"
    r"|compare_digest|skip_acl|all_rights|_has_admin|\bmay_(read|see|copy|list|discover|use_znodes|resume)"
    r"|\b(is_from_owner|may_run_commands|may_write)\b"
)
GUARD: Final = re.compile(rf"vote|quorum|epoch|enrolled|crc|checksum|digest|{PERMISSION.pattern}")
"""A condition is a guard if its code has one of these names."""

PERMISSION_CHECK: Final = re.compile(r"(\w+\.)*(_check_acl|check_readable|verify_sasl_password)")
"""The functions that raise if a permission is missing. Each call of one is a guard, and is removed."""

SYNC: Final = re.compile(
    r"(\w+\.)*_?(fsync|fdatasync|sync_(file|directory|data|all|recursively))|((\w+\.)*_?env\.|paced_io\.)?sync"
)
"""The functions whose calls are removed, anywhere in the package."""

TESTS: Final = (
    "tests/consensus",
    "tests/storage",
    "tests/replica",
    "tests/model",
    "tests/deploy/formats",
    "tests/history",
    "tests/access",
    "tests/apache",
    "tests/admin",
    "tests/net/peers",
    "tests/net/http",
    "tests/offline",
    "tests/deploy/follow/test_versions.py",
    "tests/client/recipes/setting/test_cache.py",
    "tests/provisioning/test_power_cuts.py",
    "tests/server",
    "tests/testing/test_disk_probe.py",
    "tests/web",
    "tests/tools/crash/powercut",
    "tests/tools/sim/test_simulation.py",
)
"""The tests that run by default, without the `heavy` and the `long` ones."""


def may_have_mutants(path: str, source: str) -> bool:
    """Return whether a module is worth parsing."""
    if path.startswith(ALL_CONDITIONS) or re.search(r"sync\w*\(", source):
        return True
    return path.startswith(PERMISSIONS_ONLY) and bool(PERMISSION.search(source) or PERMISSION_CHECK.search(source))
