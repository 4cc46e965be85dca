"""The driver under Cinder's real API, scheduler and volume manager."""

import rig  # isort: skip (it must patch the standard library first)

import contextlib
import itertools
import json
import sys
import time
import uuid
from pathlib import Path
from unittest import mock

import eventlet
from cinder import context, exception, objects
from rig import GIB, HOST, MIB, OWNER, ashlar, connector

# isort: split
import ashlar_cinder
from ashlar_cinder import client, cluster

MULTIATTACH = {"multiattach": "<is> True"}


def load(volume):
    return objects.Volume.get_by_id(context.get_admin_context(), volume)


class Volumes(rig.Case):
    def test_installed(self):
        package = Path(ashlar_cinder.__file__).parent
        self.assertTrue(package.is_relative_to(rig.DIR / "python"), package)
        self.assertTrue((package / "py.typed").exists())
        for option in self.cloud.driver.get_driver_options():
            self.assertIn(f"| `{option.name}` |", rig.PAGE)

    def test_statistics(self):
        before = self.cloud.report()["provisioned_capacity_gb"]
        volume = self.volume(3)
        self.cloud.report()
        (pool,) = self.cloud.scheduler.get_pools(context.get_admin_context())
        stats, real = pool["capabilities"], self.call("ShowPool", name="default")
        self.assertEqual(pool["name"], HOST)
        self.assertEqual(stats["provisioned_capacity_gb"], before + 3)
        free = int(real["usableFree"]) / GIB
        self.assertAlmostEqual(stats["free_capacity_gb"], free, delta=free / 10)
        self.assertEqual(stats["ashlar_replicas"], 3)
        self.assertIs(load(volume).shared_targets, False)
        self.delete("volume", volume)

    def test_life_cycle(self):
        volume = self.volume()
        info = self.attach(volume)
        self.assertEqual(info["driver_volume_type"], "iscsi")
        self.assertCountEqual(info["target_portals"], rig.SETTINGS["portals"])
        self.io("a", info, "write -P 1 0 64k", "write -P 1 1023M 1M")
        self.io("a", info, "read -P 1 0 64k", path=1)
        self.assertNotEqual(rig.qemu_io("a", info, "read -P 2 0 4k").returncode, 0)
        self.fenced("b", info)
        self.fenced("a", {**info, "auth_password": "not-the-secret"})
        snapshot = self.snapshot(volume, force=True)
        self.detach(info)
        self.fenced("a", info)

        self.write(volume, 2)
        restored = self.volume(2, snapshot_id=snapshot)
        clone = self.volume(3, source_volid=volume)
        self.action(volume, "revert", {"snapshot_id": snapshot})
        self.holds(volume, 1)
        self.assertEqual(self.show(volume)["snapshots"], 1)

        self.action(volume, "os-extend", {"new_size": 2})
        info = self.attach(volume)
        self.action(volume, "os-extend", {"new_size": 4}, "in-use")
        rig.eventually("Nova is notified", lambda: self.cloud.nova.extend_volume.called)
        self.io("a", info, "write -P 3 4095M 1M")
        self.detach(info)
        self.holds(volume, 1, size=4)

        # The clones outlive their sources, also when those leave the trash.
        self.delete("snapshot", snapshot)
        self.holds(volume, 1, size=4)
        self.delete("volume", volume)
        ashlar(f"volume purge cinder-volume-{volume}")
        self.holds(restored, 1, size=2)
        self.holds(clone, 2, size=3)
        self.delete("volume", restored, clone)
        self.nothing_left()

    def test_revert_past_snapshots_and_size(self):
        """Cinder's API refuses both, so this calls the driver."""
        volume = self.volume()
        self.write(volume, 1)
        first = self.snapshot(volume)
        self.write(volume, 2)
        self.action(volume, "os-extend", {"new_size": 2})
        second = self.snapshot(volume)
        admin = context.get_admin_context()
        snapshot = objects.Snapshot.get_by_id(admin, first)
        self.cloud.driver.revert_to_snapshot(admin, load(volume), snapshot)
        self.holds(volume, 1, size=2)
        self.action(volume, "revert", {"snapshot_id": second})
        self.holds(volume, 2, size=2)
        self.api("DELETE", f"/volumes/{volume}?cascade=true")
        self.settled("volume", volume, None)
        self.nothing_left()

    def test_long_chains(self):
        """Ten generations exceed the 8 bases that a chain can have."""

        def flattened():
            return "work" not in self.show(volume)

        volume = self.volume()
        self.write(volume, 1)
        for _ in range(10):
            volume, source = self.volume(source_volid=volume), volume
            self.delete("volume", source)
            rig.eventually("the flatten ends", flattened)
        for _ in range(10):
            snapshot = self.snapshot(volume)
            self.action(volume, "revert", {"snapshot_id": snapshot})
            self.delete("snapshot", snapshot)
            rig.eventually("the flatten ends", flattened)
        self.holds(volume, 1)
        self.delete("volume", volume)
        self.nothing_left()

    def test_concurrent_clones_and_snapshots(self):
        volume = self.volume()
        self.write(volume, 1)
        source = self.snapshot(volume)
        jobs = [lambda: self.volume(snapshot_id=source), lambda: self.snapshot(volume)]
        made = list(eventlet.GreenPool().imap(lambda job: job(), jobs * 5))
        self.holds(made[-2], 1)
        self.delete("snapshot", source, *made[1::2])
        self.delete("volume", volume, *made[::2])
        self.nothing_left()

    def test_groups(self):
        specs = {"consistent_group_snapshot_enabled": "<is> True"}
        body = {"group_type": {"name": "consistent", "group_specs": specs}}
        group_type = self.api("POST", "/group_types", body)["group_type"]["id"]
        kind = self.volume_type()
        group = self.new("group", group_type=group_type, volume_types=[kind])
        first = self.volume(1, volume_type=kind, group_id=group)
        second = self.volume(2, volume_type=kind)
        self.api("PUT", f"/groups/{group}", {"group": {"add_volumes": second}})
        self.settled("group", group)
        self.write(first, 1)
        self.write(second, 2)
        snapshot = self.new("group_snapshot", group_id=group)
        name = f"group-snapshot-{snapshot}"
        taken = self.call("ShowSnapshot", volume=self.show(first)["name"], name=name)
        self.assertEqual(taken["together"], [self.show(second)["name"]])
        self.write(first, 11)
        self.write(second, 12)

        groups = [group]
        for source, offset in (
            ({"group_snapshot_id": snapshot}, 0),
            ({"source_group_id": group}, 10),
        ):
            reply = self.api("POST", "/groups/action", {"create-from-src": source})
            groups.append(reply["group"]["id"])
            self.settled("group", groups[-1])
            members = self.api("GET", f"/volumes/detail?group_id={groups[-1]}")
            self.assertCountEqual([v["size"] for v in members["volumes"]], [1, 2])
            for v in members["volumes"]:
                self.holds(v["id"], offset + v["size"], size=v["size"])
            cuts = {self.show(v["id"])["base"]["cut"] for v in members["volumes"]}
            self.assertEqual(len(cuts), 1)
        self.delete("group_snapshot", snapshot)
        for key in reversed(groups):
            body = {"delete": {"delete-volumes": True}}
            self.api("POST", f"/groups/{key}/action", body)
            self.settled("group", key, None)
        self.nothing_left()

    def test_thick(self):
        thick = self.volume_type({"provisioning:type": "thick"})
        volume = self.volume(volume_type=thick)
        clone = self.volume(source_volid=volume)
        self.assertTrue(self.show(volume)["reserved"])
        self.assertTrue(self.show(clone)["reserved"])
        self.action(volume, "os-retype", {"new_type": self.volume_type()})
        self.assertFalse(self.show(volume).get("reserved"))
        self.action(volume, "os-retype", {"new_type": thick})
        self.assertTrue(self.show(volume)["reserved"])
        self.delete("volume", clone, volume)
        self.nothing_left()

    def test_qos_and_retype(self):
        gold = self.volume_type(
            total_iops_sec="5000",
            total_bytes_sec=str(200 * MIB),
            burst_seconds="60",
            weight="200",
        )
        scaled = self.volume_type(
            consumer="both", total_iops_sec_per_gb="300", read_iops_sec="1"
        )
        volume = self.volume(volume_type=gold)
        clone = self.volume(source_volid=volume)
        want = {"iops": "5000", "bytesPerSecond": str(200 * MIB)}
        want.update(burstMs=60000, weight=200)
        self.assertEqual(self.show(volume)["limit"], want)
        self.assertEqual(self.show(clone)["limit"], want)
        self.action(volume, "os-retype", {"new_type": scaled})
        want = {"iops": "300", "burstMs": 1000, "weight": 100}
        self.assertEqual(self.show(volume)["limit"], want)
        self.action(volume, "os-extend", {"new_size": 3})
        self.assertEqual(self.show(volume)["limit"]["iops"], "900")
        front = self.volume_type(consumer="front-end", total_iops_sec="500")
        self.action(volume, "os-retype", {"new_type": front})
        self.assertNotIn("limit", self.show(volume))

        unknown = self.volume(volume_type=self.volume_type(maxIOPS="1"), status="error")
        self.assertIn("maxIOPS is not supported", self.reason("volume", unknown))
        low = self.volume_type(total_iops_sec="5")
        refused = self.volume(volume_type=low, status="error")
        self.assertIn("total_iops_sec must be from 100", self.reason("volume", refused))
        self.delete("volume", volume, clone, unknown, refused)
        self.nothing_left()

    def test_deletion(self):
        volume = self.volume()
        name = self.show(volume)["name"]
        self.write(volume, 1)
        # What an administrator has added keeps the volume.
        for do, undo in (
            (f"snapshot create {name} --name mine", f"snapshot delete {name}@mine"),
            (f"bind {name} --to iqn.2026-11.com.example:x", f"unbind {name}"),
        ):
            ashlar(f"volume {do}")
            self.api("DELETE", f"/volumes/{volume}")
            self.settled("volume", volume)
            self.assertIn("in use outside OpenStack", self.reason("volume", volume))
            ashlar(f"volume {undo}")

        # Scheduled snapshots do not, and neither does a rename hide the volume.
        ashlar(f"volume snapshot schedule {name} --every 1d --keep 2")
        rig.eventually("the snapshot", lambda: self.show(volume).get("snapshots"))
        ashlar(f"volume rename {name} cinder-renamed")
        self.delete("volume", volume)
        self.nothing_left()

        # The page's way back from the trash.
        ashlar("volume undelete cinder-renamed")
        refused = self.manage("cinder-renamed", "error")
        self.assertIn("already belongs to Cinder", self.reason("volume", refused))
        ashlar(f"volume label cinder-renamed --remove {OWNER}")
        volume = self.manage("cinder-renamed")
        self.holds(volume, 1)

        # What is gone already can be deleted.
        snapshots = [self.snapshot(volume) for _ in range(2)]
        name = self.show(volume)["name"]
        ashlar(f"volume snapshot delete {name}@snapshot-{snapshots[0]}")
        self.delete("snapshot", snapshots[0])
        ashlar(f"volume delete {name} --with-snapshots --now")
        self.delete("snapshot", snapshots[1])
        self.delete("volume", volume, refused)

        volume = self.volume()
        with mock.patch.object(self.cloud.driver._cluster, "_trash", False):
            self.delete("volume", volume)
        self.assertNotIn(volume, ashlar("volume list --deleted"))
        self.nothing_left()

    def manage(self, name, status="available", **fields):
        body = {"volume": {"host": HOST, "ref": {"source-name": name}, **fields}}
        key = self.api("POST", "/manageable_volumes", body)["volume"]["id"]
        rig.eventually("the end", lambda: not load(key).status.endswith("creating"))
        self.settled("volume", key, status)
        return key

    def manageable(self, kind):
        found = self.api("GET", f"/manageable_{kind}/detail?host=node@ashlar")
        return {e["reference"]["source-name"]: e for e in found[f"manageable-{kind}"]}

    def test_manage(self):
        ashlar("volume create cinder-old --size 1500M")
        ashlar("volume snapshot create cinder-old --name empty")
        self.assertNotIn("demo", self.manageable("volumes"))
        self.assertTrue(self.manageable("volumes")["cinder-old"]["safe_to_manage"])
        self.assertFalse(self.manageable("snapshots")["empty"]["safe_to_manage"])
        outside = self.manage("demo", "error")
        self.assertIn("does not start with cinder-", self.reason("volume", outside))
        ashlar("volume bind cinder-old --to iqn.2026-11.com.example:x")
        bound = self.manage("cinder-old", "error")
        self.assertIn("bound or mapped", self.reason("volume", bound))
        ashlar("volume unbind cinder-old --yes")

        limited = self.volume_type(total_iops_sec="700")
        volume = self.manage("cinder-old", volume_type=limited)
        name = self.show(volume)["name"]
        self.assertEqual(self.show(volume)["limit"]["iops"], "700")
        self.assertEqual(self.manageable("volumes")[name]["cinder_id"], volume)
        twice = self.manage(name, "error")
        self.delete("volume", outside, bound, twice)
        ashlar("volume create cinder-4k --size 1G --block-size 4096")
        large = self.manage("cinder-4k")
        info = self.attach(large)
        self.assertEqual(info["logical_block_size"], "4096")
        self.detach(info)
        self.delete("volume", large)
        self.write(volume, 1)

        def manage_snapshot(status):
            body = {"snapshot": {"volume_id": volume, "ref": {"source-name": "empty"}}}
            key = self.api("POST", "/manageable_snapshots", body)["snapshot"]["id"]
            self.settled("snapshot", key, status)
            return key

        snapshot = manage_snapshot("available")
        self.assertEqual(self.manageable("snapshots")["empty"]["cinder_id"], snapshot)
        self.delete("snapshot", manage_snapshot("error"))
        empty = self.volume(2, snapshot_id=snapshot)
        self.holds(empty, 0, size=2)
        self.api("POST", f"/snapshots/{snapshot}/action", {"os-unmanage": None})
        self.settled("snapshot", snapshot, None)

        self.action(volume, "os-unmanage", None, status=None)
        self.assertNotIn("labels", self.show(volume))
        naa = cluster.naa(self.show(volume))
        volume = self.manage("", ref={"source-id": naa})
        self.holds(volume, 1, size=2)
        self.delete("snapshot", manage_snapshot("available"))
        self.delete("volume", volume, empty)
        self.nothing_left()


