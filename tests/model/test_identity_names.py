"""Identities as people read them."""

import pytest

from zkstore.model import acl as acls
from zkstore.model import origins
from zkstore.model.acl import ALL, Acl, digest_id
from zkstore.model.identity_names import identity_text
from zkstore.settings.plain import _DIGEST_ALGORITHMS


@pytest.mark.parametrize("algorithm", sorted(set(_DIGEST_ALGORITHMS.values())))
def test_a_name_that_is_the_whole_credential_is_hidden_with_every_algorithm(algorithm: str) -> None:
    for credential in (b"secret", b"secret:", b"bob secret", b"s\xffcret"):
        assert identity_text(("digest", digest_id(credential, algorithm))) == "digest:(no user)"
    assert identity_text(("digest", digest_id(b"bob:secret", algorithm))) == "digest:bob"


def test_other_names_keep_their_colons() -> None:
    assert identity_text(("x509", "spiffe://example.org/shop")) == "x509:spiffe://example.org/shop"


@pytest.mark.parametrize("length", [8, 180, 300])
def test_an_origin_that_an_older_release_has_stored_loses_its_password(length: int) -> None:
    bob = "digest", digest_id(b"bob:secret")
    stored = origins.Origin("", (("digest", digest_id(b"s" * length)[:200]), bob))
    assert origins.without_passwords(stored).identities == (("digest", "(no user):x"), bob)


@pytest.mark.parametrize("shown_id", ["(no user):x", "secret:x"])
def test_a_redacted_acl_is_recognised_whichever_server_has_sent_it(shown_id: str) -> None:
    shown = (Acl(ALL, "digest", shown_id),)
    assert acls.may_be_redacted(shown, (Acl(ALL, "digest", digest_id(b"secret")),))
    assert acls.redact(shown) == shown


@pytest.mark.parametrize("credential", [b"", b"secret"])
def test_a_redacted_acl_hides_a_login_without_a_user(credential: bytes) -> None:
    assert acls.redact((Acl(ALL, "digest", digest_id(credential)),)) == (Acl(ALL, "digest", "(no user):x"),)
