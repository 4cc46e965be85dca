package action

import "strings"

// All lists every command that a remedy or a note can propose. A test of the CLI parses each one.
var All []Text

func define(a Action) Text {
	words := append([]string{"ashlar", a.Command}, a.Arguments...) // a {name} is quoted when it is filled in
	t := Text{[]part{{Part{Kind: ActionPart, Text: strings.Join(words, " ")}, &a}}}
	All = append(All, t)
	return t
}

func shows(command string, arguments ...string) Text {
	return define(Action{Command: command, Arguments: arguments})
}

func changes(command string, arguments ...string) Text {
	return define(Action{Command: command, Arguments: arguments, Changes: true})
}

// changesIfCompleted defines a command that lacks arguments, or has a placeholder in capitals.
func changesIfCompleted(command string, arguments ...string) Text {
	return define(Action{Command: command, Arguments: arguments, Changes: true, Incomplete: true})
}

// Commands for the whole cluster. In all commands, Text.With or Text.Fill replaces an argument such as {machine}.
var (
	Status           = shows("cluster status")
	Tasks            = shows("cluster tasks")
	Space            = shows("cluster space")
	Audit            = shows("cluster audit")
	UserExtend       = changes("user set", "{user}", "--expires", "90d")
	UserRotate       = changes("user rotate", "{user}")
	UserRemove       = changes("user remove", "{user}")
	UserList         = shows("user list")
	Shutdown         = changes("cluster shutdown")
	ShutdownCancel   = changes("cluster shutdown", "--cancel")
	UpgradeStatus    = shows("cluster upgrade status")
	UpgradeStart     = changes("cluster upgrade start")
	UpgradeWithPause = changes("cluster upgrade start", "--accept-pause")
	UpgradeResume    = changes("cluster upgrade resume")
	UpgradeFinish    = changes("cluster upgrade finish")
	SalvagePlan      = shows("cluster salvage")
	SalvagePlanLost  = shows("cluster salvage", "--lost", "{chunkservers}")
	Recover          = changes("recover")
	RestoreAny       = changesIfCompleted("recover", "--metadata-file", "FILE")
	RotateCA         = changes("cluster rotate-ca")
	RotateCAHelp     = shows("cluster rotate-ca", "--help")
	SealKeyStatus    = shows("cluster rotate-seal-key", "--status")
	NotifyTest       = changes("cluster notify test", "{channel}")
	NotifyRemove     = changes("cluster notify remove", "{channel}")
)

// Commands for machines and their daemons.
var (
	MachineList      = shows("machine list")
	MachineToken     = changes("machine token")
	MachineTokenAll  = changes("machine token", "--roles", "metaserver,chunkserver,gateway")
	WitnessToken     = changes("machine token", "--roles", "metaserver")
	MachineJoinAny   = changesIfCompleted("machine join")
	MachineRemove    = changes("machine remove", "{machine}")
	MachineRemoveAny = changesIfCompleted("machine remove", "NAME")
	MachineOKToStop  = shows("machine ok-to-stop", "{machine}")
	MaintenanceOff   = changes("machine maintenance", "{machine}", "off")
	CheckConfig      = shows("machine run", "--check-config")
	MetaserverRemove = changes("cluster remove-metaserver", "{name}")
	GatewayList      = shows("gateway list")
	SessionList      = shows("session list")
	GatewayRemove    = changes("gateway remove", "{gateway}")
	Worker           = changes("worker")
	WorkerList       = shows("worker list")
	DevStart         = changes("dev start", "{daemon}", "--dir", "{dir}")
)

