"""When the driver flattens a volume, and how it confirms changes."""

import unittest

from ashlar_cinder import cluster
from ashlar_cinder.client import Error


class FlattenTest(unittest.TestCase):
    def test_metaserver_decides(self):
        for depth, advice, want in (
            (9, "NOT_NEEDED", False),
            (2, "ADVISED", True),
            (2, "REQUIRED", True),
        ):
            base = {"depth": depth, "flatten": f"FLATTEN_ADVICE_{advice}"}
            self.assertEqual(cluster.flatten_advised({"base": base}), want, base)

    def test_no_base(self):
        self.assertFalse(cluster.flatten_advised({}))


class Console:
    """Records the requests that it accepts. It rejects confirmed ones with refusal."""

    def __init__(self, refusal=None):
        self.refusal = refusal
        self.accepted = []

    def call(self, method, request):
        if self.refusal and "confirmed" in request:
            raise Error("invalid_argument", self.refusal)
        self.accepted.append((method, request.get("confirmed")))
        return {}


class ConfirmTest(unittest.TestCase):
    def change(self, console):
        volume = {"naa": "AAAA", "size": "512"}
        c = cluster.Cluster(console, "", trash=False)
        c.grow(volume, 1024)
        c.unbind(volume, [{"host": "compute-1", "number": "1"}])
        return console.accepted

    def test_confirms(self):
        want = [("ResizeVolume", True), ("UnbindVolume", True)]
        self.assertEqual(self.change(Console()), want)

    def test_older_console(self):
        console = Console('proto: (line 1:16): unknown field "confirmed"')
        want = [("ResizeVolume", None), ("UnbindVolume", None)]
        self.assertEqual(self.change(console), want)

    def test_other_refusal(self):
        with self.assertRaises(Error):
            self.change(Console("the size is invalid"))
