package action

// Commands for default schedules.
var (
	VolumeListUnscheduled = shows("volume list", "--no-backup")
	DefaultSchedules      = shows("volume snapshot default-schedule")
	DefaultScheduleHelp   = shows("volume snapshot default-schedule", "--help")
)
