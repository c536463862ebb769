"""A certificate authority for tests of TLS.

ca = Authority(tmp_path)
arguments = ["--tls-port", port, *ca.issue().server_arguments()]
client = redis.Redis("localhost", port, **ca.issue("alice").redis_options())
"""

import datetime
import ipaddress
import ssl
import tempfile
from dataclasses import dataclass
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

LOCAL_HOSTS = ("localhost", "127.0.0.1", "::1")


@dataclass(frozen=True)
class Identity:
    """The paths of a certificate, of its key, and of its CA's certificate."""

    cert: str
    key: str
    ca: str

    def server_arguments(self):
        """Returns the settings for Ringlane, Redis or Valkey, apart from `tls-port`."""
        return ["--tls-cert-file", self.cert, "--tls-key-file", self.key, "--tls-ca-cert-file", self.ca]

    def cli_arguments(self):
        """Returns the options for redis-cli and for Ringlane's subcommands."""
        return ["--tls", "--cacert", self.ca, "--cert", self.cert, "--key", self.key]

    def redis_options(self):
        """Returns the keyword arguments for redis-py."""
        return {"ssl": True, "ssl_ca_certs": self.ca, "ssl_certfile": self.cert, "ssl_keyfile": self.key}

    def client_context(self):
        context = ssl.create_default_context(cafile=self.ca)
        context.load_cert_chain(self.cert, self.key)
        return context

    def server_context(self):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.cert, self.key)
        return context


class Authority:
    """A new CA. It keeps its files in a new subdirectory, and `cert` is the path of its certificate."""

    def __init__(self, directory):
        self._directory = Path(tempfile.mkdtemp(prefix="ca-", dir=directory))
        self._key = ec.generate_private_key(ec.SECP256R1())
        self._subject = _subject([self._directory.name])
        self._issued = 0
        usage = x509.KeyUsage(True, False, False, False, False, True, True, False, False)
        builder = (
            self._builder(self._subject, self._key, (-1, 365))
            .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
            .add_extension(usage, critical=True)
        )
        self.cert = self._sign("ca.crt", builder)

    def issue(self, *common_names, hosts=LOCAL_HOSTS, uris=(), days=(-1, 90), use_rsa=False, passphrase=None):
        """Issues a certificate for both servers and clients. `days` is its validity, counted from now."""
        self._issued += 1
        key = rsa.generate_private_key(65537, 2048) if use_rsa else ec.generate_private_key(ec.SECP256R1())
        builder = self._builder(_subject(common_names), key, days)
        if names := [*map(_host_name, hosts), *map(x509.UniformResourceIdentifier, uris)]:
            builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
        encryption = (
            serialization.BestAvailableEncryption(passphrase) if passphrase else serialization.NoEncryption()
        )
        key_file = self._directory / f"{self._issued}.key"
        key_file.write_bytes(
            key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, encryption)
        )
        return Identity(self._sign(f"{self._issued}.crt", builder), str(key_file), self.cert)

    def redis_options(self):
        """Returns the keyword arguments for a redis-py client without a certificate."""
        return {"ssl": True, "ssl_ca_certs": self.cert}

    def client_context(self):
        """Returns the context of a client without a certificate."""
        return ssl.create_default_context(cafile=self.cert)

    def _builder(self, subject, key, days):
        now = datetime.datetime.now(datetime.UTC)
        start, end = (now + datetime.timedelta(days=count) for count in days)
        return (
            x509.CertificateBuilder()
            .issuer_name(self._subject)
            .subject_name(subject)
            .public_key(key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(start)
            .not_valid_after(end)
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
            .add_extension(
                x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key()), critical=False
            )
        )

    def _sign(self, file_name, builder):
        path = self._directory / file_name
        path.write_bytes(builder.sign(self._key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM))
        return str(path)


def _subject(common_names):
    names = [x509.NameAttribute(x509.NameOID.COMMON_NAME, name) for name in common_names]
    return x509.Name([x509.NameAttribute(x509.NameOID.ORGANIZATION_NAME, "Ringlane tests"), *names])


def _host_name(host):
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host)
