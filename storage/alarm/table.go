package alarm

import "github.com/ashlar-storage/ashlar/internal/base/action"

// All lists every kind of alarm, in the order of docs/reference/alarms.md.
//
// Each remedy has to make sense next to the Title alone, because the manual and the Prometheus rules omit the Text. If
// the right remedy depends on the cause, the row has the general one, and the status replaces it (Alarm.WithRemedy).
//
// Incidents repeat the titles, texts and remedies, so these speak of machines, disks, volumes and hosts. Only a Detail may
// name internals.
//
// A row must not refer to another variable of this package, because that would change the order of initialization.
var All []*Kind

// row adds a kind to the table, with the steps of its remedy.
func row(k Kind, steps ...action.Text) *Kind {
	k.Remedy = steps
	All = append(All, &k)
	return &k
}

// Machines.
var (
	MachineDown = row(Kind{
		ID: "machine-down", Severity: Warning, Title: "Machine {machines} is down", Plural: "Machines {machines} are down",
		Text:   "Machine {machine} is down, {since}.",
		Detail: "Its daemons: {daemons}.{effect}",
	},
		action.Format("Start the machine and its service (%s), and check its network.", action.StartService),
		action.Format("If only its system disk is lost, reinstall it and join it again with its data disks (%s).",
			action.MachineToken.If(action.Otherwise)),
		action.Format("If it is permanently lost, remove it (%s) and set up another one (%s).",
			action.MachineRemove.If(action.Lost), action.MachineToken.If(action.Lost)),
	)
	Maintenance = row(Kind{
		ID: "maintenance", Severity: Warning, Title: "Machine {machines} is in maintenance", Plural: "Machines {machines} are in maintenance",
		Text:   "Machine {machine} is in maintenance, and its replicas are not rebuilt before {until}.",
		Detail: "{state}.",
	},
		action.Format("When the work is done, end it (%s).", action.MaintenanceOff.If(action.Checked)),
		action.Words("To extend it, turn it on again."),
	)
	ClusterShutdown = row(Kind{
		ID: "cluster-shutdown", Severity: Warning, Title: "The cluster is shutting down",
		Text:   "The cluster is shutting down, and stops its daemons in a safe order.",
		Detail: "It is stopping its {phase}.",
	}, action.Format("Follow the progress (%s), or cancel it (%s).", action.Shutdown, action.ShutdownCancel.If(action.Otherwise)))
	ClusterStarting = row(Kind{
		ID: "cluster-starting", Severity: Warning, Title: "Machines have not started since the shutdown",
		Text: "After its shutdown, the cluster is waiting for {missing}, and does not rebuild their replicas before {until}.",
	},
		action.Format("Start them (%s).", action.StartService),
		action.Format("If one is lost, stop waiting (%s), and replace it.", action.ShutdownCancel.If(action.Lost)),
	)
	UpgradeStopped = row(Kind{
		ID: "upgrade-stopped", Severity: Warning, Title: "A rolling upgrade has stopped",
		Text: "The upgrade to {version} cannot continue: {cause}.",
	},
		action.Format("Fix the problem that %s names, and continue (%s).", action.UpgradeStatus, action.UpgradeResume.If(action.Checked)),
		action.Format("To go back instead, install the previous package on all machines, and run %s.", action.UpgradeStart.If(action.Otherwise)),
	)
	DaemonFailing = row(Kind{
		ID: "daemon-failing", Severity: Warning, Title: "A daemon on {machines} keeps failing", Plural: "Daemons on {machines} keep failing",
		Text: "On machine {machine}, {service} keeps failing: {cause}.",
	}, action.Format("Fix the cause; the service keeps restarting the daemon. Its log is on {machine} (%s).", action.ServiceLog))
	MachineConfig = row(Kind{
		ID: "machine-config-invalid", Severity: Warning, Title: "The configuration file of {machines} is invalid",
		Text: "Machine {machine} runs with its previous configuration, and would not start with the current file: {cause}.",
	}, action.Format("Correct /etc/ashlar/machine.yaml on {machine} (%s tests it). The service applies it without a restart.",
		action.CheckConfig.On("{machine}")))
	SystemDiskFilling = row(Kind{
		ID: "system-disk-filling", Severity: Warning, Title: "A system disk is 85 % full",
		Text: "On machine {machine}, the file system of {dir} is {percent} % full ({free} free).",
	}, systemDiskRemedy())
	SystemDiskFull = row(Kind{
		ID: "system-disk-full", Severity: Critical, Title: "A system disk is 95 % full",
		Text: "On machine {machine}, the file system of {dir} is {percent} % full ({free} free). " +
			"Without free space, the machine cannot store the cluster's metadata or renew its certificate.",
	}, systemDiskRemedy())
)

func systemDiskRemedy() action.Text {
	return action.Words("On {machine}, delete other files from that file system, such as old logs (journalctl --vacuum-size=100M), or enlarge it. " +
		"Do not delete anything in {dir}.")
}

func replaceDisk() action.Text {
	return action.Format("replace the disk (%s) or, if its daemon was started by hand, start that with an empty directory.", action.DiskReplace)
}

