"""The driver's operations on a cluster, in ashlar's terms. It does not import Cinder.

Invariants:

1. A volume belongs to the Cinder volume whose name_id is in its label OWNER. No other
   volume is changed, whatever its name. A new volume gets the label atomically.
2. Changes name a volume by its NAA, so they cannot reach a successor with its name.
3. There is no local state. Retrying an interrupted operation completes it.
4. Deleting a volume deletes only its temporary, scheduled and backup snapshots.
5. An unbind succeeds only when the host is fenced.
"""

from __future__ import annotations

import base64
import contextlib
import logging
import time
from collections.abc import Callable, Iterator, Sequence

from .client import Client, Error, Message

LOG = logging.getLogger(__name__)

OWNER = "cinder.ashlar.dev/id"
# The start of the names of snapshots that exist only during an operation.
TEMPORARY = "cinder-temporary."
# The age in seconds at which no operation can still need such a snapshot.
TEMPORARY_AGE_MAX = 3600
# For how many seconds a change is retried while another operation blocks it.
BUSY_MAX = 10
# For how many seconds a clone or rollback may still run after its call has returned.
WORK_MAX = 120
POLL = 0.5


def naa(volume: Message) -> str:
    """Return the NAA designator in hexadecimal digits."""
    return base64.b64decode(volume["naa"]).hex()


def ref(volume: Message) -> str:
    """Return the name for the volume in requests."""
    return f"naa:{naa(volume)}"


def owner(volume: Message) -> str | None:
    """Return the name_id of the Cinder volume, if the volume has one."""
    labels: dict[str, str] = volume.get("labels", {})
    return labels.get(OWNER)


def flatten_advised(volume: Message) -> bool:
    """Report whether the chain of bases is so long that it should be flattened."""
    advice = volume.get("base", {}).get("flatten")
    return advice in ("FLATTEN_ADVICE_ADVISED", "FLATTEN_ADVICE_REQUIRED")


def automatic(snapshot: Message) -> bool:
    """Report whether the cluster or the driver deletes the snapshot by itself."""
    return bool(
        snapshot.get("scheduled")
        or snapshot.get("forBackup")
        or snapshot["name"].startswith(TEMPORARY)
    )


@contextlib.contextmanager
def ignoring(code: str) -> Iterator[None]:
    """Suppress the errors with one code."""
    try:
        yield
    except Error as e:
        if e.code != code:
            raise


@contextlib.contextmanager
def optional(step: str) -> Iterator[None]:
    """Log the failure of a step that the operation can do without."""
    try:
        yield
    except Error as e:
        LOG.warning("Could not %s: %s", step, e)


def confirmed(
    call: Callable[[str, Message], Message], method: str, request: Message
) -> Message:
    """Make a call that the cluster refuses without a confirmation."""
    try:
        return call(method, {**request, "confirmed": True})
    except Error as e:
        # Consoles up to release 0.6.0 reject the field. It is needed only after all
        # of them have been upgraded.
        if e.code != "invalid_argument" or 'unknown field "confirmed"' not in str(e):
            raise
    return call(method, request)


