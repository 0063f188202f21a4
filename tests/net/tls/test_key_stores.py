"""Loading Java key stores and other formats into TLS contexts."""

import os
import shlex
import shutil
import ssl
import subprocess
from collections.abc import Callable
from pathlib import Path

import jks
import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)
from pyasn1.codec.der import decoder, encoder
from pyasn1_modules import rfc5208

from tests.authority import Authority, parts
from tools.harness.servers.under_test import FAST_START_JAVA_OPTIONS
from zkstore.errors import ConfigError
from zkstore.key_files.key_stores import AUTHORITY, REVOCATIONS, KeyFile, PemKind, load_identity, load_trust

pytestmark = pytest.mark.thorough

PASSWORD = "hunter2"


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    return Authority(tmp_path / "pem")


def named(path: Path, password: str | None = PASSWORD) -> KeyFile:
    def ask() -> str:
        if password is None:
            raise ConfigError("give the password")
        return password

    return KeyFile(path, f"store={path}", ask, "store.password", password is not None)


def keytool(*arguments: str | Path) -> None:
    words, brief = [str(word) for word in arguments], [f"-J{option}" for option in FAST_START_JAVA_OPTIONS]
    subprocess.run(["keytool", *brief, *words, "-noprompt", "-storepass", PASSWORD], check=True, capture_output=True)


