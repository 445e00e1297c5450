"""Apache Kafka, Kafka Connect with Debezium, and PostgreSQL, on free ports of loopback. Needs Java 25, Maven 3.10 and PostgreSQL's server.

    peers.py install              resolves the artifacts into target/peers
    peers.py kafka -- COMMAND...  runs COMMAND with SEEDBED_KAFKA=host:port of a new broker, and returns its exit code

As a module, each peer is a context manager. Leaving it stops the process and deletes its data.
"""

import base64
import ctypes
import fcntl
import json
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import tempfile
import urllib.request

from cluster import free_ports, until

HOME = pathlib.Path(__file__).resolve().parents[3] / "target" / "peers"
KAFKA, DEBEZIUM = "4.4.0", "3.8.0.Final"
KAFKA_MODULES = ["kafka_2.13", "kafka-clients", "kafka-tools", "connect-runtime", "connect-json", "connect-transforms"]
LOGGER = [("org.slf4j", name, "2.0.20") for name in ["slf4j-api", "slf4j-simple"]]
# The artifacts of each folder of jars. Debezium is a plugin, so its dependencies stay apart from Kafka's.
ARTIFACTS = {
    "kafka": [("org.apache.kafka", name, KAFKA) for name in KAFKA_MODULES] + LOGGER,
    "plugins/debezium": [("io.debezium", "debezium-connector-postgres", DEBEZIUM)],
}
COPY_JARS = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies"
# These processes are too short-lived to repay an optimizing compiler or a concurrent collector.
JVM = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xms128m", "-Xmx512m", "-XX:MetaspaceSize=128m", "-XX:-UsePerfData"]
PR_SET_PDEATHSIG = 1


class Peer:
    """A server process in a temporary folder. A subclass has `prepare`, which returns the command line, and `is_ready`."""

    user = None
    kill_signal = signal.SIGKILL

    def __enter__(self):
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="seedbed-peer-"))
        self.process = None
        try:
            self.line = self.prepare()
            self.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        self.kill()
        shutil.rmtree(self.folder)

    def start(self):
        """Returns when the peer serves. After `kill`, it has the same data and ports."""
        if self.process:
            return
        with open(self.folder / "log", "w") as log:
            output = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            self.process = subprocess.Popen(self.line, cwd=self.folder, user=self.user, preexec_fn=self.end_with_parent(), **output)
        try:
            until("the peer is ready", lambda: self.process.poll() is not None or self.is_ready(), OSError)
            assert self.process.poll() is None, f"it exited with {self.process.returncode}"
        except AssertionError as error:
            raise AssertionError(f"{type(self).__name__} did not start: {error}\n{self.log()[-4000:]}") from None

    def kill(self):
        if self.process:
            self.process.send_signal(self.kill_signal)
            self.process.wait()
            self.process = None

    def log(self):
        return (self.folder / "log").read_text(errors="replace")

    def end_with_parent(self):
        """On Linux, the kernel stops the peer even if this script is killed."""
        if sys.platform != "linux":
            return None
        prctl = ctypes.CDLL(None).prctl
        return lambda: prctl(PR_SET_PDEATHSIG, int(self.kill_signal))

    def write_properties(self, name, properties):
        (self.folder / name).write_text("".join(f"{key}={value}\n" for key, value in properties.items()))
        return name


class Kafka(Peer):
    """A broker in KRaft mode. It is its own controller, unless it `joins` another broker's cluster under a new `node` id.

    `address` is plaintext. `listeners` maps more names to security protocols, and `addresses` has each by name.
    """

    def __init__(self, settings=None, listeners=None, joins=None, node=1):
        self.settings, self.joins, self.node = settings or {}, joins, node
        self.protocols = {"PLAINTEXT": "PLAINTEXT", "CONTROLLER": "PLAINTEXT", **(listeners or {})}
        self.addresses = {name: f"127.0.0.1:{port}" for name, port in zip(self.protocols, free_ports(len(self.protocols)))}
        self.address = self.addresses["PLAINTEXT"]
        self.cluster_id = base64.urlsafe_b64encode(b"s" + os.urandom(15)).decode().rstrip("=")

    def prepare(self):
        controller = self.joins or self
        listeners = [f"{name}://{address}" for name, address in self.addresses.items() if name != "CONTROLLER" or not self.joins]
        usual = {
            "node.id": self.node,
            "process.roles": "broker" if self.joins else "broker,controller",
            "controller.quorum.voters": f"{controller.node}@{controller.addresses['CONTROLLER']}",
            "controller.listener.names": "CONTROLLER",
            "listeners": ",".join(listeners),
            "listener.security.protocol.map": ",".join(f"{name}:{protocol}" for name, protocol in self.protocols.items()),
            "log.dirs": self.folder / "data",
            "auto.create.topics.enable": "false",
            # The internal topics must fit on one broker.
            "offsets.topic.num.partitions": 1,
            "offsets.topic.replication.factor": 1,
            "transaction.state.log.num.partitions": 1,
            "transaction.state.log.replication.factor": 1,
            "transaction.state.log.min.isr": 1,
            "group.initial.rebalance.delay.ms": 0,
            "num.network.threads": 1,
            "num.io.threads": 2,
            "log.cleaner.dedupe.buffer.size": 4 << 20,
        }
        file = self.write_properties("server.properties", usual | self.settings)
        run(java("kafka.tools.StorageTool", "format", "--cluster-id", controller.cluster_id, "--config", file), cwd=self.folder)
        return java("-Dorg.slf4j.simpleLogger.log.kafka.server.KafkaRaftServer=info", "kafka.Kafka", file)

    def is_ready(self):
        return "Kafka Server started" in self.log()


