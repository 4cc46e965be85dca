package smart

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// The package comment explains these thresholds.
const (
	wornPercent        = 90
	failingPending     = 10
	failingReallocated = 100
)

// smartctl's exit status is a bit mask. With the other bits the output is usable, and has the details: a command has
// failed (2), the self-assessment has failed (3), an attribute is or was at its threshold (4, 5), or a log has errors (6, 7).
const (
	exitUsage  = 1 << 0 // also for a kind of device that smartctl does not know, such as /dev/vda
	exitNoOpen = 1 << 1
	// exitAsleep is the status that --nocheck is given. smartctl never sets both bits by itself.
	exitAsleep = exitUsage | exitNoOpen
)

// nvmeWarnings are the bits of NVMe's Critical Warning that are faults of the drive.
var nvmeWarnings = []struct {
	bit    int
	reason string
}{
	{1 << 3, "has become read-only"},
	{1 << 0, "has almost no spare blocks left"},
	{1 << 4, "has lost its protection against power loss"},
	{1 << 2, "reports that it is no longer reliable"},
	{1 << 5, "reports that its persistent memory is no longer reliable"},
}

// interpret fills in health, whose device is set, from smartctl's output and exit status.
func interpret(health *metav1.DriveHealth, output []byte, status int) {
	health.State = apistate.DriveUnknown
	var r report
	if err := json.Unmarshal(output, &r); err != nil {
		health.Reason = notChecked(health.Device, "smartctl's output is not the JSON of smartmontools 7.0 or later")
		return
	}
	r.copyValues(health)
	if reason := cmp.Or(r.failedAttribute(), r.failedAssessment(), r.badSectors(health)); reason != "" {
		health.State, health.Reason = apistate.DriveFailing, reason
		return
	}
	if wear := health.GetWearPercent(); wear >= wornPercent {
		health.State, health.Reason = apistate.DriveWorn, fmt.Sprintf("has used %d %% of its rated life", wear)
		return
	}
	health.Reason = r.whyUnknown(health.Device, status)
	if health.Reason == "" {
		health.State = apistate.DriveOK
	}
}

func (r *report) failedAttribute() string {
	for _, a := range r.ATAAttributes.Table {
		if a.WhenFailed == "now" && a.Flags.Prefailure && !strings.Contains(a.Name, "Temp") {
			return fmt.Sprintf("has reached its maker's limit for %s", printable(a.Name))
		}
	}
	return ""
}

func (r *report) failedAssessment() string {
	const scsiWarning, scsiPrediction, scsiTest = 0x0b, 0x5d, 0xff
	const reason = "predicts its own failure"
	scsi := r.Status.SCSI
	switch {
	case r.Status.Passed == nil || *r.Status.Passed:
		return ""
	case r.Status.NVMe.Value != 0:
		return nvmeWarning(r.Status.NVMe.Value)
	case scsi.ASC == scsiWarning, scsi.ASC == scsiPrediction && scsi.ASCQ == scsiTest:
		return ""
	case scsi.Text != "":
		return fmt.Sprintf("%s (%s)", reason, strings.ToLower(printable(scsi.Text)))
	}
	return reason
}

func nvmeWarning(bits int) string {
	const temperatureBit = 1 << 1
	for _, warning := range nvmeWarnings {
		if bits&warning.bit != 0 {
			return warning.reason
		}
	}
	if bits == temperatureBit {
		return ""
	}
	return fmt.Sprintf("reports the critical warning %#02x", bits)
}

func (r *report) badSectors(health *metav1.DriveHealth) string {
	switch {
	case r.RotationRate <= 0:
		return ""
	case health.GetPendingSectors() >= failingPending:
		return fmt.Sprintf("has %d sectors that it cannot read", health.GetPendingSectors())
	case health.GetReallocatedSectors() >= failingReallocated:
		return fmt.Sprintf("has replaced %d bad sectors", health.GetReallocatedSectors())
	}
	return ""
}

// whyUnknown returns "" if the drive has assessed itself.
func (r *report) whyUnknown(device string, status int) string {
	message := r.firstError()
	switch {
	case status == exitAsleep:
		return "is in standby, and is checked when it is in use again"
	case r.Support.Enabled != nil && !*r.Support.Enabled:
		return fmt.Sprintf("has SMART turned off: run \"smartctl --smart=on %s\" on its machine", device)
	case r.Status.Passed != nil:
		return ""
	case strings.Contains(message, ",N'"): // smartctl asks for an option such as '-d megaraid,N'
		return "is behind a RAID controller: check it with the controller's tools"
	case message != "" && status&exitUsage == 0:
		return notChecked(device, message)
	}
	return "does not report its health: if it is virtual, or behind a RAID controller or USB, check the physical drives there"
}

func (r *report) firstError() string {
	for _, message := range r.Smartctl.Messages {
		if message.Severity == "error" {
			return message.String
		}
	}
	return ""
}

// notChecked is the reason for a failure of smartctl.
func notChecked(device, cause string) string {
	return fmt.Sprintf("could not be checked (%s): run \"smartctl --all %s\" on its machine", printable(cause), device)
}
