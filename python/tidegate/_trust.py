"""Accepts the HTTPS servers of a cluster as the commands do: by the cluster's CA, at any address."""

import hashlib
import importlib
import re
import ssl
import sys
from collections.abc import Iterable
from typing import Any

from ._modes import Awaiting, Blocking
from .errors import UsageError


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


class _ClusterProtocol(ssl.SSLContext):
    def set_alpn_protocols(self, protocols: Iterable[str]) -> None:
        # This asks for the cluster's own certificate, also where browsers get another one.
        super().set_alpn_protocols([*protocols, "tidegate-web"])


class _ClusterTrust(_ClusterProtocol):
    sslsocket_class = _Socket
    sslobject_class = _Session


def parse_fingerprint(text: str) -> str:
    """Returns the digits of a fingerprint in lower case."""
    digits = text.replace(":", "").lower()
    if not re.fullmatch("[0-9a-f]{64}", digits):
        raise UsageError("`fingerprint` must be 64 hexadecimal digits, as `tidegate status` shows them")
    return digits


async def fetch_authority(mode: Blocking | Awaiting, server: str, fingerprint: str, timeout: float) -> str | None:
    """Returns the certificate with this fingerprint from the chain that a server presents, if it is there.

    The server is not verified yet, so it gets no token. Anybody can present a CA's certificate, but `trust` then accepts only
    servers that the CA has certified.
    """
    unverified = _ClusterProtocol(ssl.PROTOCOL_TLS_CLIENT)
    unverified.check_hostname = False
    unverified.verify_mode = ssl.CERT_NONE
    http = mode.http(verify=unverified, trust_env=False, timeout=timeout)
    try:
        response = await mode.send(http, http.build_request("GET", server + "/healthz"))
        session = response.extensions["network_stream"].get_extra_info("ssl_object")
        # Before Python 3.13, only the private object has the chain.
        chain: list[str] = [one.public_bytes() for one in getattr(session, "_sslobj", session).get_unverified_chain()]
        await mode.close(response)
    finally:
        await mode.close(http)
    return next((pem for pem in chain if hashlib.sha256(ssl.PEM_cert_to_DER_cert(pem)).hexdigest() == fingerprint), None)


def trust(authority: str | None) -> ssl.SSLContext:
    """Trusts the CA with this certificate; without one, what this machine trusts, or `SSL_CERT_FILE`."""
    if authority is None:
        # The Python of python.org for macOS knows no CA until its extra installer has run. httpx brings certifi.
        paths = ssl.get_default_verify_paths()
        lacks_store = sys.platform == "darwin" and not paths.cafile and not paths.capath
        return ssl.create_default_context(cafile=importlib.import_module("certifi").where() if lacks_store else None)
    context = _ClusterTrust(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.load_verify_locations(cadata=authority)
    return context
