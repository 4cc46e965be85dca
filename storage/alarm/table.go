package alarm

// All are the rows of the table, in the order of the manual.
var All []*Kind

func row(k Kind) *Kind {
	All = append(All, &k)
	return &k
}

// Chunkservers and their disks.
var (
	ChunkserverDown = row(Kind{
		ID: "chunkserver-down", Severity: Warning, Title: "A chunkserver is down",
		Text:   "Chunkserver {chunkserver} ({address}) is down, {since}:",
		Remedy: "start it again, or, if its disk is lost, drain it (ashlar chunkserver drain {chunkserver}).",
	})
	ChunkserverReplaced = row(Kind{
		ID: "chunkserver-replaced", Severity: Warning, Title: "A chunkserver has lost its directory",
		Text: "Chunkserver {chunkserver} ({address}) has lost its directory: chunkserver {successor} runs in its place with another one. {count} " +
			"copysets still have to get a new replica.",
		Remedy: "The cluster makes them by itself: see ashlar cluster tasks.",
	})
	NoChunkservers = row(Kind{
		ID: "no-chunkservers", Severity: Warning, Title: "There is no chunkserver",
		Text:   "No chunkserver has registered:",
		Remedy: "start chunkservers in at least three zones with this metaserver's address.",
	})
	ChunkserverClock = row(Kind{
		ID: "chunkserver-clock", Severity: Warning, Title: "The clock of a chunkserver is off",
		Text:   "The clock of chunkserver {chunkserver} ({address}) differs from this metaserver's by {time}:",
		Remedy: "check its time synchronisation. Data is not at risk.",
	})
	DrainStuck = row(Kind{
		ID: "drain-stuck", Severity: Warning, Title: "A drain does not go on",
		Text: "Chunkserver {chunkserver} is being drained and nothing moves: {count} copysets remain. No other chunkserver in a free zone of pool" +
			" \"{pool}\" can take them;",
		Remedy: "add one, or end the drain (ashlar chunkserver drain {chunkserver} --cancel).",
	})
	Strays = row(Kind{
		ID: "stray-replicas", Severity: Warning, Title: "Replicas are not on record",
		Text: "Chunkserver {chunkserver} ({address}) holds {count} replicas that the cluster's records do not know; they are kept. This happens " +
			"when etcd was restored from an older backup:",
		Remedy: "compare ashlar copyset list with the chunkserver's disk before you delete anything.",
	})
	DiskFailed = row(Kind{
		ID: "disk-failed", Severity: Warning, Title: "A disk has failed",
		Text:   "The disk of chunkserver {chunkserver} ({address}) has failed: {cause}. {progress}.",
		Remedy: "Replace the disk and start the chunkserver with an empty directory.",
	})
	DiskSlow = row(Kind{
		ID: "disk-slow", Severity: Warning, Title: "A disk is slow",
		Text: "The disk of chunkserver {chunkserver} ({address}) is slow: {cause}. Others lead in its place.",
		Remedy: "Look at the disk, its controller and its other users; if it stays slow, move everything off it (ashlar chunkserver drain " +
			"{chunkserver}).",
	})
	DiskFilling = row(Kind{
		ID: "disk-filling", Severity: Warning, Title: "A disk is 85 % full",
		Text:   "The disk of chunkserver {chunkserver} ({address}) is {percent} % full and takes no new copysets:",
		Remedy: "add chunkservers or delete data.",
	})
	DiskNearlyFull = row(Kind{
		ID: "disk-nearly-full", Severity: Critical, Title: "A disk is 95 % full",
		Text:   "The disk of chunkserver {chunkserver} ({address}) is {percent} % full and will soon refuse writes:",
		Remedy: "add chunkservers or delete data now.",
	})
	DiskFull = row(Kind{
		ID: "disk-full", Severity: Critical, Title: "A disk is full",
		Text:   "The disk of chunkserver {chunkserver} ({address}) is full: writes to the copysets on it are refused (07/27/07).",
		Remedy: "Delete snapshots or data there, unmap data, or add chunkservers so that copysets move.",
	})
	BlocksDamaged = row(Kind{
		ID: "blocks-damaged", Severity: Critical, Title: "Blocks can not be repaired",
		Text:   "Chunkserver {chunkserver} has damaged blocks that no replica could repair: {count}.",
		Remedy: "See ashlar chunkserver show {chunkserver}.",
	})
	IndexDamaged = row(Kind{
		ID: "index-damaged", Severity: Warning, Title: "The index of a disk is damaged",
		Text:   "The index of chunkserver {chunkserver} is damaged: {count} chunks can not be read.",
		Remedy: "Replace it with ashlar chunkserver drain {chunkserver}.",
	})
)

