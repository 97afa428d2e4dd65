"""Accepts the HTTPS servers of a cluster as the commands do: by the cluster's CA, at any address."""

import re
import ssl
from collections.abc import Iterable
from typing import Any


def _check_is_web_server(certificate: Any) -> None:
    # The same CA certifies nodes, and a node must not get the token of a user.
    names = certificate.get("subjectAltName", ())
    if not any(kind == "URI" and re.fullmatch("tidegate://[^/]+/web", name) for kind, name in names):
        raise ssl.SSLCertVerificationError(1, "the certificate is not that of a controller's web server")


class _Socket(ssl.SSLSocket):
    def do_handshake(self, block: bool = False) -> None:
        super().do_handshake(block)
        _check_is_web_server(self.getpeercert())


class _Session(ssl.SSLObject):
    def do_handshake(self) -> None:
        super().do_handshake()
        _check_is_web_server(self.getpeercert())


class _ClusterTrust(ssl.SSLContext):
    sslsocket_class = _Socket
    sslobject_class = _Session

    def set_alpn_protocols(self, protocols: Iterable[str]) -> None:
        # This asks for the cluster's own certificate, also where browsers get another one.
        super().set_alpn_protocols([*protocols, "tidegate-web"])


def trust(authority: str | None) -> ssl.SSLContext:
    """Trusts the CA with this certificate; without one, what this machine trusts, or `SSL_CERT_FILE`."""
    if authority is None:
        return ssl.create_default_context()
    context = _ClusterTrust(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.load_verify_locations(cadata=authority)
    return context
