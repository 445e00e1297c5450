"""Each kind of TLS and login, and the error for each mistake."""

import os
import unittest.mock

from .broker import PASSWORD, USER
from .rig import Case, Seedbed, nightly
from .sources import COLUMNS


def login(sasl, username=USER, password=PASSWORD):
    return {"sasl": sasl, "username": username, "password": password}


class Logins(Case):
    def keys(self, listener, **files):
        # Paths are relative to the node's folder, which is beside the broker's.
        paths = {key: f"../{self.broker.folder.name}/{name}" for key, name in files.items()}
        return {"addresses": [self.broker.addresses[listener]], **paths}

    def sources(self, brokers):
        """Yields a source for each broker in turn."""
        self.topic.create().send([(1, {"n": 7})])
        with unittest.mock.patch.dict(os.environ, SSL_CERT_FILE=str(self.broker.folder / "ca.pem")):
            db = Seedbed(self, brokers)
        for name in brokers:
            db.sql(f"CREATE SOURCE {name} ({COLUMNS}) WITH (broker = '{name}', topic = '{self.topic.name}')")
            yield db, name
            db.sql(f"DROP SOURCE {name}")

    def test_each_login_reads_the_topic(self):
        self.broker.set_password(USER, PASSWORD)
        self.broker.set_password("a=b,c", "pässword")
        (self.broker.folder / "password").touch(mode=0o600)
        (self.broker.folder / "password").write_text(f"{PASSWORD}\n")
        brokers = {
            "own_authority": self.keys("TLS", ca="ca.pem"),
            "system_authority": self.keys("TLS") | {"tls": True},
            "client_certificate": self.keys("MUTUAL", ca="ca.pem", cert="client.pem", key="client.key"),
            "password_file": self.keys("SASL", password_file="password") | {"sasl": "PLAIN", "username": USER, "tls": False},
            "escaped_name": self.keys("SASL") | login("SCRAM-SHA-256", "a=b,c", "pässword"),
            "plain": self.keys("BOTH", ca="ca.pem") | login("PLAIN"),
            "scram256": self.keys("BOTH", ca="ca.pem") | login("SCRAM-SHA-256"),
            "scram512": self.keys("BOTH", ca="ca.pem") | login("SCRAM-SHA-512"),
        }
        for db, name in self.sources(brokers):
            with self.subTest(name):
                self.assertEqual(db.read(name), [(1, 7)])

    @nightly
    def test_each_mistake_is_named(self):
        mistakes = {
            "wrong_plain": (self.keys("SASL") | login("PLAIN", password="pen") | {"tls": False}, "SaslAuthenticationFailed"),
            "wrong_scram": (self.keys("SASL") | login("SCRAM-SHA-512", password="pen"), "SaslAuthenticationFailed"),
            "wrong_authority": (self.keys("TLS", ca="other.pem"), "TLS handshake failed"),
            "no_certificate": (self.keys("MUTUAL", ca="ca.pem"), "`cert`"),
            "no_login": (self.keys("BOTH", ca="ca.pem"), "`sasl`"),
            "no_tls": (self.keys("TLS"), "`tls"),
            "needless_login": (self.keys("PLAINTEXT") | login("PLAIN") | {"tls": False}, "remove `sasl`"),
            "needless_tls": (self.keys("PLAINTEXT", ca="ca.pem"), "TLS handshake failed"),
        }
        for db, name in self.sources({name: keys for name, (keys, _) in mistakes.items()}):
            with self.subTest(name):
                self.assert_retries(db, name, mistakes[name][1])