// The network between daemons.
var (
	Unreached = row(Kind{
		ID: "chunkserver-unreached", Severity: Warning, Title: "A chunkserver is not reached",
		Text:   "Chunkserver {chunkserver} is up, but {daemons} not reach it at {address}: {cause}.",
		Remedy: "All daemons use this address: correct its advertise setting, or open the port.",
	})
	Silent = row(Kind{
		ID: "chunkserver-silent", Severity: Warning, Title: "A chunkserver is silent to the metaservers",
		Text:   "{chunkservers} but silent to the metaservers. I/O goes on. After recover-after the replicas there are replaced.",
		Remedy: "Open the way from there to this metaserver at {address}.",
	})
	ListLacksActive = row(Kind{
		ID: "list-lacks-active", Severity: Warning, Title: "Daemons do not know the active metaserver",
		Text: "{daemons} the list of metaservers [{list}], which lacks the active one, {name}. I/O goes on, but no heartbeat comes from " +
			"there.{gateways}",
		Remedy: "Add {address} to metaservers in the configuration, and restart the daemons one at a time.",
	})
	ListLacks = row(Kind{
		ID: "list-lacks-metaserver", Severity: Warning, Title: "Daemons do not know a metaserver",
		Text:   "{daemons} the list of metaservers [{list}], which lacks {name}. When the others are away, no heartbeat will come from there.",
		Remedy: "Add {address} to metaservers in the configuration, and restart the daemons one at a time.",
	})
	GatewayCutOff = row(Kind{
		ID: "gateway-cut-off", Severity: Critical, Title: "A gateway does not reach its data",
		Text:   "Gateway {gateway} does not reach {chunkservers}, and leaders can not move to suit it. {effect}.",
		Remedy: "Mend the network between them.",
	})
)

// Copysets.
var (
	NoCopysets = row(Kind{
		ID: "no-copysets", Severity: Warning, Title: "There are no copysets",
		Text:   "There are no copysets, so no volume can be created:",
		Remedy: "they are made when chunkservers of at least three zones are up (see ashlar chunkserver list).",
	})
	NoQuorum = row(Kind{
		ID: "no-quorum", Severity: Critical, Title: "Copysets have no quorum",
		Text:   "{copysets} without quorum: reads and writes there wait. For example {example}.",
		Remedy: "Start those chunkservers again.",
	})
	Degraded = row(Kind{
		ID: "copysets-degraded", Severity: Warning, Title: "Copysets lack a replica",
		Text: "{copysets} fewer replicas than they should have: data is safe, but one more failure may stop I/O. For example copyset " +
			"{copyset}: {example}.",
		Remedy: "Bring those chunkservers back, or drain them.",
	})
	Lagging = row(Kind{
		ID: "replicas-lagging", Severity: Warning, Title: "Replicas are behind",
		Text: "{copysets} a replica that is behind: data is safe, but one more failure may stop I/O. For example copyset {copyset}: " +
			"{example}.",
		Remedy: "A chunkserver that was away catches up by itself. Else look at the network and the disk of {chunkservers}.",
	})
	MoveWaits = row(Kind{
		ID: "move-waits", Severity: Warning, Title: "A move waits for a chunkserver",
		Text: "{copysets} to get a replica on chunkserver {chunkserver}, which is down.",
		Remedy: "Another chunkserver takes it, if one can, after a minute, or at once when you drain that one (ashlar chunkserver drain " +
			"{chunkserver}).",
	})
	ReplicaOdd = row(Kind{
		ID: "replica-differs", Severity: Warning, Title: "A replica differs from the others",
		Text: "The replicas of copyset {copyset} differed at index {index}: {peers} against a majority of the others. An odd replica serves no " +
			"more and is replaced where the others are enough.",
		Remedy: "Run ashlar copyset verify {copyset} --last, which names the chunks.",
	})
	ReplicasDiffer = row(Kind{
		ID: "replicas-differ", Severity: Critical, Title: "Replicas differ without a majority",
		Text: "The replicas of copyset {copyset} differed at index {index} and no majority tells which is right ({peers} were compared): nothing " +
			"was changed.",
		Remedy: "Start chunkservers that are down and run ashlar copyset verify {copyset}, which names the chunks too.",
	})
)

