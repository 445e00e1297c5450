"""The broker of these tests, with a listener for each kind of login, and clients that set up and read its topics."""

import json

import peers
from cluster import until
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition, admin

# The login of SASL PLAIN.
USER, PASSWORD = "ada", "pencil"


class Broker(peers.Kafka):
    """Its folder has the authorities ca.pem and other.pem. The first one signs broker.pem, for 127.0.0.1, and client.pem."""

    def __init__(self):
        super().__init__(listeners={"TLS": "SSL", "MUTUAL": "SSL", "SASL": "SASL_PLAINTEXT", "BOTH": "SASL_SSL"})

    def prepare(self):
        self.make_certificates()
        self.settings = {
            "log.cleaner.backoff.ms": 500,
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": "keystore.pem",
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": "ca.pem",
            "listener.name.mutual.ssl.client.auth": "required",
            "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
        }
        plain = f'org.apache.kafka.common.security.plain.PlainLoginModule required user_{USER}="{PASSWORD}";'
        scram = "org.apache.kafka.common.security.scram.ScramLoginModule required;"
        for listener in ["sasl", "both"]:
            for mechanism, module in {"plain": plain, "scram-sha-256": scram, "scram-sha-512": scram}.items():
                self.settings[f"listener.name.{listener}.{mechanism}.sasl.jaas.config"] = module
        return super().prepare()

    def make_certificates(self):
        signed = ["-CA", "ca.pem", "-CAkey", "ca.key", "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"]
        for name, more in [("ca", []), ("other", []), ("broker", signed), ("client", signed)]:
            new = ["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", f"/CN={name}"]
            peers.run(["openssl", *new, "-keyout", f"{name}.key", "-out", f"{name}.pem", *more], cwd=self.folder)
        (self.folder / "keystore.pem").write_text((self.folder / "broker.key").read_text() + (self.folder / "broker.pem").read_text())

    def client(self, kind, settings=None):
        return kind({"bootstrap.servers": self.address, "log_level": 0, **(settings or {})})

    def admin(self, verb, items, **options):
        """Calls a method of a new AdminClient, which has cached nothing, and returns the result for each item."""
        client = self.client(admin.AdminClient)
        return [future.result() for future in getattr(client, verb)(items, **options).values()]

    def set_password(self, user, password):
        for mechanism in [admin.ScramMechanism.SCRAM_SHA_256, admin.ScramMechanism.SCRAM_SHA_512]:
            credential = admin.UserScramCredentialUpsertion(user, admin.ScramCredentialInfo(mechanism, 4096), password.encode())
            self.admin("alter_user_scram_credentials", [credential])


class Topic:
    def __init__(self, broker, name):
        self.broker, self.name = broker, name

    def create(self, partitions=1, **options):
        self.broker.admin("create_topics", [admin.NewTopic(self.name, partitions, **options)])
        return self.wait_for(partitions)

    def grow(self, partitions):
        self.broker.admin("create_partitions", [admin.NewPartitions(self.name, partitions)])
        self.wait_for(partitions)

    def wait_for(self, partitions):
        until("the partitions have leaders", lambda: len(self.ends()) == partitions, KafkaException)
        return self

    def delete(self):
        self.broker.admin("delete_topics", [self.name])
        until("the topic is gone", lambda: not self.partitions())

    def configure(self, name, value):
        entry = admin.ConfigEntry(name, str(value), incremental_operation=admin.AlterConfigOpType.SET)
        self.broker.admin("incremental_alter_configs", [admin.ConfigResource("topic", self.name, incremental_configs=[entry])])

    def partitions(self):
        return self.broker.client(admin.AdminClient).list_topics(self.name, timeout=120).topics[self.name].partitions

    def ends(self):
        latest = {TopicPartition(self.name, number): admin.OffsetSpec.latest() for number in sorted(self.partitions())}
        return [found.offset for found in self.broker.admin("list_offsets", latest)] if latest else []

    def producer(self, settings=None):
        producer = self.broker.client(Producer, {"queue.buffering.max.messages": 0, "max.in.flight": 1, **(settings or {})})
        # Otherwise the first message can wait a second for this lookup.
        producer.list_topics(self.name, timeout=120)
        return producer

    def send(self, messages, producer=None, **options):
        """Produces (key, value) pairs, and waits until the broker has them. A value is text, a dict for JSON, or None."""
        producer = self.producer() if producer is None else producer
        errors = []
        for key, value in messages:
            text = json.dumps(value) if isinstance(value, dict) else value
            producer.produce(self.name, text, str(key), on_delivery=lambda error, _: error and errors.append(error), **options)
        assert producer.flush(120) == 0 and not errors, errors

    def read(self):
        """All committed messages, as librdkafka's consumer gets them."""
        unread, messages = set(self.partitions()), []
        settings = {"group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True, "fetch.wait.max.ms": 10}
        consumer = self.broker.client(Consumer, settings | {"check.crcs": True})
        try:
            consumer.assign([TopicPartition(self.name, number, 0) for number in unread])
            while unread:
                message = consumer.poll(120)
                assert message is not None, f"partitions {unread} of {self.name} do not end"
                if not message.error():
                    messages.append(message)
                    continue
                assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
                unread.discard(message.partition())
        finally:
            consumer.close()
        return messages