class Attachments(rig.Case):
    def test_multiattach(self):
        volume = self.volume(volume_type=self.volume_type(MULTIATTACH))
        first, second = self.attach(volume, "A"), self.attach(volume, "A")
        other = self.attach(volume, "b")
        self.assertNotEqual(first["auth_password"], other["auth_password"])
        self.io("a", first, "write -P 1 0 64k")
        self.io("b", other, "read -P 1 0 64k")
        self.detach(first)
        self.io("a", second, "write -P 2 0 64k")
        self.detach(second)
        self.fenced("a", second)
        self.io("b", other, "read -P 2 0 64k")
        self.detach(other)
        self.delete("volume", volume)
        self.nothing_left()

    def test_detach_during_attach(self):
        """One attachment ends before Cinder has stored the connector of the next."""
        volume = self.volume(volume_type=self.volume_type(MULTIATTACH))
        first, manager = self.attach(volume), self.cloud.manager
        parse = manager._parse_connection_options

        def detach_first(*args):
            self.detach(first)
            return parse(*args)

        with mock.patch.object(manager, "_parse_connection_options", detach_first):
            second = self.attach(volume, device="vdc")
        self.io("a", second, "write 0 4k")
        self.detach(second)
        self.fenced("a", second)
        self.delete("volume", volume)

    def test_live_migration(self):
        volume, instance = self.volume(), str(uuid.uuid4())
        source = self.attach(volume, "a", instance=instance)

        def migrate(to):
            """For a migration, Nova creates the attachment with its connector."""
            fields = {"volume_uuid": volume, "instance_uuid": instance, "connector": to}
            return self.request("POST", "/attachments", {"attachment": fields})

        target = migrate(connector("b")).json["attachment"]["connection_info"]
        path = f"/attachments/{target['attachment_id']}/action"
        self.api("POST", path, {"os-complete": None})
        self.io("a", source, "write -P 1 0 64k")
        self.io("b", target, "read -P 1 0 64k")
        self.detach(source)
        self.fenced("a", source)
        self.io("b", target, "read -P 1 0 64k")

        # A host with the same initiator name would end the sessions of the first.
        twin = {**connector("b"), "host": "c"}
        self.assertIn("Another host has the same initiator name", migrate(twin).text)
        self.cloud.driver.terminate_connection(load(volume), twin)
        (failed,) = (a for a in load(volume).volume_attachment if not a.connector)
        self.api("DELETE", f"/attachments/{failed.id}")
        # Cinder's own connection on that host, as for an upload, has no attachment.
        # It may have another form of the host's name.
        for own in (connector("b"), {**connector("b"), "host": "b.example.com"}):
            self.cloud.driver.initialize_connection(load(volume), own)
            self.cloud.driver.terminate_connection(load(volume), own, force=True)
            self.io("b", target, "read -P 1 0 64k")
        self.detach(target)
        self.delete("volume", volume)
        self.nothing_left()

    def test_force_detach(self):
        volume = self.volume()
        for given in (None, {"initiator": connector("a")["initiator"]}):
            info = self.attach(volume)
            self.io("a", info, "write 0 4k")
            body = {"attachment_id": info["attachment_id"], "connector": given}
            self.action(volume, "os-force_detach", body)
            self.fenced("a", info)
        # A binding that Cinder has forgotten does not block the deletion.
        self.cloud.driver.initialize_connection(load(volume), connector("a"))
        self.delete("volume", volume)
        self.nothing_left()

    def test_gateways_down(self):
        def up():
            gateways = self.call("ListGateways")["gateways"]
            return sum(bool(g.get("up")) for g in gateways)

        volume = self.volume()
        with contextlib.ExitStack() as restart:
            rig.daemon("kill", "gateway-1")
            restart.callback(rig.daemon, "start", "gateway-1")
            rig.eventually("one gateway is down", lambda: up() == 1)
            info = self.attach(volume)
            self.assertEqual(info["target_portals"], rig.SETTINGS["portals"][1:])
            self.io("a", info, "write 0 4k")
            self.detach(info)
            rig.daemon("kill", "gateway-2")
            restart.callback(rig.daemon, "start", "gateway-2")
            rig.eventually("both gateways are down", lambda: up() == 0)
            path = f"/attachments/{self.reserve(volume)}"
            body = {"attachment": {"connector": connector("a")}}
            self.assertIn("No iSCSI gateway", self.request("PUT", path, body).text)
            self.assertNotIn("bindings", self.show(volume))
            self.api("DELETE", path)
        rig.eventually("the gateways are up", lambda: up() == 2)
        self.delete("volume", volume)


