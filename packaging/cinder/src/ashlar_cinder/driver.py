# mypy: disable-error-code="import-not-found, import-untyped"
"""The methods that Cinder's volume manager calls.

The manager's generic code creates, changes and deletes groups, which exist only in
Cinder's database. The base class copies images and backups through os-brick.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator, Sequence
from typing import Any

from cinder import context as cinder_context
from cinder import coordination, exception, objects
from cinder.volume import configuration, driver, volume_types, volume_utils
from oslo_config import cfg
from oslo_log import log

from . import VERSION, attach, qos
from .client import Client, Error, Message
from .cluster import OWNER, Cluster, automatic, naa, optional, owner, ref

LOG = log.getLogger(__name__)

GIB = 1 << 30
# The most volumes in one snapshot.
GROUP_MAX = 64
# The time limit of a request for statistics, and the interval of sweeps, in seconds.
STATS_TIMEOUT = 10
SWEEP_EVERY = 3600

OPTIONS = [
    cfg.ListOpt("ashlar_api", default=[], help="URLs of the cluster's consoles."),
    cfg.ListOpt(
        "ashlar_api_fingerprints",
        default=[],
        help="SHA-256 fingerprints of the consoles' certificates, in any order.",
    ),
    cfg.StrOpt(
        "ashlar_api_ca_file",
        help="CA of the consoles' certificates, instead of the system's CAs.",
    ),
    cfg.IntOpt(
        "ashlar_api_timeout",
        default=45,
        min=1,
        help="Seconds for which a call is retried while the cluster does not respond.",
    ),
    cfg.StrOpt(
        "ashlar_token_file",
        default="/etc/cinder/ashlar.token",
        help="File with the token of an operator.",
    ),
    cfg.StrOpt(
        "ashlar_prefix",
        default="cinder-",
        help="Start of each volume's name. It must not change while volumes exist.",
    ),
    cfg.ListOpt("ashlar_pools", default=["default"], help="Pools that Cinder may use."),
    cfg.IntOpt(
        "ashlar_gateways",
        default=3,
        min=1,
        help="The most gateways that a host logs in to for one volume.",
    ),
    cfg.BoolOpt(
        "ashlar_trash", default=True, help="Move deleted volumes to the trash."
    ),
]
cfg.CONF.register_opts(OPTIONS, group=configuration.SHARED_CONF_GROUP)

# Cinder's user messages have fixed texts, so the reason for a failure goes into this
# property of the volume or snapshot. Any user can read it, so it has no addresses or
# names from the cluster. An error with the code "refused" is already written that way.
PROPERTY = "ashlar_error"
_SETUP = "Cinder's access to the storage cluster is not set up correctly."
_REASONS = {
    "unavailable": "The storage cluster is unreachable or unavailable.",
    "resource_exhausted": "The storage pool is full, or a storage quota or limit "
    "has been reached.",
    "already_exists": "The name is already taken in the storage cluster.",
    "not_found": "The volume, snapshot or pool does not exist in the storage cluster.",
    "in_use": "The volume or one of its snapshots is in use outside OpenStack.",
    "configuration": _SETUP,
    "unauthenticated": _SETUP,
    "permission_denied": _SETUP,
}

Updates = tuple[None, None]


class AshlarDriver(driver.ISCSIDriver):
    """Cinder volumes on an ashlar cluster, attached over iSCSI."""

    VERSION = VERSION

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.configuration.append_config_values(OPTIONS)
        self._stats: Message = {}
        self._next_sweep = 0.0

    @staticmethod
    def get_driver_options() -> list[cfg.Opt]:
        return OPTIONS

    def do_setup(self, context: cinder_context.RequestContext) -> None:
        conf = self.configuration
        with self._reporting("start the driver"):
            client = Client(
                conf.ashlar_api,
                conf.ashlar_token_file,
                fingerprints=conf.ashlar_api_fingerprints,
                ca_file=conf.ashlar_api_ca_file,
                timeout=conf.ashlar_api_timeout,
            )
        self._cluster = Cluster(client, conf.ashlar_prefix, conf.ashlar_trash)

    def check_for_setup_error(self) -> None:
        with self._reporting("start the driver"):
            try:
                user = self._cluster.call("ShowCaller", {}, service="Trust")
            except Error as e:
                if e.code != "unavailable":
                    raise
                # Cinder would not start the driver again when the cluster returns.
                LOG.warning("Starting without the ashlar cluster: %s", e)
                return
            if user.get("role") == "viewer":
                raise Error("configuration", "the token needs the role operator")
            if not self._cluster.prefix.startswith(user.get("prefix", "")):
                raise Error(
                    "configuration",
                    f"this token needs an ashlar_prefix such as {user['prefix']}",
                )

    @contextlib.contextmanager
    def _reporting(self, action: str, *subjects: Any) -> Iterator[None]:
        """Report an Error to Cinder, in the log and on the volumes or snapshots."""
        try:
            yield
        except Error as e:
            ids = ", ".join(subject.id for subject in subjects)
            LOG.error("Cannot %s: %s%s", action, e, ids and f" ({ids})")
            reason = _REASONS.get(e.code, "The storage cluster refused the operation.")
            text = f"Cannot {action}. {e if e.code == 'refused' else reason}"
            now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
            for subject in subjects:
                self._record_error(subject, f"{now} {text}"[:255])
            # With a subject, the exception's text can reach a user too.
            raise exception.VolumeDriverException(
                message=text if subjects else f"{text} {e}"
            ) from e
        for subject in subjects:
            self._record_error(subject, None)

    def _record_error(self, subject: Any, text: str | None) -> None:
        # Saving the object would overwrite the user's concurrent changes.
        if isinstance(subject, objects.Snapshot):
            put, drop = (
                self.db.snapshot_metadata_update,
                self.db.snapshot_metadata_delete,
            )
        else:
            put, drop = self.db.volume_metadata_update, self.db.volume_metadata_delete
        admin = cinder_context.get_admin_context()
        with contextlib.suppress(exception.NotFound):
            if text is None:
                drop(admin, subject.id, PROPERTY)
            else:
                put(admin, subject.id, {PROPERTY: text}, False)

    # Statistics

    def _update_volume_stats(self) -> None:
        conf, found = self.configuration, {}
        try:
            timeout = min(STATS_TIMEOUT, conf.ashlar_api_timeout)
            reply = self._cluster.call("ListPools", {}, timeout=timeout)
        except Error as e:
            LOG.error("Cannot read the statistics of the ashlar cluster: %s", e)
        else:
            found = {pool["name"]: pool for pool in reply.get("pools", [])}
            for name in set(conf.ashlar_pools) - set(found):
                LOG.error("The pool %s does not exist: see ashlar pool list", name)
        self._stats = {
            "volume_backend_name": conf.safe_get("volume_backend_name") or "ashlar",
            "vendor_name": "ashlar",
            "driver_version": VERSION,
            "storage_protocol": "iSCSI",
            "shared_targets": False,
            "sparse_copy_volume": True,
            "backend_state": "up" if found else "down",
            "pools": [self._pool(n, found.get(n, {})) for n in conf.ashlar_pools],
        }
        if found and time.monotonic() >= self._next_sweep:
            self._next_sweep = time.monotonic() + SWEEP_EVERY
            with optional("delete old temporary snapshots"):
                self._cluster.sweep()

    def _pool(self, name: str, pool: Message) -> Message:
        """Describe a pool. Without capacity, the scheduler avoids it."""
        conf = self.configuration
        return {
            "pool_name": name,
            "backend_state": "up" if pool else "down",
            "total_capacity_gb": round(int(pool.get("usableCapacity", 0)) / GIB, 2),
            "free_capacity_gb": round(int(pool.get("usableFree", 0)) / GIB, 2),
            "provisioned_capacity_gb": round(int(pool.get("provisioned", 0)) / GIB, 2),
            "total_volumes": pool.get("volumes", 0),
            "ashlar_replicas": pool.get("replicas", 0),
            "reserved_percentage": conf.reserved_percentage,
            "max_over_subscription_ratio": volume_utils.get_max_over_subscription_ratio(
                conf.max_over_subscription_ratio, supports_auto=True
            ),
            "thin_provisioning_support": True,
            "thick_provisioning_support": True,
            "multiattach": True,
            "online_extend_support": True,
            "QoS_support": True,
            "consistent_group_snapshot_enabled": True,
        }

    # Volumes

    def create_volume(self, volume: objects.Volume) -> None:
        with self._reporting("create the volume", volume), self._undoing(volume):
            limits = _limits(volume.volume_type_id, volume.size)
            created = self._cluster.create(
                volume.name_id,
                _name(volume),
                _pool(volume.host),
                volume.size * GIB,
                _reserve(volume.volume_type_id),
            )
            if any(limits.values()):
                self._cluster.limit(created, limits)

    def create_volume_from_snapshot(
        self, volume: objects.Volume, snapshot: objects.Snapshot
    ) -> None:
        with self._reporting("create the volume", volume):
            source = self._cluster.get(snapshot.volume.name_id)
            self._clone(volume, source, _snapshot_name(snapshot))

    def create_cloned_volume(
        self, volume: objects.Volume, src_vref: objects.Volume
    ) -> None:
        try:
            self._clone_together([volume], [src_vref])
        except exception.VolumeDriverException as e:
            cause = e.__cause__
            if isinstance(cause, Error) and cause.code == "resource_exhausted":
                # Each clone keeps one of its source's 256 snapshots. After this
                # exception, Cinder's image cache continues with a new source.
                raise exception.SnapshotLimitReached(message=e.msg) from e
            raise

    def _clone_together(
        self, volumes: Sequence[objects.Volume], sources: Sequence[objects.Volume]
    ) -> None:
        with self._reporting("clone the volume", *volumes):
            found = [self._cluster.get(source.name_id) for source in sources]
            with self._cluster.temporary(found, volumes[0].name_id) as snapshot:
                self._cluster.snapshot(found, snapshot)
                for volume, source in zip(volumes, found):
                    self._clone(volume, source, snapshot)

    def _clone(self, volume: objects.Volume, source: Message, snapshot: str) -> None:
        limits = _limits(volume.volume_type_id, volume.size)
        with self._undoing(volume):
            clone = self._cluster.clone(
                volume.name_id,
                _name(volume),
                source,
                snapshot,
                _reserve(volume.volume_type_id),
            )
            self._cluster.grow(clone, volume.size * GIB)
            if any(limits.values()):
                self._cluster.limit(clone, limits)

    @contextlib.contextmanager
    def _undoing(self, volume: objects.Volume) -> Iterator[None]:
        """Delete what a failed creation has left: Cinder may try another backend."""
        with _lock(volume):
            try:
                yield
            except Error as e:
                if e.code != "unavailable":
                    with optional(f"delete the unfinished volume {volume.id}"):
                        if found := self._cluster.find(volume.name_id):
                            self._cluster.delete(found)
                raise

    def _delete_rescheduled(self, volume: objects.Volume) -> None:
        """Clean up after a failed creation, while Cinder's next attempt may run."""
        with _lock(volume), optional(f"delete the unfinished volume {volume.id}"):
            admin = cinder_context.get_admin_context()
            host = objects.Volume.get_by_id(admin, volume.id).host
            if host and volume_utils.extract_host(host) == self.host:
                return  # that attempt is here too, and may have succeeded
            if found := self._cluster.find(volume.name_id):
                self._cluster.delete(found)

    def delete_volume(self, volume: objects.Volume) -> None:
        if not volume.host:
            self._delete_rescheduled(volume)
            return
        if volume.status == "error_managing_deleting":
            self.unmanage(volume)  # the user never got this volume's data
            return
        try:
            with self._reporting("delete the volume", volume):
                if found := self._cluster.find(volume.name_id):
                    attach.check_unshared(found)
                    self._unbind_leftovers(found)
                    self._cluster.delete(found)
        except exception.VolumeDriverException as e:
            if isinstance(e.__cause__, Error) and e.__cause__.code == "in_use":
                # The volume becomes available again, instead of error_deleting.
                raise exception.VolumeIsBusy(message=e.msg) from e
            raise

    def _unbind_leftovers(self, found: Message) -> None:
        """Remove the bindings of a volume that Cinder knows to be detached."""
        if bindings := attach.own_bindings(found):
            self._cluster.unbind(found, bindings)

    def extend_volume(self, volume: objects.Volume, new_size: int) -> None:
        with self._reporting("extend the volume", volume):
            limits = _limits(volume.volume_type_id, new_size)
            found = self._cluster.get(volume.name_id)
            self._cluster.grow(found, new_size * GIB)
            if limits != _limits(volume.volume_type_id, volume.size):
                self._cluster.limit(found, limits)

    def retype(
        self,
        context: cinder_context.RequestContext,
        volume: objects.Volume,
        new_type: objects.VolumeType,
        diff: Message,
        host: Message,
    ) -> bool:
        if _pool(host["host"]) != _pool(volume.host):
            return False  # Cinder copies the volume
        with self._reporting("change the volume's type", volume):
            limits = _limits(new_type["id"], volume.size)
            found = self._cluster.get(volume.name_id)
            reserve = _reserve(new_type["id"])
            if reserve is None and _reserve(volume.volume_type_id):
                reserve = False
            self._cluster.reserve(found, reserve)
            self._cluster.limit(found, limits)
        return True

    def update_migrated_volume(
        self,
        ctxt: cinder_context.RequestContext,
        volume: objects.Volume,
        new_volume: objects.Volume,
        original_volume_status: str,
    ) -> Message:
        """Give the copy the name of the original, which Cinder deletes next.

        The labels stay, and Cinder exchanges the name_ids. So the result of the
        migration does not depend on these renames.
        """
        with optional(f"rename the migrated volume {volume.id}"):
            if old := self._cluster.find(volume.name_id):
                self._cluster.rename(old, _name(new_volume) + ".migrated")
            self._cluster.rename(self._cluster.get(new_volume.name_id), _name(volume))
        return {
            "_name_id": new_volume.name_id,
            "provider_location": new_volume.provider_location,
        }

    # Snapshots and groups

    def create_snapshot(self, snapshot: objects.Snapshot) -> None:
        self._snapshot_together([snapshot])

    def _snapshot_together(self, snapshots: Sequence[objects.Snapshot]) -> None:
        with self._reporting("create the snapshot", *snapshots):
            found = [self._cluster.get(s.volume.name_id) for s in snapshots]
            self._cluster.snapshot(found, _snapshot_name(snapshots[0]))

    def delete_snapshot(self, snapshot: objects.Snapshot) -> None:
        with self._reporting("delete the snapshot", snapshot):
            if found := self._cluster.find(snapshot.volume.name_id):
                self._cluster.delete_snapshot(found, _snapshot_name(snapshot))

    def snapshot_revert_use_temp_snapshot(self) -> bool:
        return False  # a rollback is atomic

    def revert_to_snapshot(
        self,
        context: cinder_context.RequestContext,
        volume: objects.Volume,
        snapshot: objects.Snapshot,
    ) -> None:
        with self._reporting("revert the volume", volume):
            found = self._cluster.get(volume.name_id)
            attach.check_unshared(found)
            self._unbind_leftovers(found)
            self._cluster.rollback(found, _snapshot_name(snapshot), volume.size * GIB)

    def create_group_snapshot(
        self,
        context: cinder_context.RequestContext,
        group_snapshot: objects.GroupSnapshot,
        snapshots: Sequence[objects.Snapshot],
    ) -> Updates:
        _check_group_size(group_snapshot, len(snapshots))
        if snapshots:
            self._snapshot_together(snapshots)
        return None, None

    def create_group_from_src(
        self,
        context: cinder_context.RequestContext,
        group: objects.Group,
        volumes: Sequence[objects.Volume],
        group_snapshot: objects.GroupSnapshot | None = None,
        snapshots: Sequence[objects.Snapshot] | None = None,
        source_group: objects.Group | None = None,
        source_vols: Sequence[objects.Volume] | None = None,
    ) -> Updates:
        # The manager has sorted the sources like the volumes.
        if source_vols:
            _check_group_size(group, len(source_vols))
            self._clone_together(volumes, source_vols)
        for volume, snapshot in zip(volumes, snapshots or []):
            self.create_volume_from_snapshot(volume, snapshot)
        return None, None

    # Attachments

    def ensure_export(
        self, context: cinder_context.RequestContext, volume: objects.Volume
    ) -> None:
        """Do nothing: the cluster stores the bindings."""

    def create_export(
        self,
        context: cinder_context.RequestContext,
        volume: objects.Volume,
        connector: Message,
    ) -> None:
        """Do nothing: a volume's first binding creates its target."""

    def remove_export(
        self, context: cinder_context.RequestContext, volume: objects.Volume
    ) -> None:
        """Do nothing: a volume's target goes with its last binding."""

    def initialize_connection(
        self, volume: objects.Volume, connector: Message, **kwargs: Any
    ) -> Message:
        with _lock(volume), self._reporting("attach the volume", volume):
            data = attach.connect(
                self._cluster,
                self._cluster.get(volume.name_id),
                connector,
                _attachments(volume),
                self.configuration.ashlar_gateways,
            )
        return {"driver_volume_type": "iscsi", "data": {**data, "volume_id": volume.id}}

    def terminate_connection(
        self, volume: objects.Volume, connector: Message | None, **kwargs: Any
    ) -> bool:
        """Fence a host, or all without a connector. Return whether it stays bound."""
        with _lock(volume), self._reporting("detach the volume", volume):
            found = self._cluster.find(volume.name_id)
            if found is None:
                return False
            if not connector:
                self._cluster.unbind(found, attach.own_bindings(found))
                return False
            # Cinder sets force only for its own connections, as for an image upload.
            # They have no attachment, so every attachment of that host continues.
            ending = 0 if kwargs.get("force") else 1
            return attach.disconnect(
                self._cluster, found, connector, _attachments(volume), ending
            )

    @classmethod
    def clean_volume_file_locks(cls, volume_id: str) -> None:
        coordination.synchronized_remove(f"{volume_id}-ashlar")

    # Existing volumes and snapshots

    def _existing(self, volume: objects.Volume, existing_ref: Message) -> Message:
        for found in self._cluster.volumes():
            if found["name"] == existing_ref.get("source-name") or (
                naa(found) == existing_ref.get("source-id")
            ):
                break
        else:
            raise Error(
                "refused",
                "No volume with this source-name or source-id (NAA) exists, or its "
                f"name does not start with {self._cluster.prefix}.",
            )
        if owner(found) != volume.name_id and (reason := _unmanageable(found)):
            raise Error("refused", reason)
        if (pool := self._cluster.pool_of(found)) != _pool(volume.host):
            raise Error("refused", f"The volume is in the pool {pool}.")
        return found

    def manage_existing_get_size(
        self, volume: objects.Volume, existing_ref: Message
    ) -> int:
        with self._reporting("manage the volume", volume):
            return _gib(self._existing(volume, existing_ref))

    def manage_existing(self, volume: objects.Volume, existing_ref: Message) -> None:
        lock = coordination.COORDINATOR.get_lock("ashlar-manage")
        with lock, self._reporting("manage the volume", volume):
            found = self._existing(volume, existing_ref)
            limits = _limits(volume.volume_type_id, _gib(found))
            self._cluster.grow(found, _gib(found) * GIB)
            self._cluster.reserve(found, _reserve(volume.volume_type_id))
            self._cluster.limit(found, limits)
            request = {"name": ref(found), "set": {OWNER: volume.name_id}}
            self._cluster.call("LabelVolume", request)
            self._cluster.rename(found, _name(volume))

    def unmanage(self, volume: objects.Volume) -> None:
        with self._reporting("unmanage the volume", volume):
            if found := self._cluster.find(volume.name_id):
                self._unbind_leftovers(found)
                request = {"name": ref(found), "remove": [OWNER]}
                self._cluster.call("LabelVolume", request)

    def get_manageable_volumes(
        self, cinder_volumes: Sequence[objects.Volume], *paging: Any
    ) -> Any:
        ids = {volume.name_id: volume.id for volume in cinder_volumes}
        with self._reporting("list the volumes"):
            entries = [
                _entry(found, _unmanageable(found), ids.get(owner(found)))
                for found in self._cluster.volumes()
            ]
        return volume_utils.paginate_entries_list(entries, *paging)

    def _existing_snapshot(
        self, snapshot: objects.Snapshot, existing_ref: Message
    ) -> Message:
        name = existing_ref.get("source-name")
        others = objects.SnapshotList.get_all_for_volume(
            cinder_context.get_admin_context(), snapshot.volume_id
        )
        if any(s.id != snapshot.id and _snapshot_name(s) == name for s in others):
            raise Error("refused", "Cinder already manages the snapshot.")
        for found in self._cluster.snapshots(
            self._cluster.get(snapshot.volume.name_id)
        ):
            if found["name"] == name:
                if reason := _unmanageable_snapshot(found):
                    raise Error("refused", reason)
                return found
        raise Error("refused", "The volume has no snapshot with this source-name.")

    def manage_existing_snapshot_get_size(
        self, snapshot: objects.Snapshot, existing_ref: Message
    ) -> int:
        with self._reporting("manage the snapshot", snapshot):
            return _gib(self._existing_snapshot(snapshot, existing_ref))

    def manage_existing_snapshot(
        self, snapshot: objects.Snapshot, existing_ref: Message
    ) -> Message:
        with self._reporting("manage the snapshot", snapshot):
            found = self._existing_snapshot(snapshot, existing_ref)
        return {"provider_id": found["name"]}  # a snapshot cannot be renamed

    def unmanage_snapshot(self, snapshot: objects.Snapshot) -> None:
        """Do nothing: only Cinder's database says which snapshots it manages."""

    def get_manageable_snapshots(
        self, cinder_snapshots: Sequence[objects.Snapshot], *paging: Any
    ) -> Any:
        ids = {(s.volume.name_id, _snapshot_name(s)): s.id for s in cinder_snapshots}
        with self._reporting("list the snapshots"):
            owners = {v["id"]: owner(v) for v in self._cluster.volumes()}
            snapshots = self._cluster.snapshots()
        entries = []
        for found in snapshots:
            name_id = owners.get(found["volumeId"])
            cinder_id = ids.get((name_id, found["name"]))
            reason = _unmanageable_snapshot(found)
            if cinder_id:
                reason = "Cinder already manages the snapshot."
            elif not name_id:
                reason = "Cinder does not manage its volume."
            source = {"source_reference": {"source-name": found["volume"]}}
            entries.append({**_entry(found, reason, cinder_id), **source})
        return volume_utils.paginate_entries_list(entries, *paging)