def shake_hands(server: ssl.SSLContext, client: ssl.SSLContext) -> ssl.SSLObject:
    """Complete a handshake in memory, and return the client's side."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    dialling = client.wrap_bio(to_client, to_server, server_hostname="localhost")
    accepting = server.wrap_bio(to_server, to_client, server_side=True)
    for _ in range(4):
        for side in (dialling, accepting):
            try:
                side.do_handshake()
            except ssl.SSLWantReadError:
                continue
    accepting.write(b".")
    assert dialling.read(1) == b"."
    return dialling


def serves(file: KeyFile, key: KeyFile | None = None) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    load_identity(context, file, key)
    return context


def trusts(file: KeyFile) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    load_trust(context, file)
    return context


def refusal(load: Callable[[], object]) -> str:
    with pytest.raises(ConfigError) as caught:
        load()
    assert PASSWORD not in str(caught.value)
    return str(caught.value)


# --- PKCS12 ---------------------------------------------------------------------------------------


def test_a_pkcs12_store_is_served_whatever_its_name_and_nothing_of_it_is_written(
    authority: Authority, tmp_path: Path
) -> None:
    store = authority.store(authority.server_file, PASSWORD, authority.ca_file, name="server.jks")
    before = sorted(tmp_path.rglob("*"))
    dialling = shake_hands(serves(named(store)), trusts(named(authority.ca_file)))
    assert dialling.getpeercert()
    assert sorted(tmp_path.rglob("*")) == before


def test_a_store_without_a_password_needs_none(authority: Authority, tmp_path: Path) -> None:
    store = authority.store(authority.server_file, None)
    shake_hands(serves(named(store, None)), trusts(named(authority.ca_file)))


def test_a_wrong_or_missing_password_is_reported(authority: Authority, tmp_path: Path) -> None:
    store = authority.store(authority.server_file, PASSWORD)
    assert refusal(lambda: serves(named(store, "wrong"))) == (
        f"store={store}: the password does not open this PKCS12 store, or it is damaged; correct store.password"
    )
    assert refusal(lambda: serves(named(store, None))) == "give the password"


def test_a_store_of_authorities_proves_nothing(authority: Authority, tmp_path: Path) -> None:
    store = authority.trust_store(PASSWORD)
    shake_hands(serves(named(authority.server_file)), trusts(named(store)))
    assert "there is no private key in PEM form in it" in refusal(lambda: serves(named(store)))


def test_a_missing_store_is_reported_with_all_supported_formats(tmp_path: Path) -> None:
    told = refusal(lambda: serves(named(tmp_path / "none.jks")))
    assert told.endswith("no such file; give the path of a store in PEM, PKCS12 or JKS")


def test_trusted_certificates_must_be_unambiguous(authority: Authority, tmp_path: Path) -> None:
    """Java does not trust a certificate just because it completes a chain; that would admit more clients."""
    store = authority.store(authority.server_file, PASSWORD, authority.ca_file)
    assert "nothing says which certificates are to be trusted" in refusal(lambda: trusts(named(store)))
    alone = authority.store(authority.server_file, PASSWORD)
    context = trusts(named(alone))
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    shake_hands(serves(named(authority.server_file)), context)
    with pytest.raises(ssl.SSLCertVerificationError):
        shake_hands(serves(named(authority.server("other"))), context)


# --- JKS ------------------------------------------------------------------------------------------


def java_store(path: Path, *entries: jks.PrivateKeyEntry | jks.TrustedCertEntry) -> Path:
    path.write_bytes(jks.KeyStore.new("jks", list(entries)).saves(PASSWORD))
    return path


def java_key(alias: str, pem: Path, *others: Path) -> jks.PrivateKeyEntry:
    key, certificates = parts(pem.read_bytes())
    private = load_pem_private_key(key, None)
    chain = [der(text) for text in (certificates, *(other.read_bytes() for other in others))]
    return jks.PrivateKeyEntry.new(
        alias, chain, private.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption())
    )


def der(pem: bytes) -> bytes:
    return x509.load_pem_x509_certificate(pem).public_bytes(Encoding.DER)


def test_a_java_store_is_read_with_its_password(authority: Authority, tmp_path: Path) -> None:
    root = jks.TrustedCertEntry.new("root", der(authority.ca_file.read_bytes()))
    trust = java_store(tmp_path / "trust.jks", root)
    store = java_store(tmp_path / "server.jks", java_key("me", authority.server_file, authority.ca_file))
    for password in (PASSWORD, None):  # Java opens a store of authorities without one, too.
        shake_hands(serves(named(store)), trusts(named(trust, password)))
    for load in (lambda: serves(named(store, "wrong")), lambda: trusts(named(trust, "wrong"))):
        assert refusal(load).endswith("store, or it is damaged; correct store.password")
    assert refusal(lambda: serves(named(store, None))) == "give the password"
    assert "there is no private key" in refusal(lambda: serves(named(trust)))


def test_of_a_key_in_a_java_store_only_its_own_certificate_is_trusted(authority: Authority, tmp_path: Path) -> None:
    context = trusts(named(java_store(tmp_path / "s", java_key("me", authority.server_file, authority.ca_file))))
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    shake_hands(serves(named(authority.server_file)), context)
    with pytest.raises(ssl.SSLCertVerificationError):
        shake_hands(serves(named(authority.server("other"))), context)


def test_a_java_store_must_say_which_key_is_meant_and_open_it(authority: Authority, tmp_path: Path) -> None:
    first, second = java_key("one", authority.server_file), java_key("two", authority.server("other"))
    assert "2 private keys are in it" in refusal(lambda: serves(named(java_store(tmp_path / "both", first, second))))
    sealed = java_key("two", authority.server_file)
    sealed.encrypt("another")
    told = refusal(lambda: serves(named(java_store(tmp_path / "sealed", sealed))))
    assert told.endswith(f"give it the same one by keytool -keypasswd -keystore {tmp_path}/sealed -alias two")


@pytest.mark.parametrize("password", [PASSWORD, "another"])
def test_a_store_that_says_nothing_of_the_ciphers_parameters_is_read(
    authority: Authority, tmp_path: Path, password: str
) -> None:
    key = java_key("one", authority.server_file, authority.ca_file)
    key.encrypt(password)
    sealed, _ = decoder.decode(key._encrypted, asn1Spec=rfc5208.EncryptedPrivateKeyInfo())
    brief = rfc5208.EncryptedPrivateKeyInfo()
    brief["encryptionAlgorithm"]["algorithm"] = sealed["encryptionAlgorithm"]["algorithm"]
    brief["encryptedData"] = sealed["encryptedData"]
    key._encrypted = encoder.encode(brief)  # As Java 25 writes it.
    store = named(java_store(tmp_path / "store", key))
    if password == PASSWORD:
        shake_hands(serves(store), trusts(named(authority.ca_file)))
        trusts(store)
    else:
        assert "the private key has another password than the store" in refusal(lambda: serves(store))


# --- keytool --------------------------------------------------------------------------------------


@pytest.mark.skipif(shutil.which("keytool") is None, reason="Java's keytool is not installed")
def test_what_keytool_makes_is_read_and_the_commands_in_messages_do_what_they_say(
    authority: Authority, tmp_path: Path
) -> None:
    pem = authority.store(authority.server_file, PASSWORD, authority.ca_file)
    trust, both = tmp_path / "trust.p12", tmp_path / "both.p12"
    keytool("-importcert", "-alias", "root", "-file", authority.ca_file, "-keystore", trust)
    shake_hands(serves(named(pem)), trusts(named(trust)))

    for kind in ("JKS", "JCEKS"):
        old = tmp_path / f"{kind}.p12"  # The extension is misleading on purpose.
        importing = ["-importkeystore", "-srcstorepass", PASSWORD, "-srckeystore"]
        keytool(*importing, pem, "-destkeystore", old, "-deststoretype", kind, "-deststorepass", PASSWORD)
        shake_hands(serves(named(old)), trusts(named(trust)))

    shutil.copy(pem, both)
    keytool("-genseckey", "-alias", "cipher", "-keyalg", "AES", "-keysize", "128", "-keystore", both)
    shake_hands(serves(named(both)), trusts(named(trust)))
    keytool("-genkeypair", "-alias", "second", "-keyalg", "EC", "-dname", "CN=second", "-keystore", both)
    complaint = refusal(lambda: serves(named(both)))
    assert "2 private keys are in it" in complaint
    command = shlex.split(complaint[complaint.index("keytool -importkeystore") :])
    keytool(*["me" if word == "NAME" else word for word in command[1:]], "-srcstorepass", PASSWORD)
    shake_hands(serves(named(tmp_path / "both.one.p12")), trusts(named(trust)))


@pytest.mark.skipif(shutil.which("keytool") is None, reason="Java's keytool is not installed")
def test_one_pkcs12_store_of_java_holds_the_key_and_the_trusted_certificates(
    authority: Authority, tmp_path: Path
) -> None:
    """Its certificates that only complete the key's chain are not trusted, as in Java."""
    friends = Authority(tmp_path / "friends")
    pem = authority.store(authority.server_file, PASSWORD, authority.ca_file)
    store = tmp_path / "both.p12"
    keytool("-importkeystore", "-srckeystore", pem, "-srcstorepass", PASSWORD, "-destkeystore", store)
    keytool("-importcert", "-alias", "Friends", "-file", friends.ca_file, "-keystore", store)
    context = trusts(named(store))
    shake_hands(serves(named(friends.server_file)), context)
    shake_hands(serves(named(store)), trusts(named(authority.ca_file)))
    with pytest.raises(ssl.SSLCertVerificationError):
        shake_hands(serves(named(authority.server("other"))), context)

    keytool("-importcert", "-alias", "root", "-file", authority.ca_file, "-keystore", store)
    shake_hands(serves(named(authority.server("other"))), trusts(named(store)))


