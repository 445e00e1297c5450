"""TLS and SASL in front of one mock broker, which has neither. The SCRAM server follows RFC 5802."""

import base64
import hashlib
import hmac
import os
import socket
import socketserver
import ssl
import struct
import subprocess
import threading

METADATA, SASL_HANDSHAKE, API_VERSIONS, SASL_AUTHENTICATE = 3, 17, 18, 36
SASL_AUTHENTICATION_FAILED = 58


def make_certificates(folder):
    """Writes two authorities, ca.pem and other.pem, and broker.pem for 127.0.0.1, which the first one signs."""
    signed = ["-CA", "ca.pem", "-CAkey", "ca.key", "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"]
    for name, more in [("ca", []), ("other", []), ("broker", signed)]:
        new = ["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", f"/CN={name}"]
        line = ["openssl", *new, "-keyout", f"{name}.key", "-out", f"{name}.pem", *more]
        subprocess.run(line, cwd=folder, check=True, capture_output=True)


class Gateway(socketserver.ThreadingTCPServer):
    daemon_threads = True

    def __init__(self, broker, folder, username, password):
        super().__init__(("127.0.0.1", 0), Connection)
        self.broker_port, self.username, self.password = int(broker.rsplit(":", 1)[1]), username, password
        self.address = f"127.0.0.1:{self.server_address[1]}"
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls.load_cert_chain(folder / "broker.pem", folder / "broker.key")
        self.tls.load_verify_locations(folder / "ca.pem")
        self.tls.verify_mode = ssl.CERT_OPTIONAL
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()


class Connection(socketserver.BaseRequestHandler):
    def handle(self):
        self.is_logged_in = False
        try:
            with self.server.tls.wrap_socket(self.request, server_side=True) as client:
                with socket.create_connection(("127.0.0.1", self.server.broker_port)) as broker:
                    while answer := self.answer(read_frame(client), broker):
                        write_frame(client, answer)
        except OSError:
            pass  # The client hung up, or one side refused the other's certificate.

    def answer(self, request, broker):
        """None closes the connection."""
        key, _, correlation, client_id_length = struct.unpack_from(">hh4sh", request)
        body = request[10 + client_id_length :]
        if key == SASL_HANDSHAKE:
            self.login = self.check_login(body[2:].decode())
            next(self.login)
            return correlation + struct.pack(">hi", 0, 0)
        if key == SASL_AUTHENTICATE:
            reply = self.login.send(body[4:].decode())
            error, reply = (SASL_AUTHENTICATION_FAILED, b"") if reply is None else (0, reply.encode())
            return correlation + struct.pack(">hhi", error, -1, len(reply)) + reply
        if key != API_VERSIONS and not self.is_logged_in:
            return None
        write_frame(broker, request)
        answer = read_frame(broker)
        if key == API_VERSIONS:
            (count,) = struct.unpack_from(">i", answer, 6)
            return answer[:6] + struct.pack(">i6h", count + 2, SASL_HANDSHAKE, 0, 1, SASL_AUTHENTICATE, 0, 0) + answer[10:]
        if key == METADATA:
            place = lambda port: b"127.0.0.1" + struct.pack(">i", port)
            return answer.replace(place(self.server.broker_port), place(self.server.server_address[1]))
        return answer

    def check_login(self, mechanism):
        """Receives the client's messages and yields the replies. None refuses the login."""
        username, password = self.server.username, self.server.password
        first = yield
        if mechanism == "PLAIN":
            self.is_logged_in = first == f"\0{username}\0{password}"
            yield "" if self.is_logged_in else None
            return
        digest = {"SCRAM-SHA-256": "sha256", "SCRAM-SHA-512": "sha512"}[mechanism]
        bare = first.removeprefix("n,,")
        attributes, salt = dict(part.split("=", 1) for part in bare.split(",")), os.urandom(16)
        challenge = f"r={attributes['r']}server,s={base64.b64encode(salt).decode()},i=4096"
        unproved, proof = (yield challenge).split(",p=")
        salted, exchange = hashlib.pbkdf2_hmac(digest, password.encode(), salt, 4096), f"{bare},{challenge},{unproved}".encode()
        stored_key = hashlib.new(digest, hmac.digest(salted, b"Client Key", digest)).digest()
        client_key = bytes(a ^ b for a, b in zip(base64.b64decode(proof), hmac.digest(stored_key, exchange, digest)))
        is_user = attributes["n"].replace("=2C", ",").replace("=3D", "=") == username
        self.is_logged_in = is_user and hashlib.new(digest, client_key).digest() == stored_key
        signature = hmac.digest(hmac.digest(salted, b"Server Key", digest), exchange, digest)
        yield f"v={base64.b64encode(signature).decode()}" if self.is_logged_in else None


def read_frame(stream):
    def read(count):
        data = b""
        while len(data) < count:
            if not (more := stream.recv(count - len(data))):
                raise ConnectionError("closed")
            data += more
        return data

    return read(struct.unpack(">i", read(4))[0])


def write_frame(stream, frame):
    stream.sendall(struct.pack(">i", len(frame)) + frame)
