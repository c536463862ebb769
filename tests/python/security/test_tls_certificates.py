"""Certificates and keys as OpenSSL makes them are accepted as in Valkey, or refused with their real cause."""

import contextlib
import itertools
import shutil
import socket
import ssl
import stat
import subprocess

import pytest

from support.acl_session import Session
from support.certificates import Identity
from support.cluster import until
from support.server import BINARY, PATIENCE_SECONDS, Server

pytestmark = [
    pytest.mark.standalone,
    pytest.mark.skipif(not shutil.which("openssl"), reason="openssl is not installed"),
]

P256, P384, P521 = (f"ec -pkeyopt ec_paramgen_curve:P-{bits}" for bits in (256, 384, 521))
LEAF = "-addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:localhost"
CA = "-addext basicConstraints=critical,CA:TRUE -addext keyUsage=critical,keyCertSign"
VERSIONS = [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3]


class Files:
    """A directory with the CA `root` and its certificate `server`. Each name has a `.crt` and a `.key`."""

    def __init__(self, directory):
        self.directory = directory
        self.issue("root", None, CA)
        self.issue("server")

    def openssl(self, line):
        subprocess.run(["openssl", *line.split()], cwd=self.directory, check=True, capture_output=True)

    def issue(self, name, issuer="root", options=LEAF, key=P256):
        signer = f"-CA {issuer}.crt -CAkey {issuer}.key" if issuer else ""
        files = f"-keyout {name}.key -out {name}.crt"
        self.openssl(f"req -x509 -noenc -days 2 -subj /CN={name} -newkey {key} {files} {signer} {options}")

    def bundle(self, name, *parts):
        text = "".join((self.directory / f"{part}.crt").read_text() for part in parts)
        (self.directory / f"{name}.crt").write_text(text)

    def identity(self, name, ca="root"):
        return Identity(*(str(self.directory / it) for it in (f"{name}.crt", f"{name}.key", f"{ca}.crt")))

    def is_served(self, server, name, version=ssl.TLSVersion.TLSv1_3, host="localhost"):
        context = self.identity(name).client_context()
        context.maximum_version = version
        with (
            contextlib.suppress(ssl.SSLError, ConnectionError),
            socket.create_connection(("127.0.0.1", server.tls_port), PATIENCE_SECONDS) as plain,
            context.wrap_socket(plain, server_hostname=host) as stream,
        ):
            stream.sendall(b"PING\r\n")
            return stream.recv(100) == b"+PONG\r\n"
        return False


@pytest.fixture
def files(tmp_path):
    return Files(tmp_path)


def ping(*arguments, environment=None):
    done = subprocess.run(
        [BINARY, "ping", *map(str, arguments)], capture_output=True, text=True, env=environment
    )
    return done.returncode, done.stdout + done.stderr


def refusal_at_start(identity):
    done = subprocess.run(
        Server(tls=identity).command, capture_output=True, text=True, timeout=PATIENCE_SECONDS
    )
    assert done.returncode != 0
    return done.stderr


def test_a_chain_is_completed_from_the_cas(files):
    files.issue("upper", "root", CA)
    # A former CA of the same name must not be taken for the issuer.
    for copy in ("former", "lower"):
        files.issue("lower", "upper", CA)
        files.bundle(copy, "lower")
    files.issue("leaf", "lower")
    files.bundle("all", "former", "root", "lower", "upper")
    with Server(tls=files.identity("leaf", "all")) as server:
        assert all(files.is_served(server, "server", version) for version in VERSIONS)
    with Server(tls=files.identity("server")) as server:
        arguments = ["--ready", "-p", server.tls_port, "--host", "localhost"]
        assert ping(*arguments, *files.identity("leaf", "all").cli_arguments())[0] == 0
        assert ping(*arguments, *files.identity("leaf").cli_arguments())[0] == 1


def test_at_most_eight_issuers_are_added(files):
    names = ["root", *(f"level{number}" for number in range(1, 10))]
    for issuer, name in itertools.pairwise(names):
        files.issue(name, issuer, CA)
    files.bundle("all", *names)
    for issuer, is_complete in [("level8", True), ("level9", False)]:
        files.issue("leaf", issuer)
        with Server(tls=files.identity("leaf", "all")) as server:
            assert files.is_served(server, "server") == is_complete


def test_a_directory_with_hash_links_trusts_only_those(files, tmp_path):
    files.issue("retired", None, CA)
    files.issue("former", "retired")
    directory = tmp_path / "cas"
    directory.mkdir()
    for name in ("root.crt", "retired.crt"):
        shutil.copy(tmp_path / name, directory)

    def served():
        with Server(tls=files.identity("server"), tls_ca_cert_file="", tls_ca_cert_dir=directory) as server:
            return [files.is_served(server, name) for name in ("server", "former")]

    assert served() == [True, True]
    files.openssl("rehash cas")
    assert served() == [True, True]
    (directory / "retired.crt").rename(directory / "retired.crt.disabled")
    assert served() == [True, False]
    with Server(tls=files.identity("former"), tls_auth_clients="no") as server:
        address = f"rediss://localhost:{server.tls_port}"
        for outcome in (
            ping("-u", address, "--cacert", directory),
            ping("-u", address, environment={"SSL_CERT_DIR": directory}),
        ):
            assert outcome[0] == 1 and "not signed by a trusted CA" in outcome[1]
    (directory / "root.crt").rename(directory / "root.crt.disabled")
    identity = files.identity("server")
    assert "hash links" in refusal_at_start(Identity(identity.cert, identity.key, str(directory)))