class Cluster:
    """The volumes whose names start with a prefix."""

    def __init__(self, client: Client, prefix: str, trash: bool) -> None:
        self.call = client.call
        self.prefix = prefix
        self._trash = trash

    def change(self, method: str, request: Message) -> Message:
        """Make a call that a snapshot, clone or election can block for a moment."""
        deadline = time.monotonic() + BUSY_MAX
        while time.monotonic() < deadline:
            with ignoring("failed_precondition"):
                return self.call(method, request)
            time.sleep(POLL)
        return self.call(method, request)

    def volumes(self, selector: str = "") -> list[Message]:
        reply = self.call("ListVolumes", {"selector": selector})
        return [
            v
            for v in reply.get("volumes", [])
            if v["name"].startswith(self.prefix)
            and v["state"] != "VOLUME_STATE_DELETING"
        ]

    def find(self, name_id: str) -> Message | None:
        """Return the volume of a Cinder volume, if it exists."""
        found = self.volumes(f"{OWNER}={name_id}")
        if len(found) > 1:
            names = " and ".join(v["name"] for v in found)
            raise Error(
                "failed_precondition",
                f"{names} have the same label {OWNER}: remove it from the copy",
            )
        return found[0] if found else None

    def get(self, name_id: str) -> Message:
        volume = self.find(name_id)
        if volume is None:
            raise Error(
                "not_found",
                f"no volume with the prefix {self.prefix} has the label "
                f"{OWNER}={name_id}: see ashlar volume list --deleted",
            )
        return volume

    def pool_of(self, volume: Message) -> str:
        first = volume["ranges"][0]["copysets"][0]
        copysets = self.call("ListCopysets", {}).get("copysets", [])
        return next((c["pool"] for c in copysets if c["id"] == first), "")

    def create(
        self, name_id: str, name: str, pool: str, size: int, reserve: bool | None = None
    ) -> Message:
        volume = self.find(name_id)
        if volume is None:
            return self._add(
                "CreateVolume", name_id, name, pool=pool, size=size, reserve=reserve
            )
        if (found := self.pool_of(volume)) != pool:
            raise Error(
                "already_exists",
                f"an earlier attempt has created {volume['name']} in the pool {found}",
            )
        return volume

    def clone(
        self,
        name_id: str,
        name: str,
        source: Message,
        snapshot: str,
        reserve: bool | None = None,
    ) -> Message:
        volume = self.find(name_id) or self._add(
            "CloneVolume",
            name_id,
            name,
            volume=ref(source),
            snapshot=snapshot,
            reserve=reserve,
        )
        return self._finish(volume)

    def reserve(self, volume: Message, reserve: bool | None) -> None:
        """Reserve a volume's space, or make it thin. None changes nothing."""
        if reserve is not None and reserve != volume.get("reserved", False):
            self.change("ReserveVolume", {"name": ref(volume), "reserve": reserve})

    def _add(self, method: str, name_id: str, name: str, **fields: object) -> Message:
        given = {key: value for key, value in fields.items() if value is not None}
        request = {"name": self.prefix + name, "labels": {OWNER: name_id}, **given}
        try:
            return self.change(method, request)
        except Error as e:
            # The request of an earlier attempt may have arrived late.
            if e.code == "already_exists" and (volume := self.find(name_id)):
                return volume
            raise

    def _finish(self, volume: Message) -> Message:
        """Wait for a clone or rollback, and keep the chain of bases short."""
        deadline = time.monotonic() + WORK_MAX
        while volume.get("work", {}).get("kind") in ("clone", "rollback"):
            if time.monotonic() > deadline:
                raise Error(
                    "unavailable",
                    f"the {volume['work']['kind']} has not finished: "
                    f"see ashlar volume show {volume['name']}",
                )
            time.sleep(POLL)
            volume = self.call("ShowVolume", {"name": ref(volume)})
        if flatten_advised(volume):
            with optional(f"flatten {volume['name']}"):
                self.change("FlattenVolume", {"name": ref(volume)})
        return volume

    def grow(self, volume: Message, size: int) -> None:
        if int(volume["size"]) < size:
            confirmed(self.change, "ResizeVolume", {"name": ref(volume), "size": size})

    def limit(self, volume: Message, limits: dict[str, int]) -> None:
        self.call("LimitVolume", {"name": ref(volume), **limits})

    def rename(self, volume: Message, name: str) -> None:
        """Rename a volume if possible. The driver does not depend on names."""
        if volume["name"] != (name := self.prefix + name):
            with optional(f"rename {volume['name']} to {name}"):
                self.change("RenameVolume", {"name": ref(volume), "newName": name})

    def delete(self, volume: Message) -> None:
        """Delete a volume. Its clones keep their data."""
        has_snapshots = bool(volume.get("snapshots"))
        for s in self.snapshots(volume) if has_snapshots else []:
            if not automatic(s):
                raise Error(
                    "in_use",
                    f"it has a snapshot that Cinder does not manage: "
                    f"ashlar volume snapshot delete {volume['name']}@{s['name']}",
                )
        request = {"now": not self._trash, "withSnapshots": has_snapshots}
        with ignoring("not_found"):
            self.change("DeleteVolume", {"name": ref(volume), **request})

    def snapshots(self, volume: Message | None = None) -> list[Message]:
        # With a volume in the request, the cluster would count space for seconds.
        return [
            s
            for s in self.call("ListSnapshots", {}).get("snapshots", [])
            if s.get("name")
            and s["state"] != "SNAPSHOT_STATE_DELETING"
            and s["volume"].startswith(self.prefix)
            and (volume is None or s["volumeId"] == volume["id"])
        ]

    def snapshot(self, volumes: Sequence[Message], name: str) -> None:
        """Take a snapshot of all volumes at one instant, unless they have it."""
        refs = [ref(v) for v in volumes]
        with ignoring("already_exists"):
            self.change("CreateSnapshot", {"volumes": refs, "name": name})
            return
        found = [
            self.change("ShowSnapshot", {"volume": r, "name": name, "noSpace": True})
            for r in refs
        ]
        if len({s["cut"] for s in found}) > 1:
            raise Error("already_exists", f"the snapshots {name} are not of one group")

    def delete_snapshot(self, volume: Message, name: str) -> None:
        with ignoring("not_found"):
            self.change("DeleteSnapshot", {"volumes": [ref(volume)], "name": name})

    @contextlib.contextmanager
    def temporary(self, volumes: Sequence[Message], key: str) -> Iterator[str]:
        """Yield a free name for a snapshot of the volumes, and delete it afterwards."""
        name = TEMPORARY + key
        for volume in volumes:
            self.delete_snapshot(volume, name)
        try:
            yield name
        finally:
            with optional(f"delete the snapshot {name}"):
                for volume in volumes:
                    self.delete_snapshot(volume, name)

    def sweep(self) -> None:
        """Delete the temporary snapshots that interrupted operations have left."""
        before_ms = (time.time() - TEMPORARY_AGE_MAX) * 1000
        old = [
            s
            for s in self.snapshots()
            if s["name"].startswith(TEMPORARY) and int(s["createdUnixMs"]) < before_ms
        ]
        own = {v["id"]: v for v in self.volumes(OWNER)} if old else {}
        for s in old:
            if s["volumeId"] in own:
                self.delete_snapshot(own[s["volumeId"]], s["name"])

    def rollback(self, volume: Message, snapshot: str, size: int) -> None:
        """Revert a volume, which then has at least size bytes. Later snapshots stay."""
        with self.temporary([volume], "revert") as before:
            request = {"name": ref(volume), "snapshot": snapshot, "keepAs": before}
            self.grow(self._finish(self.change("RollbackVolume", request)), size)

    def unbind(self, volume: Message, bindings: Sequence[Message]) -> None:
        # With the number, a request that arrives late cannot remove a newer binding.
        hosts = [{"host": b["host"], "number": b["number"]} for b in bindings]
        # An earlier attempt may have removed a binding without completing the fence.
        # Unbinding a host that does not exist waits for it.
        for host in hosts or [{"host": "cinder.ashlar.dev/none"}]:
            # A host that has failed cannot log out.
            confirmed(self.call, "UnbindVolume", {"volume": ref(volume), **host})