def openssl(*arguments: str | Path) -> None:
    subprocess.run(["openssl", *map(str, arguments)], check=True, capture_output=True)


@pytest.mark.skipif(shutil.which("openssl") is None, reason="openssl is not installed")
@pytest.mark.parametrize(
    ("parameters", "complaint"),
    [("rsa:1024", "considers the certificate too weak (EE_KEY_TOO_SMALL)"), ("dsa", "it has a DSA key")],
)
def test_a_certificate_that_no_client_would_accept_is_reported_with_a_command_to_make_one(
    tmp_path: Path, parameters: str, complaint: str
) -> None:
    """Old instructions for keytool make such keys."""
    key, certificate = tmp_path / "key.pem", tmp_path / "certificate.pem"
    if parameters == "dsa":
        openssl("dsaparam", "-out", tmp_path / "dsa", "2048")
        parameters = f"dsa:{tmp_path / 'dsa'}"
    openssl("req", "-x509", "-nodes", "-newkey", parameters, "-subj", "/CN=a", "-keyout", key, "-out", certificate)
    told = refusal(lambda: serves(named(certificate), named(key)))
    assert complaint in told and "keytool -genkeypair -keyalg RSA" in told


# --- other kinds ----------------------------------------------------------------------------------


def test_a_chain_in_one_file_and_the_key_in_another(authority: Authority, tmp_path: Path) -> None:
    """The key beside the chain may be an old one."""
    key = tmp_path / "key"
    key.write_bytes(parts(authority.server_file.read_bytes())[0])
    chain = tmp_path / "chain"
    chain.write_bytes(parts(authority.server("other").read_bytes())[0] + parts(authority.server_file.read_bytes())[1])
    shake_hands(serves(named(chain), named(key)), trusts(named(authority.ca_file)))
    assert refusal(lambda: serves(named(chain))).endswith(f"does not belong to the first certificate in {chain}")


