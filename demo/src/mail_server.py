"""Stands in for a lab's mail server. It prints its port on loopback, and appends each message to the given file."""

import email
import email.policy
import socketserver
import sys


class MailSession(socketserver.StreamRequestHandler):
    """Speaks as much SMTP as a sender needs, and forwards nothing."""

    def handle(self) -> None:
        self.wfile.write(b"220 localhost\r\n")
        for command in self.rfile:
            verb = command[:4].upper()
            if verb == b"QUIT":
                self.wfile.write(b"221 Bye\r\n")
                return
            if verb == b"DATA":
                self.wfile.write(b"354 Go on\r\n")
                self.store_message()
            self.wfile.write(b"250 OK\r\n")

    def store_message(self) -> None:
        content = b""
        for line in self.rfile:
            if line == b".\r\n":
                break
            content += line.removeprefix(b".").replace(b"\r\n", b"\n")
        message = email.message_from_bytes(content, policy=email.policy.default)
        with open(sys.argv[1], "a", encoding="utf-8") as inbox:
            inbox.write(f"To: {message['To']}\nSubject: {message['Subject']}\n\n{message.get_content().strip()}\n")


with socketserver.TCPServer(("127.0.0.1", 0), MailSession) as server:
    print(server.server_address[1], flush=True)
    server.serve_forever()
