package lu

import (
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/mode"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// Settings returns the current settings of MODE SELECT.
func (u *Unit) Settings() reservation.Settings { return reservation.Settings(u.settings.Load()) }

// Modes returns the logical unit as its mode pages describe it. Settings can be saved if all processes that serve
// the logical unit learn of them.
func (u *Unit) Modes() mode.Unit {
	m := mode.Unit{Now: u.Settings(), Default: u.defaultModes(), SenseMax: sense.Max}
	if r := u.Reservations(); r != nil {
		m.Saves = true
		m.Saved = r.State.Modes.Saved
	}
	return m
}

// SelectModes applies a MODE SELECT parameter list from the nexus by, and notifies the other nexuses if a setting
// changed; see mode.Unit.SelectList. It is for a logical unit that only this process serves.
func (u *Unit) SelectModes(by *Peer, m mode.Header, list []byte, ten bool) *mode.Fault {
	u.mu.Lock()
	now := u.Modes()
	next, fault := now.SelectList(m, list, ten)
	if fault == nil {
		u.settings.Store(uint32(next))
	}
	u.mu.Unlock()
	if fault == nil && next != now.Now {
		u.Attention(sense.AttentionModeChanged, by)
	}
	return fault
}

// resetModes returns the settings to their values after a reset. The caller holds mu.
func (u *Unit) resetModes() {
	m := u.Modes()
	if m.Saves {
		m.Default = m.Saved
	}
	u.settings.Store(uint32(m.Default))
}

// defaultModes returns the initial settings of a logical unit.
func (u *Unit) defaultModes() reservation.Settings {
	if u.config.DescriptorSense {
		return reservation.DescriptorSense
	}
	return 0
}