// Gateways and hosts.
var (
	GatewayDown = row(Kind{
		ID: "gateway-down", Severity: Warning, Title: "A gateway is down",
		Text:   "Gateway {gateway} ({portals}) is down, {since}: its initiators use their other paths;",
		Remedy: "start it again, or, if it is gone for good, remove it (ashlar gateway remove {gateway}).",
	})
	NoGateway = row(Kind{
		ID: "no-gateway", Severity: Critical, Title: "No gateway is up",
		Text:   "All gateways are down: no host reaches its volumes.",
		Remedy: "Start the gateways again.",
	})
	GatewayClock = row(Kind{
		ID: "gateway-clock", Severity: Warning, Title: "The clock of a gateway is off",
		Text:   "The clock of gateway {gateway} differs from this metaserver's by {time}:",
		Remedy: "check its time synchronisation. Data is not at risk.",
	})
	GatewayRefuses = row(Kind{
		ID: "gateway-refuses", Severity: Critical, Title: "A gateway refuses hosts",
		Text:   "Gateway {gateway} refuses hosts, for it has reached a limit: {limit}.",
		Remedy: "Add a gateway, or log out hosts that do not need it (docs/limits.md).",
	})
	NameConflict = row(Kind{
		ID: "initiator-name-conflict", Severity: Critical, Title: "Two hosts use the same initiator name",
		Text: "The hosts at {addresses} both log in as {initiator}. They keep ending each other's session, and both can write to the same volumes.",
		Remedy: "Shut down the host that is a copy of the other, and give it an initiator name of its own " +
			"(docs/hosts.md, Two hosts with one name).",
	})
	PathMoves = row(Kind{
		ID: "path-moves", Severity: Warning, Title: "The path of a host moves often",
		Text: "The path of initiator {initiator} to volume {volume} moved between gateways {count} times in ten minutes:",
		Remedy: "see whether two hosts use the same initiator name (a cloned host), whether a path keeps failing, or whether the host uses several " +
			"gateways by turns.",
	})
)