class FileConnector:
    """Replaces os-brick, which needs the kernel's initiator, with a file and QEMU."""

    def connect_volume(self, info):
        path = str(rig.DIR / uuid.uuid4().hex)
        secret, image = rig.qemu_options("controller", info)
        rig.run("qemu-img", "convert", secret, "--image-opts", image, path, check=True)
        return {"path": path}

    def check_valid_device(self, *args):
        return True

    def disconnect_volume(self, info, device, **options):
        secret, image = rig.qemu_options("controller", info)
        command = ["qemu-img", "convert", secret, "-n", "-f", "raw", device["path"]]
        rig.run(*command, "--target-image-opts", image, check=True)
        Path(device["path"]).unlink()


class Copies(rig.Case):
    def setUp(self):
        super().setUp()
        for name, result in (
            ("brick_get_connector", FileConnector()),
            ("brick_get_connector_properties", connector("controller")),
        ):
            name = f"cinder.volume.volume_utils.{name}"
            self.enterContext(mock.patch(name, return_value=result))

    def test_images(self):
        image, uploaded = bytes([7]) * MIB, []
        glance = mock.Mock(spec=["show", "download", "update"], temp_images=None)
        meta = {"id": "image", "disk_format": "raw", "container_format": "bare"}
        glance.show.return_value = {**meta, "size": len(image)}
        glance.download.side_effect = lambda _, __, file: file.write(image)
        glance.update.side_effect = lambda _, __, ___, file, **____: uploaded.append(
            file.read(2 * MIB)
        )
        volume, admin = self.volume(), context.get_admin_context()
        self.cloud.driver.copy_image_to_volume(admin, load(volume), glance, "image")
        self.use(volume, "read -P 7 0 1M", "write -P 8 1M 1M")
        self.cloud.driver.copy_volume_to_image(admin, load(volume), glance, meta)
        self.assertTrue(uploaded == [image + bytes([8]) * MIB])
        self.assertNotIn("bindings", self.show(volume))
        self.delete("volume", volume)
        self.nothing_left()

    def test_migration(self):
        """Cinder copies the volume, twice. The API would want another backend."""
        volume, admin = self.volume(), context.get_admin_context()
        self.write(volume, 1)
        for _ in range(2):
            old, found = self.show(volume), load(volume)
            found.previous_status = "available"
            found.save()
            self.cloud.manager.migrate_volume(admin, found, {"host": HOST}, True)
            rig.eventually(
                "the original is deleted",
                lambda: self.names() - self.before == {f"cinder-volume-{volume}"},
            )
            self.assertNotEqual(self.show(volume)["naa"], old["naa"])
            self.holds(volume, 1)
        self.delete("snapshot", self.snapshot(volume))
        self.delete("volume", volume)
        self.nothing_left()


