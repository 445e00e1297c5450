"""A cluster of real `seedbed` processes on loopback, for tests with clients that are not ours."""

import os
import pathlib
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from typing import Any


def free_ports(count):
    """On Linux the ports stay reserved until this process ends. Otherwise another program can take one while its server is down."""
    sockets = [socket.socket() for _ in range(count)]
    for one in sockets:
        # A server with this option can bind beside a socket that does not listen.
        one.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        one.bind(("127.0.0.1", 0))
    ports = [one.getsockname()[1] for one in sockets]
    for one in sockets:
        if sys.platform == "linux":
            one.detach()
        else:
            one.close()
    return ports


def until(what: str, attempt: Callable[[], Any], errors: Any = ()) -> Any:
    """Returns the first true result of `attempt`. Elections take real time; two minutes are far beyond any of them."""
    deadline, last = time.monotonic() + 120, None
    while time.monotonic() < deadline:
        try:
            if result := attempt():
                return result
        except errors as error:
            last = error
        time.sleep(0.1)
    raise AssertionError(f"not within two minutes: {what} ({last})")


class Cluster:
    """`postgres` is added to each node's section [postgres], and `sections` after it.

    With `tls` the folder `certs` has the cluster's certificates. With `founders`, only that many nodes start, and the others
    can join. Unless it is `secure`, the nodes need no TLS, and clients need no password before the first user.
    """

    def __init__(self, test, program, nodes=1, postgres="", sections="", tls=False, log="warn", founders=None, secure=False) -> None:
        folder = tempfile.TemporaryDirectory()
        test.addCleanup(folder.cleanup)
        test.addCleanup(lambda: self.kill(*self.processes))
        self.program, self.folder, self.log, self.processes = program, pathlib.Path(folder.name), log, {}
        self.nodes, self.secure = range(1, nodes + 1), secure
        ports = free_ports(2 * nodes)
        self.ports = dict(zip(self.nodes, ports[nodes:]))
        lines = [f'{node} = "127.0.0.1:{port}"\n' for node, port in zip(self.nodes, ports)]
        addresses, founding, configs = "".join(lines), self.nodes[:founders], {}
        for node in self.nodes:
            config = f'cluster = "test"\nnode = {node}\ndata = "data{node}"\n[nodes]\n{addresses}'
            config += f'[postgres]\nlisten = "127.0.0.1:{self.ports[node]}"\n{postgres}\n{sections}\n'
            self.config(node).touch(mode=0o600)
            self.config(node).write_text(config)
            if tls:
                self.run("certs", node=node)
                config += f'[tls]\nca = "certs/ca.crt"\ncert = "certs/node{node}.crt"\nkey = "certs/node{node}.key"\n'
                self.config(node).write_text(config)
            configs[node] = config
        for node in founding:
            self.config(node).write_text(configs[node].replace(addresses, "".join(lines[:founders])))
            self.run("init", node=node)
        self.serve(*founding)
        until("the cluster is formed", lambda: self.run("bootstrap"), subprocess.CalledProcessError)

        # The founders restart to learn the other addresses.
        if founders:
            self.kill(*founding)
            for node in founding:
                self.config(node).write_text(configs[node])
            self.serve(*founding)

    def config(self, node):
        return self.folder / f"node{node}.toml"

    def run(self, command: str, *arguments: object, node: int = 1) -> subprocess.CompletedProcess[str]:
        line = [self.program, command, "--config", self.config(node), *arguments]
        return subprocess.run(line, check=True, capture_output=True, text=True)

    def serve(self, *nodes: int) -> None:
        for node in nodes:
            with open(self.folder / f"node{node}.log", "a") as log:
                line = [self.program, "serve", "--config", self.config(node)]
                env = {**os.environ, "RUST_LOG": self.log, "SEEDBED_INSECURE": "0" if self.secure else "1"}
                self.processes[node] = subprocess.Popen(line, stdout=log, stderr=log, env=env)

    def kill(self, *nodes: int) -> None:
        """SIGKILL, to all of them before any has ended."""
        processes = [self.processes.pop(node) for node in nodes]
        for process in processes:
            process.kill()
        for process in processes:
            process.wait()

    def dsn(self, node: int = 1, **settings: object) -> str:
        usual = {"host": "127.0.0.1", "port": self.ports[node], "user": "seedbed", "dbname": "seedbed", "connect_timeout": 20}
        return " ".join(f"{name}='{value}'" for name, value in {**usual, **settings}.items())