// Volumes.
var (
	VolumeWaits = row(Kind{
		ID: "volume-waits", Severity: Critical, Title: "I/O of a volume waits",
		Text:   "I/O of a part of volume {volume} waits: {cause}.",
		Remedy: "It goes on when the copysets have a quorum.",
	})
	VolumesWait = row(Kind{
		ID: "volumes-wait", Severity: Critical, Title: "I/O of more volumes waits",
		Text:   "I/O of a part of {count} more volumes waits:",
		Remedy: "see ashlar volume list.",
	})
	VolumeDoubted = row(Kind{
		ID: "volume-doubted", Severity: Critical, Title: "A volume has to be accepted",
		Text: "No host gets volume {volume}: after the records were saved from which they were restored, a host may have been fenced off that is " +
			"not any more.",
		Remedy: "See that one side of its cluster has stopped, then: ashlar volume accept {volume}",
	})
	VolumeGone = row(Kind{
		ID: "volume-gone", Severity: Warning, Title: "A restored volume has no data",
		Text:   "Volume {volume} was deleted after the records were saved from which they were restored, and its data are gone.",
		Remedy: "Delete it again: ashlar volume delete {volume}",
	})
	VolumeUnreconciled = row(Kind{
		ID: "volume-unreconciled", Severity: Critical, Title: "A restored volume cannot be compared with its copysets",
		Text: "After the metadata restore, {volumes} cannot be compared with the copysets: {cause}. Snapshots, clones and resizes are refused, " +
			"and hosts may wait.",
		Remedy: "Fix the cause. If that is impossible, use the volume as the backup describes it: ashlar volume accept {volume}",
	})
	VolumeTruncated = row(Kind{
		ID: "volume-truncated", Severity: Critical, Title: "A restored volume has data beyond its size",
		Text:   "Volume {volume} was enlarged after the metadata backup, and hosts cannot reach its data beyond the old size.",
		Remedy: "Resize it to its former size, which was at least this: ashlar volume resize {volume} --size {size}",
	})
	ImportUnknown = row(Kind{
		ID: "import-unknown", Severity: Warning, Title: "A restored import may have finished",
		Text:   "Volume {volume} was being imported at the time of the metadata backup.",
		Remedy: "Delete it if that import failed. If it succeeded: ashlar volume accept {volume}",
	})
	VolumeCrowded = row(Kind{
		ID: "volume-crowded", Severity: Warning, Title: "A volume has too many initiator names",
		Text:   "Volume {volume} is open to any initiator and was used under so many names that further ones are refused:",
		Remedy: "see whether a host keeps changing its name (ashlar volume show {volume}), and allow hosts by name (ashlar target allow).",
	})
	TargetUntold = row(Kind{
		ID: "target-untold", Severity: Warning, Title: "Copysets can not be told of a denial",
		Text:   "Access to volumes of target {target} was taken away, but not all copysets can be told: {cause}.",
		Remedy: "It is tried again.",
	})
	AccessLate = row(Kind{
		ID: "access-late", Severity: Warning, Title: "Copysets do not confirm a denial",
		Text:   "Access to volume {volume} was taken away, but {copysets} not been told: {cause}.",
		Remedy: "It is tried again.",
	})
	AccessWaits = row(Kind{
		ID: "access-waits", Severity: Warning, Title: "A denial waits for a quorum",
		Text: "Access to volume {volume} was taken away, but {copysets} without quorum and will be told when they serve again; until then nothing" +
			" is read or written there.",
		Remedy: "Start the chunkservers that are down.",
	})
	DeletionWaits = row(Kind{
		ID: "deletion-waits", Severity: Warning, Title: "A deletion waits for a quorum",
		Text:   "Volume {volume} was deleted, but {copysets} without quorum and will give its space back when they serve again.",
		Remedy: "Start the chunkservers that are down.",
	})
	ScheduleFails = row(Kind{
		ID: "schedule-fails", Severity: Warning, Title: "A schedule takes no snapshots",
		Text:   "The schedule of {volumes} takes no snapshots: {cause}.",
		Remedy: "It tries again by itself.",
	})
	SchedulesFail = row(Kind{
		ID: "schedules-fail", Severity: Warning, Title: "More schedules take no snapshots",
		Text:   "{count} more schedules take no snapshots:",
		Remedy: "see ashlar volume snapshot schedule.",
	})
	WorkStuck = row(Kind{
		ID: "work-stuck", Severity: Warning, Title: "Work on a volume does not go on",
		Text:   "The {work} of volume {volume} does not go on: {cause}.",
		Remedy: "It is tried again.",
	})
	MoreWorkStuck = row(Kind{
		ID: "more-work-stuck", Severity: Warning, Title: "Work on more volumes does not go on",
		Text:   "The work on {count} more volumes does not go on:",
		Remedy: "see ashlar cluster tasks.",
	})
)

