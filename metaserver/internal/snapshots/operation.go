package snapshots

// Operation is something that a volume's state may forbid. Package catalog has the rules, and the other operations.
type Operation string

// The operations of this package.
const (
	OpSnapshot Operation = "snapshot"
	// OpRollbackSnapshot takes the snapshot that preserves the content before a rollback, or one for a standby.
	OpRollbackSnapshot Operation = "rollback-snapshot"
	OpDeleteSnapshot   Operation = "delete-snapshot"
	// OpSchedule lets a schedule take and delete snapshots and backups.
	OpSchedule Operation = "schedule"
	// OpClone makes a snapshot of the volume a base, for a clone or a rollback.
	OpClone Operation = "clone"
	// OpRollback also needs OpClone and OpRollbackSnapshot.
	OpRollback Operation = "rollback"
	OpFlatten  Operation = "flatten"
	// OpImport continues or finishes an import.
	OpImport Operation = "import"
)
