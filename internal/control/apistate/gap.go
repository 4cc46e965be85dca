package apistate

// The reasons of a metav1.BackupGap.
const (
	GapNoSchedule    = "no schedule"
	GapSnapshotsOnly = "snapshots only"
	GapPaused        = "paused"
	GapExempt        = "exempt"
	GapStandby       = "standby"
	GapIncomplete    = "incomplete"
	GapPending       = "pending"
	GapBlocked       = "blocked"
)
