// Package apistate has the values of the state fields in the metaserver's API, and the conclusions from its messages that the
// metaserver and its clients share. Stored records have the values too, so none may change. A later release may add some.
package apistate

// The values of Job.State.
const (
	JobWaiting  = "waiting"
	JobRunning  = "running"
	JobDone     = "done"
	JobFailed   = "failed"
	JobCanceled = "canceled"
)

// The values of Machine.State.
const (
	MachineUp = "up"
	// MachineDegraded means that a daemon or a disk does not work.
	MachineDegraded = "degraded"
	MachineDown     = "down"
	MachineLeaving  = "leaving"
	// MachineIdle means that no daemon is known.
	MachineIdle = "idle"
	// MachineUnknown means that the metaserver has just become active.
	MachineUnknown = "unknown"
)

// The values of MachineDaemon.State, which is the metaserver's view of a daemon.
const (
	DaemonUp       = "up"
	DaemonStarting = ProcessStarting
	DaemonFailed   = ProcessFailed
	DaemonDown     = "down"
	DaemonUnknown  = "unknown"
)

// The values of DaemonStatus.State, which is the supervisor's view of a daemon.
const (
	// ProcessStarting means that the daemon is not ready yet, or waits for the machine's certificate.
	ProcessStarting = "starting"
	// ProcessRunning means that the daemon has become ready.
	ProcessRunning = "running"
	// ProcessFailed means that the daemon has exited or cannot start. It is retried.
	ProcessFailed = "failed"
	// ProcessStopped means that the daemon has exited for a shutdown of the cluster.
	ProcessStopped = "stopped"
)

// The values of MachineDisk.State.
const (
	DiskOK       = "ok"
	DiskSlow     = "slow"
	DiskDraining = "draining"
	DiskDrained  = "drained"
	DiskFailed   = "failed"
	DiskReplaced = "replaced"
	DiskDown     = "down"
	DiskUnknown  = "unknown"
)

// The further values of Disk.State.
const (
	DiskMissing  = "missing"
	DiskRemoving = "removing"
)

// The values of DriveHealth.State, best first.
const (
	DriveOK      = "ok"
	DriveUnknown = "unknown"
	DriveWorn    = "worn"
	DriveFailing = "failing"
)

// The values of DiskUse.State.
const (
	UseRemoved      = "removed"
	UseUnregistered = "unregistered"
	UseRemoving     = "removing"
	UseElsewhere    = "elsewhere"
	UseUndecided    = "undecided"
	UseAvailable    = "available"
)

// The values of OrderStatus.State and DiskOrderStatus.State.
const (
	OrderRunning = "running"
	OrderDone    = "done"
	OrderFailed  = "failed"
)

// ErasureWaiting is the first value of DriveErasure.State. The others are those of OrderStatus.State.
const ErasureWaiting = "waiting"

// The values of Shutdown.Phase, in their order.
const (
	ShutdownGateways     = "gateways"
	ShutdownChunkservers = "chunkservers"
	ShutdownMetaservers  = "metaservers"
	ShutdownStarting     = "starting"
)

// The values of Standby.State.
const (
	StandbyPreparing = "preparing"
	StandbySyncing   = "syncing"
	StandbyFollowing = "following"
	StandbyPromoting = "promoting"
)

// The values of UpgradeProgress.State.
const (
	UpgradeRunning  = "running"
	UpgradePaused   = "paused"
	UpgradeStopped  = "stopped"
	UpgradeCanceled = "canceled"
	UpgradeDone     = "done"
)

// The values of UpgradeMachine.State.
const (
	UpgradeMachinePending    = "pending"
	UpgradeMachineWaiting    = "waiting"
	UpgradeMachineRestarting = "restarting"
	UpgradeMachineCatchingUp = "catching-up"
	UpgradeMachineDone       = "done"
	UpgradeMachineFailed     = "failed"
)