// Metaservers, etcd and certificates.
var (
	Young = row(Kind{
		ID: "metaserver-young", Severity: Warning, Title: "The metaserver has just become active",
		Text:   "This metaserver became active {age} ago and is still waiting for heartbeats, so it can not tell which nodes are down:",
		Remedy: "ask again in {time}.",
	})
	Hindered = row(Kind{
		ID: "metaserver-hindered", Severity: Warning, Title: "A metaserver can not take over",
		Text:   "Metaserver {name} can not take over: {cause}.",
		Remedy: "Its log has more.",
	})
	RecordsLost = row(Kind{
		ID: "records-lost", Severity: Critical, Title: "The records are lost",
		Text: "This cluster is new and has nothing in it, and there are chunkservers of cluster {cluster}: etcd has lost its records, and the " +
			"metaservers their directories.",
		Remedy: "Restore the records with ashlar cluster restore FILE: chunkservers have copies in DIR/records.",
	})
	EtcdRefuses = row(Kind{
		ID: "etcd-refuses", Severity: Critical, Title: "Etcd takes no changes",
		Text:   "Nothing can be changed or attached: {cause}.",
		Remedy: "Look at the log of etcd.",
	})
	EtcdSilent = row(Kind{
		ID: "etcd-member-down", Severity: Warning, Title: "A member of etcd does not answer",
		Text:   "The member of etcd at {address} does not answer:",
		Remedy: "start it again. Administration goes on while more than half of the members answer.",
	})
	EtcdFilling = row(Kind{
		ID: "etcd-filling", Severity: Warning, Title: "The file of etcd is nearly full",
		Text: "The file of etcd at {address} takes {size} MiB, {used} MiB of them in use, of a quota of {quota} MiB. The metaservers make room by" +
			" themselves if old versions of records take it.",
		Remedy: "If this stays, give etcd a larger --quota-backend-bytes.",
	})
	EtcdDenied = row(Kind{
		ID: "etcd-not-compacted", Severity: Warning, Title: "The metaservers may not compact etcd",
		Text: "The etcd user of the metaservers lacks the role root, so they cannot compact or defragment etcd. It grows until it refuses every change.",
		Remedy: "Run etcdctl user grant-role USER root for the etcd-user of the metaservers. Unless etcd is full already, you can instead start " +
			"each member with --auto-compaction-retention=5m.",
	})
	EtcdFull = row(Kind{
		ID: "etcd-full", Severity: Critical, Title: "Etcd is full",
		Text: "Etcd is full and refuses every change: nothing can be created or changed, and a host that comes to a gateway for the first time " +
			"waits. I/O of the others goes on.",
		Remedy: "If this stays for a minute, give etcd a larger quota.",
	})
	AuditFilling = row(Kind{
		ID: "audit-log-filling", Severity: Warning, Title: "The audit log is filling up",
		Text: "The audit log is {percent} % full, and the entries of {caller} take {share} % of its capacity. A caller whose entries take more than " +
			"the free space cannot make changes, except for root on a metaserver.",
		Remedy: "Check the calls with ashlar cluster audit. If they are legitimate, raise audit-max-bytes on each metaserver and restart them.",
	})
	MetaserverClock = row(Kind{
		ID: "metaserver-clock", Severity: Warning, Title: "The clock of the metaserver is off",
		Text:   "The clock of the active metaserver shows {time} (UTC), and most machines disagree. No certificate is renewed:",
		Remedy: "set the clock.",
	})
	MachineClock = row(Kind{
		ID: "machine-clock", Severity: Warning, Title: "The clock of a machine is far off",
		Text:   "The clock of machine {machine} is more than an hour off, so its certificate is not renewed:",
		Remedy: "set the clock.",
	})
	CertificateEnds = row(Kind{
		ID: "certificate-ends", Severity: Warning, Title: "A certificate ends soon",
		Text:   "The certificate of machine {machine} ends on {time} (UTC):",
		Remedy: "start a daemon there, which renews it.",
	})
	CertificateEnded = row(Kind{
		ID: "certificate-ended", Severity: Warning, Title: "A certificate counts no more",
		Text:   "The certificate of machine {machine} counts no more:",
		Remedy: "join the machine again (ashlar machine token), or remove it (ashlar machine remove {machine}).",
	})
	AuthorityExpires = row(Kind{
		ID: "authority-expires", Severity: Warning, Title: "The certificate authority expires",
		Text:   "The certificate authority is valid only until {time} (UTC):",
		Remedy: "replace it (ashlar cluster rotate-ca).",
	})
	StandbyUncertified = row(Kind{
		ID: "standby-uncertified", Severity: Warning, Title: "A standby metaserver has no certificate",
		Text: "Standby metaserver {name} ({address}) has not shown a certificate with the role metaserver.",
		Remedy: "Join its machine with the roles of all its daemons (ashlar machine token --roles metaserver,chunkserver,gateway). If it has " +
			"them, read the log of that metaserver.",
	})
)

// Alarms that only Prometheus raises.
var (
	NoMetaserver = row(Kind{
		ID: "no-metaserver", Severity: Critical, Title: "No metaserver is active",
		Text:   "No metaserver is active, or Prometheus reaches none. I/O goes on, and no other alarm is raised.",
		Remedy: "Start the metaservers and etcd.",
		Metric: "absent(ashlar_metaserver_active == 1)",
	})
	ScrubOverdue = row(Kind{
		ID: "scrub-overdue", Severity: Warning, Title: "A scrub is overdue",
		Text:   "A chunkserver has ended no scrub for two weeks.",
		Remedy: "Raise scrub.rate-max-bytes, or look at the log of the chunkserver.",
		Metric: "time() - (ashlar_chunkserver_scrub_last_pass_timestamp_seconds > 0) > 14 * 86400",
	})
)
