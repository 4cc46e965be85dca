package console

import (
	"cmp"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// driveHealth is the health of a drive on a page. Its message is nil if the drive has not reported.
type driveHealth struct{ *metav1.DriveHealth }

var healthSeverities = map[string]string{apistate.DriveUnknown: "idle", apistate.DriveWorn: "warning", apistate.DriveFailing: "critical"}

// Badge returns the drive's state.
func (h driveHealth) Badge() badge {
	state := cmp.Or(h.GetState(), apistate.DriveUnknown)
	return badge{state, healthSeverities[state]}
}

// Bad reports whether the drive is worn or failing.
func (h driveHealth) Bad() bool { return apistate.NeedsReplacement(h.DriveHealth) }

// reading is a value that a drive reports.
type reading struct{ Name, Value string }

// Readings returns the values that the drive reports.
func (h driveHealth) Readings() (out []reading) {
	if h.DriveHealth == nil {
		return nil
	}
	if h.WearPercent != nil {
		out = append(out, reading{"Wear", text(h.GetWearPercent()) + "\u00a0%"})
	}
	if h.TemperatureCelsius != nil {
		out = append(out, reading{"Temperature", text(h.GetTemperatureCelsius()) + "\u00a0°C"})
	}
	for _, counter := range []struct {
		name  string
		value *uint64
	}{
		{"Media errors", h.MediaErrors},
		{"Reallocated sectors", h.ReallocatedSectors},
		{"Pending sectors", h.PendingSectors},
		{"Power-on hours", h.PowerOnHours},
	} {
		if counter.value != nil {
			out = append(out, reading{counter.name, text(*counter.value)})
		}
	}
	return out
}

// Summary returns the wear and the temperature for a table.
func (h driveHealth) Summary() string {
	var parts []string
	if h.DriveHealth != nil && h.WearPercent != nil {
		parts = append(parts, "wear\u00a0"+text(h.GetWearPercent())+"\u00a0%")
	}
	if h.DriveHealth != nil && h.TemperatureCelsius != nil {
		parts = append(parts, text(h.GetTemperatureCelsius())+"\u00a0°C")
	}
	return strings.Join(parts, ", ")
}

// Errors returns the counters of errors that are not 0, for a table.
func (h driveHealth) Errors() string {
	var parts []string
	if n := h.GetMediaErrors(); n > 0 {
		parts = append(parts, format.Counted(n, "media error"))
	}
	if n := h.GetReallocatedSectors() + h.GetPendingSectors(); n > 0 {
		parts = append(parts, format.Counted(n, "bad sector"))
	}
	return strings.Join(parts, ", ")
}

// deviceList has the block devices that are not disks.
type deviceList struct {
	// Free can be added in the console, and Others cannot.
	Free, Others []*metav1.OtherDevice
	// Silent names the machines whose devices are unknown.
	Silent []string
}

// devices returns the devices of a machine or, if its name is empty, of all. The page must have called listDisks.
func (v *visit) devices(machine string) deviceList {
	var out deviceList
	for _, d := range v.diskList.GetDevices() {
		switch {
		case machine != "" && d.GetMachine() != machine:
		case d.GetFree() && d.GetSerial() != "":
			out.Free = append(out.Free, d)
		default:
			out.Others = append(out.Others, d)
		}
	}
	out.Silent = slices.DeleteFunc(slices.Clone(v.diskList.GetSilentMachines()), func(name string) bool { return machine != "" && name != machine })
	return out
}
