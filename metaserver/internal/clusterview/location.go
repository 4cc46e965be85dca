package clusterview

import (
	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
)

// DiskLocation decodes and cleans the location that a chunkserver reports. It returns nil if there is none.
func DiskLocation(m *metav1.DiskLocation) *blockdev.Location {
	if m == nil {
		return nil
	}
	l := blockdev.Location{Machine: m.GetMachine(), Dir: m.GetDir(), Device: m.GetDevice(), Encrypted: m.GetEncrypted()}
	for _, d := range m.GetDrives() {
		l.Drives = append(l.Drives, blockdev.Drive{Device: d.GetDevice(), Model: d.GetModel(), Serial: d.GetSerial()})
	}
	return new(l.Clean())
}

func locationMessage(l *blockdev.Location) *metav1.DiskLocation {
	if l == nil {
		return nil
	}
	m := &metav1.DiskLocation{Machine: l.Machine, Dir: l.Dir, Device: l.Device, Summary: l.String(), Encrypted: l.Encrypted}
	for _, d := range l.Drives {
		m.Drives = append(m.Drives, &metav1.Drive{Device: d.Device, Model: d.Model, Serial: d.Serial})
	}
	return m
}