def test_a_key_needs_no_public_part_and_a_serial_number_may_be_long(files):
    serial = f"-set_serial 0x{'7a' * 24}"
    files.issue("root", None, f"{CA} {serial}")
    for name, key in [("sec1", P256), ("pkcs8", P384)]:
        files.issue(name, "root", f"{LEAF} {serial}", key)
        files.openssl(f"ec -in {name}.key -no_public -out bare.key")
        files.openssl(f"pkcs8 -topk8 -nocrypt -in bare.key -out {name}.key")
        if name == "sec1":
            shutil.copy(files.directory / "bare.key", files.identity(name).key)
        with Server(tls=files.identity(name)) as server:
            assert files.is_served(server, name)
    files.issue("other")
    identity = files.identity("other")
    assert "does not match" in refusal_at_start(
        Identity(identity.cert, files.identity("sec1").key, identity.ca)
    )


def test_trusted_certificates_keep_their_trust_settings(files):
    settings = {
        "plain": "",
        "clients": "-addtrust clientAuth -setalias name",
        "servers": "-addtrust serverAuth",
        "rejected": "-addreject clientAuth",
        "below": "-addreject anyExtendedKeyUsage",
    }
    for name, options in settings.items():
        files.issue(name, "plain" if name == "below" else None, CA)
        files.issue(f"of-{name}", name)
        files.bundle(f"of-{name}", f"of-{name}", name)
        files.openssl(f"x509 -in {name}.crt -trustout {options} -out trusted-{name}.crt")
    files.bundle("all", *(f"trusted-{name}" for name in settings))
    bundle = files.directory / "all.crt"
    bundle.write_bytes(b"\xef\xbb\xbf" + bundle.read_bytes().replace(b"\n", b"\r"))
    files.openssl("x509 -in server.crt -trustout -addtrust serverAuth -out server.crt")
    with Server(tls=files.identity("server", "all")) as server:
        assert [name for name in settings if files.is_served(server, f"of-{name}")] == ["plain", "clients"]
        until(lambda: "excluded by the trust settings" in server.logged())


PSS = "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:"


@pytest.mark.parametrize(
    ("ca_key", "key", "options", "cause"),
    [
        (P256, P521, LEAF, "has a P-521 key, which is not supported"),
        (P256, "ed448", LEAF, "Ed448"),
        (P256, "rsa-pss", LEAF, "has an RSA-PSS key"),
        (P521, P256, LEAF, "comes from a CA with a P-521 key"),
        (P256, P256, f"{LEAF} -sha512", "signed with ECDSA and SHA-512"),
        ("rsa:2048", P256, f"{LEAF} {PSS}max", "rsa_pss_saltlen:digest"),
        ("rsa:2048", P256, f"{LEAF} {PSS}digest", None),
        (P256, P256, "-addext basicConstraints=CA:TRUE", "issue it again with basicConstraints=CA:FALSE"),
    ],
    ids=["p521", "ed448", "pss-key", "p521-ca", "sha512", "long-salt", "usual-salt", "ca-true"],
)
def test_an_unsupported_client_certificate_is_named_in_the_log(files, ca_key, key, options, cause):
    files.issue("issuer", None, CA, ca_key)
    files.issue("client", "issuer", options, key)
    with Server(tls=files.identity("server", "issuer")) as server:
        assert [files.is_served(server, "client", version) for version in VERSIONS] == [not cause] * 2
        until(lambda: not cause or cause in server.logged())


def test_a_server_name_with_a_port_is_named_in_the_log(files):
    with Server(tls=files.identity("server")) as server:
        assert not files.is_served(server, "server", host="localhost:6379")
        until(lambda: "(SNI) is not a host name" in server.logged())


def test_ping_without_tls_fails_at_a_tls_port(identity):
    with Server(tls=identity) as server:
        for arguments in [(), ("--ready",), ("-a", "password")]:
            code, text = ping("-p", server.tls_port, *arguments)
            assert code == 1 and "requires TLS" in text


def test_acl_save_keeps_the_mode_and_makes_a_new_file_private(tmp_path):
    path = tmp_path / "users.acl"
    path.write_text("user app on >password +@all\n")
    with Server(aclfile=path) as server, Session(server.port) as admin:
        for mode in (0o640, 0o400):
            path.chmod(mode)
            assert (admin("ACL SAVE"), stat.S_IMODE(path.stat().st_mode)) == ("OK", mode)
        path.unlink()
        assert (admin("ACL SAVE"), stat.S_IMODE(path.stat().st_mode)) == ("OK", 0o600)
