"""Tests sources and sinks of the real server against Apache Kafka, Debezium and PostgreSQL. peers.py says what they need.

    kafka.py SEEDBED            the tests that CI runs
    kafka.py SEEDBED --all      also the nightly ones
    kafka.py SEEDBED NAME...    the tests with a NAME in their class or method, like Pipeline or compacted
    kafka.py SEEDBED Rate       a benchmark: rows per CPU second from a topic, beside INSERT. The variable ROWS sets how many.
"""

import pathlib
import signal
import sys
import unittest

from kafka_tests import rig
from kafka_tests.backups import Backups
from kafka_tests.debezium import Debezium
from kafka_tests.failures import Failures
from kafka_tests.logins import Logins
from kafka_tests.ownership import Ownership
from kafka_tests.pipeline import Pipeline
from kafka_tests.rate import Rate
from kafka_tests.sinks import Sinks
from kafka_tests.sources import Sources


def select(names):
    classes = [Sources, Backups, Logins, Sinks, Ownership, Failures, Debezium, Pipeline] + ([Rate] if "Rate" in names else [])
    tests = [(case, method) for case in classes for method in unittest.defaultTestLoader.getTestCaseNames(case)]
    if not names:
        return [case(method) for case, method in tests if not hasattr(getattr(case, method), "is_nightly")]

    matches = lambda name, case, method: name == "--all" or name in f"{case.__name__}.{method}"
    for name in names:
        if not any(matches(name, *test) for test in tests):
            sys.exit(f"no test has {name!r} in its name")
    return [case(method) for case, method in tests if any(matches(name, case, method) for name in names)]


def main(program=None, *names):
    if not program or not pathlib.Path(program).is_file():
        return __doc__
    rig.Seedbed.program = pathlib.Path(program).resolve()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with rig.shared:
        return not unittest.TextTestRunner(verbosity=2).run(unittest.TestSuite(select(names))).wasSuccessful()


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
