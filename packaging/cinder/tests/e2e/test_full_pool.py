"""What a user sees when the pool is full."""

import rig


class FullPool(rig.Case):
    def test_full_pool(self):
        volume, small = self.volume(), self.volume()
        self.write(small, 1)
        info = self.attach(volume)
        writes = [f"write -P 1 {n * 16}M 16M" for n in range(64)]
        done = rig.qemu_io("a", info, *writes)
        self.assertIn("No space left on device", done.stdout)
        self.detach(info)
        rig.eventually(
            "the pool is full",
            lambda: "usableFree" not in self.call("ShowPool", name="default"),
        )

        # Until the next report, the scheduler sends requests to the driver.
        failed = self.volume(status="error")
        snapshot = self.snapshot(small)  # takes no space
        self.assertIn("The storage pool is full", self.reason("volume", failed))
        self.assertIn("Driver failed to create the volume", self.messages(failed))
        self.assertEqual(self.cloud.report()["free_capacity_gb"], 0)
        unscheduled = self.volume(status="error")
        self.assertIn("available weighted backend", self.messages(unscheduled))
        self.holds(small, 1)

        # A deleted volume keeps its space until it leaves the trash.
        self.delete("snapshot", snapshot)
        self.delete("volume", volume, failed, unscheduled)
        rig.ashlar(f"volume purge cinder-volume-{volume}")
        rig.eventually("space", lambda: self.cloud.report()["free_capacity_gb"] > 0.1)
        self.delete("volume", self.volume(), small)
        self.nothing_left()
