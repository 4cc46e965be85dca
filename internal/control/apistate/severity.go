package apistate

// The values of Alarm.Severity and Incident.Severity.
const (
	SeverityWarning  = "warning"
	SeverityCritical = "critical"
)