// Chunkservers and their disks.
var (
	ChunkserverDown = row(Kind{
		ID: "chunkserver-down", Severity: Warning, Title: "Disk {disks} is offline", Plural: "Disks {disks} are offline",
		Text: "Disk {chunkserver} ({disk}) is down, {since}.",
	},
		action.Words("Restart the disk's daemon."),
		action.Format("If its disk is lost, %s", replaceDisk().If(action.Lost)),
	)
	ChunkserverReplaced = row(Kind{
		ID: "chunkserver-replaced", Severity: Warning, Title: "Disk {disks} has lost its data", Plural: "Disks {disks} have lost their data",
		Text: "Disk {successor} has taken the place of disk {chunkserver} ({disk}), without its data. Replicas to rebuild: {count}.",
	}, action.Format("Wait for the rebuild (%s). It needs a quorum, and a disk with enough space.", action.Tasks))
	NoChunkservers = row(Kind{
		ID: "no-chunkservers", Severity: Warning, Title: "The cluster has no disks",
		Text: "No disk has been added.",
	}, action.Format("Add disks (%s). Daemons that are started by hand need the setting \"metaservers\".",
		action.DiskAddAny))
	ChunkserverClock = row(Kind{
		ID: "chunkserver-clock", Severity: Warning, Title: "The clock of a disk's machine is off",
		Text: "The clock of disk {chunkserver} ({address}) differs from that of the active metadata service by {time}.",
	}, action.Words("Check time synchronization on the disk's machine. Data is not at risk."))
	DrainStuck = row(Kind{
		ID: "drain-stuck", Severity: Warning, Title: "The drain of disk {disks} is stuck", Plural: "The drains of disks {disks} are stuck",
		Text: "The drain of disk {chunkserver} ({disk}) is stuck: {cause}. Replicas left: {count}.",
	}, action.Format("Add a disk to the pool, or cancel the drain (%s).", action.DiskRemoveCancel.If(action.Otherwise)))
	Draining = row(Kind{
		ID: "drain-running", Severity: Warning, Title: "Disk {disks} is being drained", Plural: "Disks {disks} are being drained",
		Text: "Disk {chunkserver} ({disk}) is being drained. Replicas left: {count}.",
	}, action.Format("Wait for the drain before you take the disk out (%s).", action.Tasks))
	Strays = row(Kind{
		ID: "stray-replicas", Severity: Warning, Title: "A disk has replicas that are not in the metadata",
		Text: "Disk {chunkserver} ({disk}) keeps {count} replicas that are not in the metadata.",
	},
		action.Words("Bring all disks online, so that the metadata can be completed."),
		action.Words("If this is then the only alarm left, restart the disk's daemon with an empty directory, and keep the old one until you "+
			"have checked your volumes."),
	)
	DiskFailed = row(Kind{
		ID: "disk-failed", Severity: Warning, Title: "Disk {diskIDs} has failed", Plural: "Disks {diskIDs} have failed",
		Text:   "Disk {chunkserver} ({drive}) has failed: {cause}.",
		Detail: "It is at {disk}. {progress}.",
	},
		action.Words("Mount the disk again and restart its daemon, or reboot its machine."),
		action.Format("If it still does not work, or fails again, %s", replaceDisk().If(action.Otherwise)),
	)
	DiskMissing = row(Kind{
		ID: "disk-missing", Severity: Warning, Title: "Disk {diskIDs} is missing", Plural: "Disks {diskIDs} are missing",
		Text: "Disk {chunkserver} ({drive}) is unplugged, or does not respond at all.",
	},
		action.Words("Plug it in again."),
		action.Format("If it is lost, plug in a blank drive and replace the disk (%s).", action.DiskReplace.If(action.Lost)),
	)
	DiskUnused = row(Kind{
		ID: "disk-unused", Severity: Warning, Title: "Disk {diskIDs} is plugged in, but not in use",
		Plural: "Disks {diskIDs} are plugged in, but not in use",
		Text:   "Disk {chunkserver} (last used as {drive}) is now {device} on {other}, which has not taken it: {cause}.",
	}, action.Format("Make sure that no other machine uses the disk, and add it on {other} (%s).", action.DiskAddPath.If(action.Checked).On("{other}")))
	DriveFailing = row(Kind{
		ID: "drive-failing", Severity: Warning, Title: "Disk {diskIDs} is failing", Plural: "Disks {diskIDs} are failing",
		Text: "The drive of disk {chunkserver} ({drive}) {reason}.",
	}, action.Format("Plug a blank drive into its machine, and replace the disk (%s).", action.DiskReplace))
	DriveWorn = row(Kind{
		ID: "drive-worn", Severity: Warning, Title: "Disk {diskIDs} is worn", Plural: "Disks {diskIDs} are worn",
		Text: "The drive of disk {chunkserver} ({drive}) {reason}.",
	}, action.Format("Plug a blank drive into its machine, and replace the disk (%s).", action.DiskReplace))
	DiskSlow = row(Kind{
		ID: "disk-slow", Severity: Warning, Title: "Disk {disks} is slow", Plural: "Disks {disks} are slow",
		Text: "Disk {chunkserver} ({disk}) is slow: {cause}.",
	},
		action.Words("Check the disk, its controller and other processes that use it."),
		action.Format("If it stays slower than the others, add a disk to its zone and remove the slow one (%s).", action.DiskRemove.If(action.Checked)),
	)
	DiskFilling = row(Kind{
		ID: "disk-filling", Severity: Warning, Title: "A disk is 85 % full",
		Text: "Disk {chunkserver} ({disk}) is {percent} % full.",
	}, action.Format("Free space with the commands that %s lists, or add a disk to zone {zone}.", action.Space))
	DiskNearlyFull = row(Kind{
		ID: "disk-nearly-full", Severity: Critical, Title: "A disk is 95 % full",
		Text: "Disk {chunkserver} ({disk}) is {percent} % full, and will soon reject writes.",
	}, action.Format("Free space now with the commands that %s lists, or add a disk to zone {zone}.", action.Space))
	DiskFull = row(Kind{
		ID: "disk-full", Severity: Critical, Title: "A disk is full",
		Text: "Disk {chunkserver} ({disk}) is full, and rejects writes that need new space: {cause}.",
	}, action.Format("Free space with the commands that %s lists, which work on full disks, or add a disk to zone {zone}.", action.Space))
	PoolFilling = row(Kind{
		ID: "pool-filling", Severity: Warning, Title: "A pool will be full within a day",
		Text: "Pool {pool} has {free} of usable space left and grows by {growth} a day, so it will be full in {time}.",
	}, action.Format("Free space with the commands that %s lists, or add a disk to each zone.", action.Space))
	PoolTooFullToHeal = row(Kind{
		ID: "pool-too-full-to-heal", Severity: Warning, Title: "Pool {pools} is too full to heal", Plural: "Pools {pools} are too full to heal",
		Text:   "Pool {pool} has {used} in use, but after the loss of machine {server} it has space to rebuild only {limit}.",
		Impact: "None yet. After the loss of a machine, some data would lack a replica, and the rebuild would fill disks, so that writes fail.",
	}, action.Format("Free space with the commands that %s lists, at least {size}. Or add a disk to each machine of the pool, "+
		"or a machine in a new zone (%s).", action.Space, action.MachineToken.If(action.Otherwise)))
	BlocksDamaged = row(Kind{
		ID: "blocks-damaged", Severity: Critical, Title: "Disk {disks} has damaged blocks", Plural: "Disks {disks} have damaged blocks",
		Text:   "Disk {chunkserver} ({disk}) has damaged blocks that no replica could repair: {count}.",
		Impact: "Reads of the damaged blocks fail.",
	},
		action.Words("Bring back any disks that are offline: they may have good copies."),
		action.Words("Otherwise overwrite the damaged ranges from a host, for example with the data of a backup, and delete the damaged snapshots."),
		action.Format("List the damage with %s.", action.ChunkserverShow),
	)
	ReplicaKept = row(Kind{
		ID: "replica-kept", Severity: Warning, Title: "Disk {disks} keeps old replicas", Plural: "Disks {disks} keep old replicas",
		Text: "Disk {chunkserver} ({disk}) keeps {count} replicas, because they may have blocks that the others lack: {cause}.",
	},
		action.Words("If the disk's read errors pass, this ends by itself."),
		action.Words("Otherwise overwrite the damaged ranges from a host, and delete the damaged snapshots."),
	)
	IndexDamaged = row(Kind{
		ID: "index-damaged", Severity: Warning, Title: "The index of disk {disks} is damaged",
		Text: "The index of disk {chunkserver} ({disk}) is damaged: {count} chunks cannot be read.",
	}, action.Format("Add a disk to the same zone, and remove the damaged one (%s).", action.DiskRemove.If(action.Checked)))
)