// Commands for disks, pools and copysets.
var (
	DiskAddAny          = changesIfCompleted("disk add")
	DiskAddPath         = changes("disk add", "{device}")
	DiskAddDevice       = changesIfCompleted("disk add", "DEVICE", "--format")
	DiskAddDeviceToPool = changesIfCompleted("disk add", "DEVICE", "--format", "--pool", "{pool}")
	DiskAddEncrypted    = changesIfCompleted("disk add", "DEVICE", "--format", "--encrypt")
	DiskReplace         = changes("disk replace", "{chunkserver}")
	DiskReplaceWith     = changes("disk replace", "{chunkserver}", "{serial}")
	DiskRemoveAny       = changesIfCompleted("disk remove", "ID")
	DiskRemove          = changes("disk remove", "{chunkserver}")
	DiskRemoveAnyway    = changes("disk remove", "{chunkserver}", "--anyway")
	DiskRemoveCancel    = changes("disk remove", "{chunkserver}", "--cancel")
	DiskRemovePath      = changes("disk remove", "{dir}")
	DiskRemoveForce     = changes("disk remove", "{dir}", "--force")
	RestoreDiskKey      = changesIfCompleted("metadata restore-disk-key", "FILE")
	RecoveryKeyAny      = changesIfCompleted("metadata recovery-key", "FILE")
	RecoveryKeyVerify   = changesIfCompleted("metadata recovery-key", "--verify", "FILE")
	ChunkserverShow     = shows("chunkserver show", "{chunkserver}")
	PoolList            = shows("pool list")
	PoolSetAny          = changesIfCompleted("pool set")
	PoolReplicas        = changes("pool set", "{pool}", "--replicas", "{count}")
	PoolReplicasForce   = changes("pool set", "{pool}", "--replicas", "{count}", "--force")
	PoolAcceptOneCopy   = changes("pool set", "{pool}", "--accept-one-copy")
	PoolOneReplica      = changes("pool set", "{pool}", "--replicas", "1")
	CopysetShow         = shows("copyset show", "{copyset}")
	CopysetReplacePeer  = changes("copyset replace-peer", "{copyset}", "--peer", "{peer}")
	CopysetVerify       = changes("copyset verify", "{copyset}")
	CopysetVerifyLast   = shows("copyset verify", "{copyset}", "--last")
)

// Commands for volumes and snapshots.
var (
	VolumeList          = shows("volume list")
	VolumeListJSON      = shows("volume list", "-o", "json")
	VolumeListDeleted   = shows("volume list", "--deleted")
	VolumeShow          = shows("volume show", "{volume}")
	VolumeAccept        = changes("volume accept", "{volume}")
	VolumeAcceptAll     = changes("volume accept", "--all")
	VolumeDelete        = changes("volume delete", "{volume}")
	VolumeFill          = shows("volume fill", "{volume}")
	VolumeFillContinue  = changes("volume fill", "{volume}", "--continue")
	VolumeFillZeroLost  = changes("volume fill", "{volume}", "--zero-lost")
	VolumeFlattenCancel = changes("volume flatten", "{volume}", "--cancel")
	VolumeMove          = changes("volume move", "{volume}")
	VolumeMoveAny       = changesIfCompleted("volume move", "NAME")
	VolumeMoveCancel    = changes("volume move", "{volume}", "--cancel")
	VolumeResize        = changes("volume resize", "{volume}", "--size", "{size}")
	VolumeUndeleteAny   = changesIfCompleted("volume undelete", "NAME")
	VolumePurge         = changes("volume purge", "{volume}")
	VolumePurgeAnyName  = changesIfCompleted("volume purge", "NAME")
	VolumePurgeAnyID    = changesIfCompleted("volume purge", "ID")
	TargetAllowAny      = changesIfCompleted("target allow")
	TargetScript        = define(Action{Command: "target script", Arguments: []string{"{target}", "--system", "SYSTEM", "--dir", "scripts"}, Incomplete: true})
	SnapshotSchedules   = shows("volume snapshot schedule")
	SnapshotListAny     = define(Action{Command: "volume snapshot list", Arguments: []string{"VOLUME"}, Incomplete: true})
	DeleteUnrecordedAny = changesIfCompleted("volume snapshot delete", "VOLUME", "--unrecorded")
)

// Commands for backups.
var (
	RepositoryUpdateHelp   = shows("repository update", "--help")
	RepositoryAcceptDamage = changes("repository update", "{repository}", "--accept-damage")
	RepositoryClaim        = changes("repository update", "{repository}", "--claim")
	RepositoryReadOnly     = changes("repository update", "{repository}", "--read-only")
	BackupJobs             = shows("backup jobs")
	BackupCancel           = changes("backup cancel", "{job}")
	BackupCreate           = changes("backup create", "{volumes}", "--repository", "{repository}")
	BackupCreateAny        = changesIfCompleted("backup create")
	BackupDelete           = changes("backup delete", "{backup}")
	BackupDeleteAny        = changesIfCompleted("backup delete")
	OrphansList            = shows("backup orphans list")
	OrphansDelete          = changes("backup orphans delete", "--all")
	StandbyDelete          = changes("standby delete", "{volumes}")
	StandbyList            = shows("standby list")
)