class Postgres(Peer):
    """A server with logical decoding. `dsn` names its superuser and the database `postgres`."""

    # PostgreSQL refuses to run as root.
    user = "nobody" if os.geteuid() == 0 else None
    # An immediate shutdown. SIGKILL would leave the backends and the shared memory.
    kill_signal = signal.SIGQUIT

    def prepare(self) -> list[object]:
        (self.port,) = free_ports(1)
        self.dsn = f"host=127.0.0.1 port={self.port} user=postgres dbname=postgres"
        if self.user:
            shutil.chown(self.folder, self.user)
        options = ["--username=postgres", "--auth=trust", "--encoding=UTF8", "--no-locale", "--no-sync"]
        run([postgres_program("initdb"), *options, "data"], cwd=self.folder, user=self.user)
        settings = ["--listen_addresses=127.0.0.1", "--unix_socket_directories=", "--wal_level=logical", "--fsync=off", "--timezone=UTC"]
        # Each test of Debezium leaves its slot behind, and the default allows only ten.
        settings += ["--max_replication_slots=100"]
        return [postgres_program("postgres"), "-D", "data", f"--port={self.port}", *settings]

    def is_ready(self):
        return "ready to accept connections" in self.log()


class Connect(Peer):
    """A standalone worker of Kafka Connect with the JSON converter."""

    def __init__(self, kafka):
        self.kafka = kafka

    def prepare(self):
        self.url = f"http://127.0.0.1:{free_ports(1)[0]}"
        worker = {
            "bootstrap.servers": self.kafka.address,
            "listeners": self.url,
            "key.converter": "org.apache.kafka.connect.json.JsonConverter",
            "value.converter": "org.apache.kafka.connect.json.JsonConverter",
            "offset.storage.file.filename": self.folder / "offsets",
            "plugin.path": HOME / "plugins",
            # The default also scans every class of every jar.
            "plugin.discovery": "service_load",
        }
        return java("org.apache.kafka.connect.cli.ConnectStandalone", self.write_properties("worker.properties", worker))

    def is_ready(self):
        return self.request("GET", "/health")["status"] == "healthy"

    def capture(self, postgres, schema, settings=None):
        """Starts a Debezium connector named `schema`. Each table of that schema goes to the topic `pg_SCHEMA.SCHEMA.TABLE`."""
        required = {
            "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
            "database.hostname": "127.0.0.1",
            "database.port": str(postgres.port),
            "database.user": "postgres",
            "database.dbname": "postgres",
            "plugin.name": "pgoutput",
            "slot.name": schema,
            "schema.include.list": schema,
            "topic.prefix": f"pg_{schema}",
            "topic.creation.default.partitions": "2",
            "topic.creation.default.replication.factor": "1",
        }
        self.request("POST", "/connectors", {"name": schema, "config": required | (settings or {})})

    def request(self, method, path, body=None):
        data = body and json.dumps(body).encode()
        request = urllib.request.Request(self.url + path, data, {"Content-Type": "application/json"}, method=method)
        without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with without_proxy.open(request, timeout=120) as response:
            return json.loads(response.read() or "null")


def install():
    """Resolves each folder of jars, unless it already has the pinned artifacts."""
    HOME.mkdir(parents=True, exist_ok=True)
    with open(HOME / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        for name, artifacts in ARTIFACTS.items():
            folder, pom = HOME / name, pom_of(artifacts)
            resolved = folder / "resolved.xml"
            if resolved.exists() and resolved.read_text() == pom:
                continue
            shutil.rmtree(folder, ignore_errors=True)
            folder.mkdir(parents=True)
            (folder / "pom.xml").write_text(pom)
            line = ["mvn", "--batch-mode", "--quiet", COPY_JARS, "-DincludeScope=runtime", f"-DoutputDirectory={folder}"]
            run(line, cwd=folder, env={**os.environ, "MAVEN_OPTS": " ".join([*JVM, os.environ.get("MAVEN_OPTS", "")])})
            (folder / "pom.xml").rename(resolved)


def pom_of(artifacts):
    coordinates = "<groupId>{}</groupId><artifactId>{}</artifactId><version>{}</version>".format
    dependencies = "".join(f"<dependency>{coordinates(*artifact)}</dependency>\n" for artifact in artifacts)
    project = f"<modelVersion>4.0.0</modelVersion>{coordinates('seedbed', 'peers', 1)}"
    return f"<project>{project}<dependencies>\n{dependencies}</dependencies></project>\n"


def java(*arguments):
    """The command line for one of Kafka's main classes. It logs warnings to stderr."""
    install()
    logging = ["-Dslf4j.provider=org.slf4j.simple.SimpleServiceProvider", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]
    return ["java", *JVM, *logging, "-cp", f"{HOME}/kafka/*", *arguments]


def postgres_program(name):
    """Debian keeps the server's programs outside PATH."""
    found = max(pathlib.Path("/usr/lib/postgresql").glob(f"*/bin/{name}"), default=None) or shutil.which(name)
    assert found, f"{name} is missing; install PostgreSQL's server"
    return found


def run(line, **options):
    """Returns the command's output. A failure shows it."""
    done = subprocess.run(line, capture_output=True, text=True, **options)
    assert done.returncode == 0, f"{line} exited with {done.returncode}:\n{done.stdout[-4000:]}{done.stderr[-4000:]}"
    return done.stdout


def main(arguments):
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    match arguments:
        case ["install"]:
            return install()
        case ["kafka", "--", *command] if command:
            with Kafka() as kafka:
                code = subprocess.run(command, env={**os.environ, "SEEDBED_KAFKA": kafka.address}).returncode
            return code if code >= 0 else 128 - code
        case _:
            return __doc__


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