// The network between daemons.
var (
	NetworkFault = row(Kind{
		ID: "network-fault", Severity: Warning, Title: "The network between machines is faulty",
		Text: "{fault}. {evidence}",
	}, action.Words("Check the MTU, the cables, the switch ports and the firewalls between {machine} and the other machines."))
	Unreached = row(Kind{
		ID: "chunkserver-unreached", Severity: Warning, Title: "A disk is unreachable",
		Text: "Disk {chunkserver} is up, but {senders} not reach it at {address}: {cause}.",
	}, action.Words("Open the port of {address}, or correct the setting \"advertise\" of the disk's daemon. All daemons connect to the advertised address."))
	Silent = row(Kind{
		ID: "chunkserver-silent", Severity: Warning, Title: "A disk's heartbeats do not arrive",
		Text: "{senders} but silent: no heartbeats arrive. That alone does not stop I/O, but the replicas will be rebuilt elsewhere.",
	}, action.Words("Allow connections from the machines of the silent disks to {address}."))
	ListLacksActive = row(Kind{
		ID: "list-lacks-active", Severity: Warning, Title: "Daemons are not configured with the active metadata service",
		Text: "{senders} the list of metadata services [{list}], which lacks the active one, {name}. " +
			"No heartbeat comes from there.{gateways} That alone does not stop I/O.",
	}, listRemedy()...)
	ListLacks = row(Kind{
		ID: "list-lacks-metaserver", Severity: Warning, Title: "Daemons are not configured with every metadata service",
		Text: "{senders} the list of metadata services [{list}], which lacks {name}. A daemon that restarts while {name} is active may not find it.",
	}, listRemedy()...)
	GatewayCutOff = row(Kind{
		ID: "gateway-cut-off", Severity: Critical, Title: "A gateway cannot reach some disks",
		Text:   "Gateway {gateway} cannot reach {disks}, so some commands cannot pass through it.",
		Detail: "{effect}.",
		Impact: "Hosts without a path through another gateway have to wait.",
	}, action.Words("Fix the network between gateway {gateway} and the machines with the disks."))
)