class Killed(BaseException):
    """Ends an operation as the death of its process would."""


class Faults(rig.Case):
    def everything(self):
        volume = self.volume(volume_type=self.volume_type(total_iops_sec="9000"))
        self.write(volume, 1)
        snapshot = self.snapshot(volume)
        self.write(volume, 2)
        restored = self.volume(2, snapshot_id=snapshot)
        clone = self.volume(2, source_volid=volume)
        self.action(volume, "revert", {"snapshot_id": snapshot})
        self.action(volume, "os-extend", {"new_size": 2})
        for key, byte in ((volume, 1), (restored, 1), (clone, 2)):
            self.holds(key, byte, size=2)
        self.delete("snapshot", snapshot)
        self.delete("volume", volume, restored, clone)

    def after_each_attempt(self, hook):
        attempt = client.Client._attempt

        def wrapper(*args):
            reply = attempt(*args)
            hook(args[2].rpartition("/")[2], args[4]["Ashlar-Request"])
            return reply

        return mock.patch.object(client.Client, "_attempt", wrapper)

    def test_lost_responses(self):
        """Each call takes effect, and is then sent again through the other console."""
        seen = set()

        def lose(method, key):
            if key not in seen:
                seen.add(key)
                raise client.Error("unavailable", "the response was lost")

        with self.after_each_attempt(lose):
            self.everything()
        self.assertGreater(len(seen), 30)
        self.nothing_left()

    def test_metaserver_failover(self):
        """The active metaserver dies after each kind of change, before its response."""
        left = {"CreateVolume", "BindVolume", "UnbindVolume", "CreateSnapshot"}
        left |= {"CloneVolume", "RollbackVolume", "DeleteVolume"}

        def kill(method, key):
            if method in left:
                left.remove(method)
                status = rig.run(rig.SETTINGS["binary"], "cluster", "status", "-ojson")
                servers = json.loads(status.stdout)["metaservers"]
                (address,) = (m["address"] for m in servers if m.get("active"))
                role = f"metaserver-{rig.SETTINGS['metaservers'].index(address) + 1}"
                rig.daemon("kill", role)
                rig.daemon("start", role)
                raise client.Error("unavailable", "the response was lost")

        with self.after_each_attempt(kill):
            self.everything()
        self.assertFalse(left)
        self.nothing_left()

    def interrupt(self, operation, n):
        """Stop an operation after n requests and repeat it, if it makes more."""
        count, call = itertools.count(), self.cloud.driver._cluster.call

        def dying(*args, **options):
            if next(count) >= n:
                raise Killed
            return call(*args, **options)

        try:
            with mock.patch.object(self.cloud.driver._cluster, "call", dying):
                operation()
        except Killed:
            operation()
            return True
        return False

    def test_interrupted_operations(self):
        driver, admin = self.cloud.driver, context.get_admin_context()
        source = self.volume()
        self.write(source, 1)
        snapshot = self.snapshot(source)
        taken = objects.Snapshot.get_by_id(admin, snapshot)
        clone = self.volume(2, volume_type=self.volume_type(total_iops_sec="9000"))
        want = self.names()
        for n in range(1, 30):
            stopped = [
                self.interrupt(operation, n)
                for operation in (
                    lambda: driver.delete_volume(load(clone)),
                    lambda: driver.create_volume(load(clone)),
                    lambda: driver.delete_volume(load(clone)),
                    lambda: driver.create_cloned_volume(load(clone), load(source)),
                    lambda: driver.delete_snapshot(taken),
                    lambda: driver.create_snapshot(taken),
                )
            ]
            self.write(source, 2)
            stopped.append(
                self.interrupt(
                    lambda: driver.revert_to_snapshot(admin, load(source), taken), n
                )
            )
            self.holds(clone, 1, size=2)
            self.assertEqual(self.show(clone)["limit"]["iops"], "9000")
            self.assertEqual(self.names(), want)
            rig.eventually("the flatten ends", lambda: "work" not in self.show(source))
            if not any(stopped):
                break
        self.assertTrue(5 < n < 29, n)
        self.holds(source, 1)

        # Without a retry, the sweep deletes a temporary snapshot when it is old.
        name = cluster.TEMPORARY + "left"
        ashlar(f"volume snapshot create cinder-volume-{source} --name {name}")
        driver._cluster.sweep()
        self.assertEqual(self.names(), want | {name})
        with mock.patch.object(cluster, "TEMPORARY_AGE_MAX", 0):
            driver._next_sweep = time.monotonic()
            self.cloud.report()
        self.assertEqual(self.names(), want)
        self.delete("snapshot", snapshot)
        self.delete("volume", source, clone)
        self.nothing_left()

    def seen(self, kind, key):
        """Return the reason for a failure, and print what the user sees."""
        reason, messages = self.reason(kind, key), set(self.messages(key).splitlines())
        print(f"\n  property: {reason}\n  messages: {messages}", file=sys.stderr)
        return reason

    def test_unreachable(self):
        volume, driver = self.volume(), self.cloud.driver
        path = f"/attachments/{self.reserve(volume)}"
        other, doomed = self.volume(), self.volume()
        text = "The storage cluster is unreachable or unavailable."
        with contextlib.ExitStack() as restore:
            impatient = mock.patch.object(driver._cluster.call.__self__, "_timeout", 2)
            restore.enter_context(impatient)
            for role in ("metaserver-1", "metaserver-2"):
                rig.daemon("kill", role)
                restore.callback(rig.daemon, "start", role)
            failed = self.volume(status="error")
            self.assertIn(f"create the volume. {text}", self.seen("volume", failed))
            snapshot = self.snapshot(other, status="error")
            self.assertIn(text, self.seen("snapshot", snapshot))
            body = {"attachment": {"connector": connector("a")}}
            self.assertIn(text, self.request("PUT", path, body).text)
            self.assertIn(text, self.reason("volume", volume))
            self.api("DELETE", f"/volumes/{doomed}")
            self.settled("volume", doomed, "error_deleting")
            self.assertIn(f"delete the volume. {text}", self.reason("volume", doomed))

            driver.check_for_setup_error()  # the service can start now
            self.assertEqual(self.cloud.report()["backend_state"], "down")
            unscheduled = self.volume(status="error")
            self.assertIn("available weighted backend", self.messages(unscheduled))
        rig.eventually("free space", lambda: self.cloud.report()["free_capacity_gb"])
        self.api("DELETE", path)
        self.write(volume, 1)
        self.assertEqual(self.reason("volume", volume), "")
        self.action(doomed, "os-force_delete", None, status=None)
        self.delete("snapshot", snapshot)
        self.delete("volume", volume, other, failed, unscheduled)
        self.nothing_left()

    def test_cleanup_after_rescheduling(self):
        """Cinder deletes a failed attempt, without a host, after starting the next."""
        volume = self.volume()
        failed, current = load(volume), load(volume)
        failed.host = None
        self.cloud.driver.delete_volume(failed)
        self.assertIn(f"cinder-volume-{volume}", self.names())
        current.host = "node@other#pool"
        current.save()
        self.cloud.driver.delete_volume(failed)
        self.nothing_left()
        current.destroy()

    def test_name_taken(self):
        source, manager = self.volume(), self.cloud.manager
        for fields in ({}, {"source_volid": source}):
            create, taken = manager._set_resource_host, []

            def take_name(volume, create=create, taken=taken):
                if not taken:  # Cinder makes three attempts
                    taken.append(f"cinder-volume-{volume.id}")
                    ashlar(f"volume create {taken[0]} --size 1M")
                create(volume)

            with mock.patch.object(manager, "_set_resource_host", take_name):
                volume = self.volume(status="error", **fields)
            self.assertIn("The name is already taken", self.seen("volume", volume))
            self.delete("volume", volume)
            found = self.show(volume)
            self.assertEqual((found["size"], found.get("labels")), (str(MIB), None))
            ashlar(f"volume delete {taken[0]}")
        self.delete("volume", source)
        self.nothing_left()

    def test_quota(self):
        volume = self.volume()
        used = int(
            self.cloud.driver._cluster.call("ShowCaller", {}, service="Trust")[
                "provisioned"
            ]
        )
        ashlar(f"user quota cinder {used // MIB + 1024}M")
        self.addCleanup(ashlar, "user quota cinder 100T")
        # The clone fits, but not at its full size.
        clone = self.volume(2, source_volid=volume, status="error")
        self.assertIn("quota or limit", self.seen("volume", clone))
        self.assertEqual(self.names() - self.before, {f"cinder-volume-{volume}"})
        self.action(volume, "os-extend", {"new_size": 3}, "error_extending")
        self.assertIn("quota or limit", self.seen("volume", volume))
        self.delete("volume", volume, clone)
        self.nothing_left()

    def test_snapshot_limit(self):
        """Cinder's image cache needs this exception to replace its source."""
        source, clone = self.volume(), self.volume()
        for n in range(256):
            self.call(
                "CreateSnapshot", volumes=[f"cinder-volume-{source}"], name=f"s{n}"
            )
        self.cloud.driver.delete_volume(load(clone))
        with self.assertRaises(exception.SnapshotLimitReached):
            self.cloud.driver.create_cloned_volume(load(clone), load(source))
        ashlar(f"volume delete cinder-volume-{source} --with-snapshots --now")
        self.delete("volume", source, clone)

    def test_setup(self):
        driver, token = self.cloud.driver, rig.DIR / "token"
        old = token.read_text()
        rig.new_token("--replace")
        self.delete("volume", self.volume())
        self.addCleanup(token.write_text, token.read_text())
        with mock.patch.object(driver._cluster, "prefix", "other-"):
            self.assertRaisesRegex(
                exception.CinderException, "ashlar_prefix", driver.check_for_setup_error
            )
        viewer = ashlar("user create watcher --role viewer")
        for text, error in ((old, "token"), (viewer, "operator"), ("", "only a token")):
            token.write_text(text)
            self.assertRaisesRegex(
                exception.CinderException, error, driver.check_for_setup_error
            )
        token.write_text(old)
        for options in ({}, {"fingerprints": ["0" * 64]}):
            untrusting = client.Client(rig.SETTINGS["consoles"], token, **options)
            with self.assertRaisesRegex(client.Error, "ashlar_api_fingerprints"):
                untrusting.call("ListPools", {})
