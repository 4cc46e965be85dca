"""When the driver flattens a volume."""

import unittest

from ashlar_cinder import cluster


class FlattenTest(unittest.TestCase):
    def test_metaserver_decides(self):
        for depth, advice, want in (
            (9, "NOT_NEEDED", False),
            (2, "ADVISED", True),
            (2, "REQUIRED", True),
        ):
            base = {"depth": depth, "flatten": f"FLATTEN_ADVICE_{advice}"}
            self.assertEqual(cluster.flatten_advised({"base": base}), want, base)

    def test_older_metaserver(self):
        for more in ({}, {"flatten": "FLATTEN_ADVICE_UNSPECIFIED"}):
            self.assertFalse(cluster.flatten_advised({"base": {"depth": 5, **more}}))
            self.assertTrue(cluster.flatten_advised({"base": {"depth": 6, **more}}))

    def test_no_base(self):
        self.assertFalse(cluster.flatten_advised({}))