// Copysets.
var (
	NoCopysets = row(Kind{
		ID: "no-copysets", Severity: Warning, Title: "The cluster has too few disks to store volumes",
		Text: "No volume can be created until there are enough disks.",
	}, action.Format("Add disks until there is one zone with a disk for each replica (%s has the zones).", action.MachineList))
	NoQuorum = row(Kind{
		ID: "no-quorum", Severity: Critical, Title: "Too few replicas of some data are available",
		Text:   "Reads and writes wait for the replicas that are missing.",
		Detail: "This affects {copysets}, without quorum. For example {example}.",
	},
		action.Words("Bring back the disks that are offline, with their data. Mount failed ones again, and free space on full ones."),
		action.Format("If too many of the disks are permanently lost, run the salvage command that %s names (%s).",
			action.Status.If(action.Lost), action.Manual("docs/disaster-recovery.md")),
	)
	SalvageRunning = row(Kind{
		ID: "salvage-running", Severity: Critical, Title: "A salvage is running",
		Text: "A salvage is in progress, and hosts cannot use its volumes: {done} of {count} parts are done.",
	}, action.Format("Wait for the salvage to finish (%s).", action.Tasks))
	SalvageStuck = row(Kind{
		ID: "salvage-stuck", Severity: Critical, Title: "A salvage cannot proceed",
		Text: "A salvage cannot proceed, and hosts cannot use its volumes: {done} of {count} parts are done.",
	}, action.Format("Follow the advice that %s shows for the salvage.", action.Tasks))
	Degraded = row(Kind{
		ID: "copysets-degraded", Severity: Warning, Title: "Some data has too few replicas",
		Text:   "Replicas are missing: {risk}.",
		Detail: "This affects {copysets}. For example copyset {copyset}: {example}.",
	}, action.Words("Bring back the disks that are offline. Lost replicas are rebuilt automatically if a free zone has a disk with enough space."))
	ZoneShared = row(Kind{
		ID: "zone-shared", Severity: Warning, Title: "Some data has several replicas in one zone",
		Text:   "Some data has several replicas in one zone, for example {zone}, so the loss of that zone may stop I/O.",
		Detail: "This affects {copysets}.",
	},
		action.Words("The replicas move automatically if the pool has a disk in a free zone."),
		action.Words("Otherwise add one, or correct the zone setting."),
	)
	WrongPool = row(Kind{
		ID: "wrong-pool", Severity: Warning, Title: "Some data has replicas outside its pool",
		Text:   "Disk {chunkserver}, for example, is in pool \"{other}\", and has replicas of pool \"{pool}\".",
		Detail: "This affects {copysets}.",
	},
		action.Words("The replicas move automatically if their pool has a disk in a free zone."),
		action.Words("Otherwise add one, or correct the pool setting."),
	)
	Surplus = row(Kind{
		ID: "surplus-replicas", Severity: Warning, Title: "Some data has more replicas than its pool should have",
		Text:   "Some data has more replicas than the count of pool \"{pool}\", which is {count}.",
		Detail: "This affects {copysets}.",
	}, action.Format("Set the replica count with %s. Surplus replicas are deleted only after that.", action.PoolSetAny))
	CopysetsOversized = row(Kind{
		ID: "copysets-oversized", Severity: Warning, Title: "Some volumes of pool {pools} have outgrown their placement",
		Text:   "Parts of volumes in pool {pool} take up to {size}, which is {percent} % of a typical disk.",
		Detail: "This affects {copysets}.",
		Impact: "As the volumes grow, some disks fill before the others, and a rebuild may find no disk with enough space.",
	}, action.Format("Move the volumes that the status names, which spreads them evenly (%s).", action.VolumeMoveAny))
	NoRedundancy = row(Kind{
		ID: "no-redundancy", Severity: Warning, Title: "A pool has no redundancy",
		Text: "Pool {pool} has no redundancy: it keeps one replica, so a failed disk loses data.",
	},
		action.Words("Add machines until three zones have disks with enough space: the pool then goes to three replicas by itself."),
		action.Format("To stay at one replica, run %s.", action.PoolOneReplica.If(action.Otherwise)),
	)
	PoolGrowing = row(Kind{
		ID: "pool-growing", Severity: Warning, Title: "A pool is gaining its replicas",
		Text: "Pool {pool} is going to {count} replicas. Until it is done, a failed disk may stop I/O or lose data.",
	}, action.Format("Wait for the change of the replica count (%s).", action.Tasks))
	PoolBelowSetting = row(Kind{
		ID: "pool-below-setting", Severity: Warning, Title: "A pool has fewer replicas than the setting for new pools",
		Text: "Pool {pool} has a replica count of {count}. The setting replicas: {replicas} applies only to new pools.",
	}, action.Format("Choose the pool's replica count with %s.", action.PoolSetAny))
	PoolPartlyEncrypted = row(Kind{
		ID: "pool-partly-encrypted", Severity: Warning, Title: "Some disks of a pool are not encrypted",
		Text: "Pool {pool} has encrypted disks, but {disks} not encrypted.",
	}, action.Format("Convert one disk at a time: remove it (%s), wipe it, and add it again (%s). See %s.",
		action.DiskRemoveAny, action.DiskAddEncrypted, action.Manual("docs/encryption.md")))
	DiskKeyUnsaved = row(Kind{
		ID: "disk-key-unsaved", Severity: Warning, Title: "The key of the encrypted disks is not saved",
		Text: "No recovery key file is known to have the cluster's disk key.",
	}, action.Format("Unless you have a current recovery key file, write one (%s). Replace your copies outside the cluster, and check one of them (%s).",
		action.RecoveryKeyAny, action.RecoveryKeyVerify))
	DiskKeyMissing = row(Kind{
		ID: "disk-key-missing", Severity: Warning, Title: "The cluster has lost the key of its encrypted disks",
		Text: "The cluster has encrypted disks, but their key is not in the metadata, or the seal key does not decrypt it.",
	},
		action.Format("Restore the key from the recovery key file (%s).", action.RestoreDiskKey),
		action.Format("Without that file, see %s.", action.Manual("docs/encryption.md")),
	)
	Lagging = row(Kind{
		ID: "replicas-lagging", Severity: Warning, Title: "Replicas are lagging",
		Text:   "Some data has a replica that is behind: data is safe, but one more failure may stop I/O.",
		Detail: "This affects {copysets}. For example copyset {copyset}: {example}.",
	},
		action.Words("A disk that was offline catches up automatically."),
		action.Words("Otherwise, check that disk and its machine's network."),
	)
	MoveWaits = row(Kind{
		ID: "move-waits", Severity: Warning, Title: "A replica move is waiting for a disk that is offline",
		Text:   "Disk {chunkserver} ({disk}), which is down, is due to get replicas.",
		Detail: "This affects {copysets}.",
	}, action.Words("Bring disk {chunkserver} back. Otherwise the replica goes to another disk after a minute, if one can take it."))
	ReplicaOdd = row(Kind{
		ID: "replica-differs", Severity: Warning, Title: "A replica differs from the others",
		Text:   "A replica that differs from the majority stops serving, and is replaced if enough others remain.",
		Detail: "In copyset {copyset}, that is {peers}, at index {index}.",
	}, action.Format("Run %s, which lists the chunks that differ.", action.CopysetVerifyLast))
	ReplicasDiffer = row(Kind{
		ID: "replicas-differ", Severity: Critical, Title: "Replicas differ and there is no majority",
		Text:   "Replicas differ, and no majority shows which is correct. Nothing was changed.",
		Detail: "In copyset {copyset}, {peers} were compared at index {index}.",
	}, action.Format("Bring back any disks that are offline, and run %s, which also lists the chunks that differ.",
		action.CopysetVerify.If(action.Checked)))
	Diverged = row(Kind{
		ID: "copysets-diverged", Severity: Critical, Title: "Two replicas have each continued alone",
		Text:   "Some data has two histories, on {disks}. Each may have writes that the other lacks, so both are kept.",
		Detail: "This affects {copysets}.",
	},
		action.Words("Decide which disks have the writes that you need: usually those that served the hosts for longer."),
		action.Format("Stop the daemons of the other disks, and run the salvage command that %s then names.", action.Status.If(action.Checked)),
	)
	NoTakeover = row(Kind{
		ID: "pool-without-takeover", Severity: Warning, Title: "A pool with two replicas may not survive the loss of a machine",
		Text: "Pool {pool} has two replicas, and needs the metadata in three zones for one of them to continue alone. But {cause}.",
	}, action.Format("Add a machine for the metadata in another zone (%s). It needs no disks.", action.WitnessToken))
)