def _name(volume: objects.Volume) -> str:
    return f"volume-{volume.id}"


def _snapshot_name(snapshot: objects.Snapshot) -> str:
    if snapshot.group_snapshot_id:
        return f"group-snapshot-{snapshot.group_snapshot_id}"
    return str(snapshot.provider_id or f"snapshot-{snapshot.id}")


def _pool(host: str) -> str:
    return str(volume_utils.extract_host(host, "pool"))


def _gib(found: Message) -> int:
    return -(-int(found["size"]) // GIB)


def _limits(type_id: str | None, size_gib: int) -> dict[str, int]:
    found = type_id and volume_types.get_volume_type_qos_specs(type_id)["qos_specs"]
    if not found:
        return qos.limits("back-end", {}, size_gib)
    return qos.limits(found["consumer"], found["specs"], size_gib)


def _reserve(type_id: str | None) -> bool | None:
    """Say whether a type's volumes are thick. With None, the pool decides."""
    specs = volume_types.get_volume_type_extra_specs(type_id) if type_id else {}
    return {"thick": True, "thin": False}.get(specs.get("provisioning:type", ""))


def _lock(volume: objects.Volume) -> Any:
    return coordination.COORDINATOR.get_lock(f"{volume.id}-ashlar")


def _attachments(volume: objects.Volume) -> attach.Attachments:
    """Read the attachments again: those in the request can be out of date."""
    admin = cinder_context.get_admin_context()
    found = objects.VolumeAttachmentList.get_all_by_volume_id(admin, volume.id)
    return {a.id: a.connector for a in found}


def _check_group_size(group: Any, count: int) -> None:
    if count > GROUP_MAX and not volume_utils.is_group_a_cg_snapshot_type(group):
        raise NotImplementedError  # the manager then takes the volumes one by one


def _unmanageable(found: Message) -> str | None:
    if owner(found):
        return f"The volume already belongs to Cinder: it has the label {OWNER}."
    if found.get("mappedTo"):
        return "The volume is bound or mapped to a host."
    if found["state"] != "VOLUME_STATE_ACTIVE" or (
        found.get("work", {}).get("kind", "flatten") != "flatten"
    ):
        return "The volume is not ready."
    return None


def _unmanageable_snapshot(found: Message) -> str | None:
    if automatic(found):
        return "The snapshot is temporary, or belongs to a schedule or a backup."
    if found["state"] != "SNAPSHOT_STATE_READY":
        return "The snapshot is not ready."
    return None


def _entry(found: Message, reason: str | None, cinder_id: str | None) -> Message:
    return {
        "reference": {"source-name": found["name"]},
        "size": _gib(found),
        "safe_to_manage": reason is None,
        "reason_not_safe": reason,
        "cinder_id": cinder_id,
        "extra_info": None,
    }
