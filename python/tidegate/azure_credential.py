"""The credential with which Azure's clients use a cluster."""

import os
import time
from typing import Any, NamedTuple

from ._modes import finish
from .client import Client
from .errors import UsageError

#: The SDK reads a token as a JWT. This is `{"alg":"HS256"}.{"aud":"https://ml.azure.com","tid":"tidegate"}.`, and the
#: server takes it in place of the prefix of a session key.
JWT_PREFIX = "eyJhbGciOiJIUzI1NiJ9.eyJhdWQiOiJodHRwczovL21sLmF6dXJlLmNvbSIsInRpZCI6InRpZGVnYXRlIn0."
AUDIENCES = ("https://management.azure.com/", "https://management.core.windows.net/", "https://ml.azure.com/")
#: A session lasts 12 hours, and so does at most an upload that it begins.
RENEW_SECONDS = 3600


class AccessToken(NamedTuple):
    token: str
    expires_on: int


class AzureCredential:
    """Takes the place of `DefaultAzureCredential`. The arguments are those of `Client`.

    It sets the variables of `tidegate azureml env` in this process, so that no `MLClient` sends it to Azure. Clients get the
    keys of sessions, never the user's token.
    """

    def __init__(self, server: str | None = None, *, token: str | None = None, context: str | None = None) -> None:
        self._client = Client(server, token=token, context=context)
        os.environ.update(finish(self._client._link.program(["azureml", "env"])))

    def get_token(self, *scopes: str, **_: Any) -> AccessToken:
        """Opens a session. Azure's clients call this."""
        if other := [scope for scope in scopes if not scope.startswith(AUDIENCES)]:
            raise UsageError(
                f"this credential is not sent to {other[0]}; `tidegate data cp` copies files to and from a datastore in Azure"
            )
        session = finish(self._client._link.request_json("POST", "/sessions", body={}))
        return AccessToken(JWT_PREFIX + session["key"].partition(".")[2], int(time.time()) + RENEW_SECONDS)

    def close(self) -> None:
        self._client.close()