// Gateways and hosts.
var (
	GatewayDown = row(Kind{
		ID: "gateway-down", Severity: Warning, Title: "Gateway {gateways} is down", Plural: "Gateways {gateways} are down",
		Text: "Gateway {gateway} ({portals}) is down, {since}.{effect}",
	}, action.Format("Restart the gateway or, if it is permanently gone, remove it (%s).", action.GatewayRemove.If(action.Lost)))
	PortalDown = row(Kind{
		ID: "portal-down", Severity: Warning, Title: "Gateway {gateways} has lost a link to the hosts' network",
		Plural: "Gateways {gateways} have lost links to the hosts' network",
		Text:   "Hosts cannot reach gateway {gateway} at {portals}: {cause}. Its other portals are not affected.",
	}, action.Words("Check the cable, the switch port and the address of the portal's network interface (ip address)."))
	PathLost = row(Kind{
		ID: "path-lost", Severity: Warning, Title: "Host {hosts} has lost a path", Plural: "Hosts {hosts} have lost paths",
		Text: "{hosts} {event}. I/O to {volumes} continues on other paths.",
	},
		action.Format("Check the host's cable and the switches between the host and the gateway (%s has the lost paths).", action.SessionList),
		action.Words("If the path was removed on purpose, the alarm ends after a day."),
	)
	LoginRefused = row(Kind{
		ID: "login-refused", Severity: Warning, Title: "Host {hosts} cannot log in", Plural: "Hosts {hosts} cannot log in",
		Text: "{hosts} access to {targets}, but {cause}.",
	},
		action.Format("Correct the CHAP user and secret on the host (%s has the refused logins).", action.SessionList),
		action.Words("If the address is not the host's, another machine is using its name."),
	)
	HostWithoutPath = row(Kind{
		ID: "host-without-path", Severity: Critical, Title: "Host {hosts} has lost its last path", Plural: "Hosts {hosts} have lost their last paths",
		Text: "{hosts} last path to {volumes}: {cause}.",
	},
		action.Format("Bring the gateway back, or log the host in at another one (%s has the portals).", action.GatewayList.If(action.Otherwise)),
		action.Format("Use multipath to survive the loss of a gateway (%s).", action.Manual("docs/hosts.md")),
		action.Words("If the host no longer needs a volume, unbind it."),
	)
	NoGateway = row(Kind{
		ID: "no-gateway", Severity: Critical, Title: "No gateway is up",
		Text: "All gateways are down: no host can reach its volumes.",
	}, action.Words("Restart the gateways."))
	NoAnnouncedGateway = row(Kind{
		ID: "no-announced-gateway", Severity: Critical, Title: "No announced gateway is up",
		Text: "All announced gateways are down: only machines with a gateway of their own can reach their volumes.",
	}, action.Format("Restart the gateways that are down (%s).", action.GatewayList))
	GatewayClock = row(Kind{
		ID: "gateway-clock", Severity: Warning, Title: "A gateway's clock is off",
		Text: "The clock of gateway {gateway} differs from that of the active metadata service by {time}.",
	}, action.Words("Check time synchronization on the gateway's machine. Data is not at risk."))
	GatewayRefuses = row(Kind{
		ID: "gateway-refuses", Severity: Critical, Title: "A gateway is at a limit and refuses hosts",
		Text: "Gateway {gateway} refuses hosts because it has reached a limit: {limit}.",
	}, action.Format("Add a gateway, or log out hosts that do not need the affected one (%s).", action.Manual("docs/reference/limits.md")))
	NameConflict = row(Kind{
		ID: "initiator-name-conflict", Severity: Critical, Title: "Two hosts use the same initiator name",
		Text: "The hosts at {addresses} both log in as {initiator}. They keep replacing each other's session, and both can write to the same " +
			"volumes.",
	}, action.Format("Shut down the host that is a copy of the other, and give it its own initiator name (%s, Two hosts with one name).",
		action.Manual("docs/hosts.md")))
	PathMoves = row(Kind{
		ID: "path-moves", Severity: Warning, Title: "A host's path keeps moving between gateways",
		Text: "The path of initiator {initiator} to volume {volume} moved between gateways {count} times in ten minutes.",
	}, action.Words("Check whether two hosts use the same initiator name (a cloned host), a path keeps failing, or the host alternates between "+
		"gateways."))
)