def test_certificates_and_revocations_in_der_are_read(authority: Authority, tmp_path: Path) -> None:
    ca, revoked = tmp_path / "authority.cer", tmp_path / "revoked.crl"
    ca.write_bytes(x509.load_pem_x509_certificate(authority.ca_file.read_bytes()).public_bytes(Encoding.DER))
    shake_hands(serves(named(authority.server_file)), trusts(named(ca)))
    crl = x509.load_pem_x509_crl(authority.revoke(authority.client("eve")).read_bytes())
    revoked.write_bytes(crl.public_bytes(Encoding.DER))
    context = trusts(named(ca))
    load_trust(context, named(revoked), REVOCATIONS)
    assert context.cert_store_stats()["crl"] == 1


@pytest.mark.skipif(shutil.which("openssl") is None, reason="openssl is not installed")
def test_other_der_is_reported_with_a_command_that_works(authority: Authority, tmp_path: Path) -> None:
    key = load_pem_private_key(parts(authority.server_file.read_bytes())[0], None)
    sealed = BestAvailableEncryption(PASSWORD.encode())
    for name, form, sealing in (
        ("pkcs8", PrivateFormat.PKCS8, NoEncryption()),
        ("sealed", PrivateFormat.PKCS8, sealed),
        ("sec1", PrivateFormat.TraditionalOpenSSL, NoEncryption()),
    ):
        path = tmp_path / f"{name}.pem"  # The extension is misleading on purpose.
        path.write_bytes(key.private_bytes(Encoding.DER, form, sealing))
        complaint = refusal(lambda path=path: serves(named(authority.server_file), named(path)))  # type: ignore[misc]
        command = shlex.split(complaint[complaint.index("openssl") :])
        passwords = ["-passin", f"pass:{PASSWORD}"] if name == "sealed" else []
        subprocess.run([*command, *passwords], check=True, capture_output=True, env={"PATH": os.environ["PATH"]})
        shake_hands(
            serves(named(authority.server_file), named(tmp_path / f"{name}-new.pem")), trusts(named(authority.ca_file))
        )


@pytest.mark.parametrize(
    ("content", "kind", "complaint"),
    [
        (b" \n", AUTHORITY, "there is nothing in this file; export it again"),
        (
            b"-----BEGIN PKCS7-----\nabc\n-----END PKCS7-----\n",
            AUTHORITY,
            "name the new file: openssl pkcs7 -print_certs -in",
        ),
        (b"-----BEGIN CERTIFICATE-----\nabc\n", AUTHORITY, "has no matching -----END"),
        (b"-----BEGIN CERTIFICATE-----\nabc\n-----END CERTIFICATE-----\n", AUTHORITY, "it is damaged"),
        (b"-----BEGIN PUBLIC KEY-----\nabc\n-----END PUBLIC KEY-----\n", AUTHORITY, "; it contains PUBLIC KEY"),
        (
            bytes.fromhex("cececece00000002"),
            AUTHORITY,
            "the password does not open this Java key store, or it is damaged",
        ),
        (bytes.fromhex("30820000308200003000"), AUTHORITY, "neither PEM nor PKCS12"),
        (bytes.fromhex("30820000020103"), AUTHORITY, "the password does not open this PKCS12 store, or it is damaged"),
        (b"0", REVOCATIONS, "there is no list of revoked certificates"),
    ],
)
def test_an_unrecognised_file_is_reported(tmp_path: Path, content: bytes, kind: PemKind, complaint: str) -> None:
    path = tmp_path / "file"
    path.write_bytes(content)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    told = refusal(lambda: load_trust(context, named(path), kind))
    assert told.startswith(f"store={path}: ")
    assert complaint in told
