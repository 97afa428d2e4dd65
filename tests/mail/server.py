"""Runs aiosmtpd on loopback, with STARTTLS and a password, and records its messages as JSON.

The argument is a directory with `cert.pem`, `key.pem` and `password`. The server prints its port. Each line of
standard input then sets a mode, and is echoed once that applies: `accept`, `defer` or `down`. It always refuses a
message with the word "spam", and adds a line to `logins` for each password that it refuses.
"""

import asyncio
import email
import email.policy
import json
import socket
import ssl
import sys
from pathlib import Path

from aiosmtpd.smtp import SMTP, AuthResult, Envelope, LoginPassword, Session


class Mailbox:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.mode = "down"

    def authenticate(self, server: SMTP, session: Session, envelope: Envelope, mechanism: str, given: LoginPassword) -> AuthResult:
        expected = (b"tide", (self.folder / "password").read_bytes().strip())
        if given != expected:
            with (self.folder / "logins").open("a") as file:
                file.write("refused\n")
        return AuthResult(success=given == expected, handled=False)

    async def handle_DATA(self, server: SMTP, session: Session, envelope: Envelope) -> str:
        message = email.message_from_bytes(envelope.content, policy=email.policy.strict)
        if "spam" in message.get_content():
            return "550 5.7.1 This looks like spam"
        record = {name.lower(): str(value) for name, value in message.items()}
        record.update(mode=self.mode, recipients=" ".join(envelope.rcpt_tos), body=message.get_content())
        with (self.folder / "messages").open("a") as file:
            file.write(json.dumps(record) + "\n")
        return "250 OK" if self.mode == "accept" else "451 Try again later"

    def create_session(self) -> SMTP:
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(self.folder / "cert.pem", self.folder / "key.pem")
        return SMTP(
            self, hostname="localhost", tls_context=tls, require_starttls=True, auth_required=True, authenticator=self.authenticate
        )


async def serve(mailbox: Mailbox) -> None:
    # This socket never listens. It keeps other programs from taking the port while the server is down.
    with socket.socket() as reservation:
        reservation.bind(("127.0.0.1", 0))
        reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        host, port = reservation.getsockname()
        print(port, flush=True)
        loop, listener = asyncio.get_running_loop(), None
        while mode := (await asyncio.to_thread(sys.stdin.readline)).strip():
            mailbox.mode = mode
            if listener:
                listener.close()
            if mode != "down":
                listener = await loop.create_server(mailbox.create_session, host, port, reuse_port=True)
            print(mode, flush=True)


if __name__ == "__main__":
    asyncio.run(serve(Mailbox(Path(sys.argv[1]))))