// Volumes.
var (
	VolumeWaits = row(Kind{
		ID: "volume-waits", Severity: Critical, Title: "The data of some volumes is unavailable",
		Text:   "I/O to part of volume {volume} is stalled.",
		Detail: "{example}.",
	}, action.Words("I/O resumes when most replicas of the volume's data are available."))
	VolumesWait = row(Kind{
		ID: "volumes-wait", Severity: Critical, Title: "I/O to more volumes is stalled",
		Text: "I/O to parts of {count} more volumes is stalled.",
	}, action.Format("Find the stalled volumes with %s.", action.VolumeList))
	CommandsWait = row(Kind{
		ID: "commands-wait", Severity: Critical, Title: "Commands are not completing",
		Text:   "Commands for {volumes} make no progress: {wait}.",
		Detail: "It is for {example}.",
	},
		action.Words("Read the log of the gateway, and check its network to the other machines, also with large packets."),
		action.Format("If you find nothing, see %s, Commands are not completing.", action.Manual("docs/troubleshooting.md")),
	)
	VolumeDoubted = row(Kind{
		ID: "volume-doubted", Severity: Critical, Title: "A restored volume needs confirmation",
		Text: "Hosts cannot access volume {volume}: a host may have been fenced off or denied after the metadata backup, or the volume " +
			"unmapped or deleted, and the restore would have undone that.",
	}, action.Format("Check that the volume is still in use, and has the right LUNs and hosts. If a host cluster shares it, make sure "+
		"that one side has stopped. Then run: %s", action.VolumeAccept.If(action.Checked)))
	HostsSuspended = row(Kind{
		ID: "hosts-suspended", Severity: Critical, Title: "A restored access list needs confirmation",
		Text: "Target {target} does not admit {hosts}: a host may have been denied or have got a new secret after the metadata backup, " +
			"and no disk that responds has the current list.",
	}, action.Format("Start the machines that are down. Otherwise check each of these hosts, and deny it or allow it again, with the "+
		"secret that it has now (%s).", action.TargetAllowAny))
	DeletionUnknown = row(Kind{
		ID: "deletion-unknown", Severity: Warning, Title: "A volume in the trash may have been in use",
		Text: "After the metadata restore, the trash has {volumes}, which may have been undeleted since the backup. " +
			"Nothing purges such a volume automatically.",
	},
		action.Format("Undelete each volume that you need: %s", action.VolumeUndeleteAny),
		action.Format("Free the space of the others: %s", action.VolumePurgeAnyName.If(action.Otherwise)),
	)
	VolumeSalvaged = row(Kind{
		ID: "volume-salvaged", Severity: Critical, Title: "Salvaged volumes need to be accepted",
		Text: "Hosts cannot access {volumes} after a salvage: the last writes before the failure may be missing. " +
			"Scheduled snapshots and backups are paused, because the last backup or a standby may have newer data.",
	}, action.Format("Unmount the salvaged volumes on their hosts, release them (%s), and check their file systems before you use them.",
		action.VolumeAcceptAll.If(action.Checked)))
	VolumeGone = row(Kind{
		ID: "volume-gone", Severity: Warning, Title: "A restored volume has no data",
		Text: "Volume {volume} was deleted after the metadata backup, and its data is gone.",
	}, action.Format("Delete the volume again: %s", action.VolumeDelete))
	VolumeUnreconciled = row(Kind{
		ID: "volume-unreconciled", Severity: Critical, Title: "A restored volume cannot be compared with the disks",
		Text: "After the metadata restore, {volumes} cannot be compared with the disks: {cause}. Snapshots, clones and resizes are refused.",
	},
		action.Words("Fix the cause of the failed comparison."),
		action.Format("If that is impossible, use the volume as the backup describes it: %s", action.VolumeAccept.If(action.Otherwise)),
	)
	VolumeUnrecorded = row(Kind{
		ID: "volume-unrecorded", Severity: Warning, Title: "Disks have data of unknown volumes",
		Text: "Volumes that are not in the metadata hold {amount} per replica: {ids}. " +
			"They were created after the metadata backup, or are copies that a move has left behind.",
	},
		action.Words("Start all machines, and the volumes return by themselves."),
		action.Format("Those that do not return need a later metadata backup, "+
			"such as a copy in DIR/records of a disk: %s.",
			action.RestoreAny.If(action.Checked)),
		action.Format("To give a volume up and free its space: %s", action.VolumePurgeAnyID.If(action.Otherwise)),
	)
	VolumeTruncated = row(Kind{
		ID: "volume-truncated", Severity: Critical, Title: "A restored volume has data beyond its size",
		Text: "Volume {volume} was enlarged after the metadata backup, and hosts cannot reach its data beyond the old size.",
	}, action.Format("Resize the volume to its former size, which is at least the size in this command: %s", action.VolumeResize))
	VolumeLostBlocks = row(Kind{
		ID: "volume-lost-blocks", Severity: Critical, Title: "A salvage has lost blocks",
		Text: "{amount} of volume {volume} was lost in a salvage, and reads there fail.",
	},
		action.Format("List the lost ranges with %s.", action.VolumeShow),
		action.Format("Overwrite or discard them on a host, for example by restoring a backup, roll back to a snapshot without lost blocks, "+
			"or delete the volume (%s, Lost blocks).", action.Manual("docs/snapshots.md")),
	)
	VolumesLostBlocks = row(Kind{
		ID: "volumes-lost-blocks", Severity: Critical, Title: "More volumes have lost blocks",
		Text: "{count} more volumes have blocks that were lost in a salvage.",
	}, action.Format("Find them in the field lost of %s.", action.VolumeListJSON))
	ImportUnknown = row(Kind{
		ID: "import-unknown", Severity: Warning, Title: "A restored import may have finished",
		Text: "Volume {volume} was being imported at the time of the metadata backup.",
	},
		action.Words("Delete the volume if its import failed."),
		action.Format("If it succeeded: %s", action.VolumeAccept.If(action.Checked)),
	)
	VolumeCrowded = row(Kind{
		ID: "volume-crowded", Severity: Warning, Title: "A volume was used under too many initiator names",
		Text: "Volume {volume} is open to any initiator and was used under so many names that new ones are refused.",
	}, action.Format("Check whether a host keeps changing its initiator name (%s), and allow hosts by name (%s).",
		action.VolumeShow, action.TargetAllowAny))
	TargetUntold = row(Kind{
		ID: "target-untold", Severity: Warning, Title: "An access revocation has not reached all disks",
		Text: "Access to volumes of target {target} was revoked, but not all disks can be notified: {cause}.",
	}, action.Words("The cluster keeps retrying."))
	AccessLate = row(Kind{
		ID: "access-late", Severity: Warning, Title: "Some disks have not confirmed an access revocation",
		Text: "Access to volume {volume} was revoked, but not all disks have been notified: {cause}.",
	}, action.Words("The cluster keeps retrying."))
	AccessWaits = row(Kind{
		ID: "access-waits", Severity: Warning, Title: "An access revocation is waiting for disks",
		Text:   "Access to volume {volume} was revoked. Its disks are notified when they are back, and serve nothing until then.",
		Detail: "This affects {copysets}, without quorum.",
	}, action.Words("Bring back the disks that are offline."))
	DeletionWaits = row(Kind{
		ID: "deletion-waits", Severity: Warning, Title: "A volume deletion is waiting for disks",
		Text:   "Volume {volume} was deleted. Its space is freed when its disks are back.",
		Detail: "This affects {copysets}, without quorum.",
	}, action.Words("Bring back the disks that are offline."))
	ScheduleFails = row(Kind{
		ID: "schedule-fails", Severity: Warning, Title: "A snapshot schedule is failing",
		Text: "The snapshot schedule of {volumes} is failing: {cause}.",
	}, action.Words("The cluster keeps retrying."))
	SchedulesFail = row(Kind{
		ID: "schedules-fail", Severity: Warning, Title: "More snapshot schedules are failing",
		Text: "{count} more snapshot schedules are failing.",
	}, action.Format("Find the failing schedules with %s.", action.SnapshotSchedules))
	WorkStuck = row(Kind{
		ID: "work-stuck", Severity: Warning, Title: "A task on a volume is stuck",
		Text: "The {work} of volume {volume} is stuck: {cause}.",
	}, action.Words("The cluster keeps retrying."))
	FillStalled = row(Kind{
		ID: "fill-stalled", Severity: Critical, Title: "A volume cannot be filled from its source",
		Text: "Volume {volume} cannot be filled from {source}: {cause}.",
	}, action.Format("Bring the source or a worker back, and the fill continues. For a new address or new credentials, and for a source that is "+
		"gone for good, see %s.", action.Manual("docs/tasks/migrate-from-a-san.md")))
	FillStopped = row(Kind{
		ID: "fill-stopped", Severity: Critical, Title: "The source of a volume has changed",
		Text: "The fill of volume {volume} from {source} is stopped: {cause}.",
	},
		action.Words("Find the host that still uses the old LUN, and take its access away. The volume may be a mix of older and newer data, "+
			"so delete it and move the LUN in again if you can."),
		action.Format("To accept the LUN as it is now: %s", action.VolumeFillContinue.If(action.Checked)),
	)
	FillUnreadable = row(Kind{
		ID: "fill-unreadable", Severity: Critical, Title: "The source of a volume is damaged",
		Text: "{amount} of volume {volume} cannot be read from {source}, and reads there fail.",
	},
		action.Format("List the ranges with %s. Repair the source, or overwrite them on a host.", action.VolumeFill),
		action.Format("To end the fill with zeroes in their place: %s", action.VolumeFillZeroLost.If(action.Checked)),
	)
	MoreWorkStuck = row(Kind{
		ID: "more-work-stuck", Severity: Warning, Title: "Tasks on more volumes are stuck",
		Text: "Tasks on {count} more volumes are stuck.",
	}, action.Format("Find the stuck tasks with %s.", action.Tasks))
)

// Backups of volumes, and standbys.
var (
	NoWorker = row(Kind{
		ID: "no-worker", Severity: Warning, Title: "No worker is up",
		Text:   "No worker is up, so {work} are waiting.",
		Impact: "Backups, restores and standbys wait.",
	}, action.Format("Find the workers that are down (%s) and start them, or start a new one (%s).",
		action.WorkerList, action.Worker.If(action.Otherwise)))
	RepositoryUnreachable = row(Kind{
		ID: "repository-unreachable", Severity: Warning, Title: "Repository {repositories} cannot be accessed",
		Text:   "Workers cannot access repository {repository}: {cause}.",
		Impact: "Its backups, restores and standbys make no progress.",
	}, action.Format("Restore the workers' access to the bucket or directory, or correct its address or credentials (see %s). Scheduled backups "+
		"and standbys then resume by themselves.", action.RepositoryUpdateHelp.If(action.Otherwise)))
	RepositoryUnclaimed = row(Kind{
		ID: "repository-unclaimed", Severity: Warning, Title: "A repository may belong to a copy of the cluster",
		Text:   "This cluster does not write to repository {repository}, because {cause}.",
		Impact: "It gets no backups from this cluster.",
	},
		action.Format("If this is the real cluster, stop the other one, and claim the repository (%s).", action.RepositoryClaim.If(action.Checked)),
		action.Format("In a copy, make the repository read-only (%s).", action.RepositoryReadOnly.If(action.Otherwise)),
	)
	WorkerStalled = row(Kind{
		ID: "worker-stalled", Severity: Warning, Title: "A repository does not respond to some workers",
		Text: "The directory of repository {repository} hangs or is very slow on {machines}. Its jobs go to other workers, if it responds to any.",
	},
		action.Words("Check the mount on {machines}, the network and the file server. The workers resume by themselves when it responds."),
		action.Format("If you have mounted it again and the alarm stays, restart those workers (%s), one machine at a time.", action.RestartService),
	)
	BackupFailing = row(Kind{
		ID: "backup-failing", Severity: Warning, Title: "The backups of volume {volumes} are failing",
		Plural: "The backups of volumes {volumes} are failing",
		Text:   "Backups of {volumes} to repository {repository} are failing: {cause}. {last}.",
		Impact: "Changes since the last backup are not backed up.",
	},
		action.Words("Fix the cause."),
		action.Format("The schedule keeps retrying, or you can start a backup now (%s).", action.BackupCreate.If(action.Checked)),
	)
	BackupOverdue = row(Kind{
		ID: "backup-overdue", Severity: Warning, Title: "The backup of volume {volumes} is overdue", Plural: "The backup of volumes {volumes} is overdue",
		Text:   "The scheduled backup of {volumes} to repository {repository} is overdue. {last}. {cause}.",
		Impact: "Changes since the last backup are not backed up.",
	},
		action.Format("See whether its job is waiting or only slow (%s).", action.BackupJobs),
		action.Format("If there is no job, start a backup now (%s).", action.BackupCreate.If(action.Checked)),
	)
	BackupDamaged = row(Kind{
		ID: "backup-damaged", Severity: Warning, Title: "A backup is damaged",
		Text: "Repository {repository} has damaged backups ({backups}): {cause}.",
	},
		action.Words("The cluster uploads the data again if it still has the snapshot of the last backup."),
		action.Format("Otherwise make a new backup (%s).", action.BackupCreateAny),
		action.Format("Then delete the damaged backups (%s), or keep them and end this alarm (%s).",
			action.BackupDeleteAny.If(action.Checked), action.RepositoryAcceptDamage.If(action.Checked)),
	)
	StandbyFailing = row(Kind{
		ID: "standby-failing", Severity: Warning, Title: "Standby volumes cannot follow their backups",
		Text: "The standby of {volumes} cannot follow its backups: {cause}. {last}.",
	}, action.Format("Fix the cause that %s shows. The standby then resumes by itself.", action.StandbyList))
	StandbyBehind = row(Kind{
		ID: "standby-behind", Severity: Warning, Title: "Standby volumes are behind",
		Text: "The standby of {volumes} is behind: {cause}. {last}.",
	},
		action.Format("Follow its progress (%s).", action.StandbyList),
		action.Words("If the transfer is too slow, check the network to the repository, or add a worker."),
		action.Words("If there is no newer backup, check the schedule in the other cluster."),
	)
)

// listRemedy is the remedy for a daemon whose configuration lacks a metaserver.
func listRemedy() action.Remedy {
	return action.Remedy{
		action.Format("Give all machines a certificate (%s), and their daemons store the addresses by themselves.", action.MachineJoinAny),
		action.Words("Or add {address} to the setting \"metaservers\" of the daemons, and restart them one at a time."),
	}
}

// Metaservers, etcd and certificates.
var (
	Young = row(Kind{
		ID: "metaserver-young", Severity: Warning, Title: "The metadata service has just started or moved",
		Text: "The metadata service became active {age} ago, and cannot tell yet which machines are down.",
	}, action.Words("Check the status again in {time}."))
	MetaserverDown = row(Kind{
		ID: "metaserver-down", Severity: Warning, Title: "The metadata service on {machines} is down",
		Text: "The metadata service {name} ({address}) on {machine} is down or cannot reach the metadata store, so it cannot take over.",
	},
		action.Words("Restart the metadata service on {machine}, or check its log."),
		action.Format("If it is permanently gone, remove it (%s).", action.MetaserverRemove.If(action.Lost)),
	)
	Hindered = row(Kind{
		ID: "metaserver-hindered", Severity: Warning, Title: "A standby metadata service cannot take over",
		Text: "The metadata service {name} cannot take over: {cause}.",
	}, action.Words("Check the log of the metadata service {name}."))
	RecordsLost = row(Kind{
		ID: "records-lost", Severity: Critical, Title: "The cluster's metadata is lost",
		Text: "This cluster is new and empty, but disks of cluster {cluster} are connecting to it.",
	}, action.Format("Restore the metadata with %s. The disks have copies in DIR/records.", action.RestoreAny))
	EtcdRefuses = row(Kind{
		ID: "etcd-refuses", Severity: Critical, Title: "The metadata store is not accepting changes",
		Text: "Nothing can be changed or attached: {cause}.",
	}, action.Words("Check the log of the metadata store."))
	EtcdSilent = row(Kind{
		ID: "etcd-member-down", Severity: Warning, Title: "A copy of the cluster's metadata is not responding",
		Text: "The metadata store {member} is not responding.",
	},
		action.Words("Restart the metadata store {member}."),
		action.Words("If you run it yourself and it has moved, correct the setting \"etcd\". Administration continues "+
			"while more than half of the copies respond."),
	)
	EtcdSlow = row(Kind{
		ID: "etcd-slow", Severity: Warning, Title: "The disk with the cluster's metadata is slow",
		Text: "The metadata store {member} is slow: {measured}. Administration, reservations and the first I/O of a new host take longer.",
	},
		action.Words("Find out what keeps that disk busy (iostat -x 1), and stop or move it. The built-in metadata store uses the disk of "+
			"/var/lib/ashlar, which should be an SSD without guests or data."),
		action.Words("Meanwhile, give commands a longer --timeout."),
	)
	EtcdNotRedundant = row(Kind{
		ID: "etcd-not-redundant", Severity: Warning, Title: "The metadata has fewer than three copies",
		Text: "The metadata has fewer than three copies, so administration stops if {machines} fails.",
	}, action.Format("Add machines until three can keep the metadata (%s prints the command for one).", action.MachineToken))
	EtcdFilling = row(Kind{
		ID: "etcd-filling", Severity: Warning, Title: "The metadata store is nearly full",
		Text: "The metadata store at {address} takes {size} MiB, {used} MiB of them in use, of a quota of {quota} MiB.",
	}, action.Words("If the alarm persists, give the metadata store a larger --quota-backend-bytes."))
	EtcdDenied = row(Kind{
		ID: "etcd-not-compacted", Severity: Warning, Title: "The metadata store cannot be compacted",
		Text: "The cluster's user lacks the role root in the metadata store, which therefore grows until it refuses every change.",
	},
		action.Words("Run etcdctl user grant-role USER root for the user in the setting \"etcd-user\"."),
		action.Words("Unless the store is full already, you can instead start each member with --auto-compaction-retention=5m."),
	)
	EtcdFull = row(Kind{
		ID: "etcd-full", Severity: Critical, Title: "The metadata store is full",
		Text: "The metadata store is full: nothing can be created or changed, and a host that uses a gateway for the first time has to wait.",
	}, action.Words("If the alarm lasts for a minute, give the metadata store a larger quota."))
	AuditFilling = row(Kind{
		ID: "audit-log-filling", Severity: Warning, Title: "The audit log is filling up",
		Text: "The audit log is {percent} % full, and the entries of {caller} take {share} %. " +
			"A caller with more than the free space cannot make changes.",
	},
		action.Format("Check the calls with %s.", action.Audit),
		action.Words("If they are legitimate, raise audit-max-bytes of each metadata service, and restart them."),
	)
	ChannelFailing = row(Kind{
		ID: "channel-failing", Severity: Warning, Title: "Notifications cannot be delivered",
		Text: "Notifications to channel {channel} ({destination}) have been failing since {time}: {cause}.",
	},
		action.Format("Check the receiver, and that the machines can reach it (%s).", action.NotifyTest),
		action.Format("If the channel's settings are wrong, remove it (%s) and add it again.", action.NotifyRemove.If(action.Checked)),
	)
	MetaserverClock = row(Kind{
		ID: "metaserver-clock", Severity: Warning, Title: "The clock of the active metadata service is off",
		Text: "The clock of the active metadata service shows {time}, and most machines disagree. No certificates are renewed.",
	}, action.Words("Correct the clock of the machine whose metadata service is active."))
	MachineClock = row(Kind{
		ID: "machine-clock", Severity: Warning, Title: "A machine's clock is far off",
		Text: "The clock of machine {machine} is more than an hour off, so its certificate is not renewed.",
	}, action.Words("Correct the clock of {machine}."))
	CertificateEnds = row(Kind{
		ID: "certificate-ends", Severity: Warning, Title: "The certificate of {machines} expires soon",
		Text: "The certificate of machine {machine} expires on {time}.",
	}, action.Words("Start a daemon on {machine}, which renews the certificate."))
	CertificateEnded = row(Kind{
		ID: "certificate-ended", Severity: Warning, Title: "The certificate of {machines} is no longer valid",
		Text: "The certificate of machine {machine} is no longer valid.",
	}, action.Format("Join {machine} again (%s), or remove it (%s).", action.MachineToken, action.MachineRemove.If(action.Otherwise)))
	AuthorityExpires = row(Kind{
		ID: "authority-expires", Severity: Warning, Title: "The certificate authority expires soon",
		Text: "The certificate authority is valid only until {time}.",
	}, action.Format("Replace the certificate authority (%s).", action.RotateCA))
	TokenEnds = row(Kind{
		ID: "token-ends", Severity: Warning, Title: "A user's token expires soon",
		Text: "The token and the password of user {user} expire on {time}.",
	}, tokenRemedy()...)
	TokenEnded = row(Kind{
		ID: "token-ended", Severity: Warning, Title: "A user's token has expired",
		Text: "The token and the password of user {user} expired on {time}.",
	}, tokenRemedy()...)
	RecoveryKeyOutdated = row(Kind{
		ID: "recovery-key-outdated", Severity: Warning, Title: "The recovery key file must be saved again",
		Text: "The seal key was replaced, and no recovery key file has been verified since.",
	}, action.Format("Write the file (%s), replace your copies outside the cluster, and check one of them (%s).",
		action.RecoveryKeyAny, action.RecoveryKeyVerify))
	LostSecretsAccepted = row(Kind{
		ID: "lost-secrets-accepted", Severity: Warning, Title: "A metadata service accepts the loss of all secrets",
		Text: "The metadata service {name} has the setting accept-lost-secrets.",
	},
		action.Format("Set the lost secrets again (%s).", action.SealKeyStatus),
		action.Words("Then remove the setting, and restart the metadata service {name}."),
	)
	StandbyUncertified = row(Kind{
		ID: "standby-uncertified", Severity: Warning, Title: "A standby metadata service has no certificate",
		Text: "The metadata service {name} ({address}) has not presented a certificate for its role.",
	},
		action.Words("Check in the log of the metadata service {name} that it reaches the active one, and fix the network if not."),
		action.Format("Otherwise join its machine with the roles of all its daemons (%s).", action.MachineTokenAll.If(action.Checked)),
	)
)

// Alarms that no active metaserver raises.
var (
	NoMetaserver = row(Kind{
		ID: "no-metaserver", Severity: Critical, Title: "No metaserver is active",
		Text:   "No metaserver is active, or Prometheus cannot reach any. No other alarm is raised, and I/O may have stopped too.",
		Metric: "absent(ashlar_metaserver_active == 1)",
	}, action.Format("Run %s as root on a machine that is still running: it says what to start.", action.Status))
	ScrubOverdue = row(Kind{
		ID: "scrub-overdue", Severity: Warning, Title: "A scrub is overdue",
		Text:   "A chunkserver has not completed a scrub for two weeks.",
		Metric: "time() - (ashlar_chunkserver_scrub_last_pass_timestamp_seconds > 0) > 14 * 86400",
	}, action.Words("Raise scrub.rate-max-bytes, or check the log on the disk's machine."))
)

// tokenRemedy is the remedy for a token that expires.
func tokenRemedy() []action.Text {
	return []action.Text{
		action.Format("If the user still needs access, extend it (%s), or issue a new token (%s).",
			action.UserExtend.If(action.Checked), action.UserRotate.If(action.Otherwise)),
		action.Format("If not, remove the user (%s).", action.UserRemove.If(action.Otherwise)),
	}
}
