package session

import (
	"hash/maphash"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
)

// LongestRun returns for how many ticks the oldest running command has been running.
func (s *Session) LongestRun() (ticks int) {
	now := s.ticks.Load()
	for _, t := range s.tasks.byTag {
		if t.stage == stageRunning {
			ticks = max(ticks, int(now-t.started))
		}
	}
	return ticks
}

// Fingerprint identifies a command by its LUN, its CDB and the start of its data. A retry in another session has the same.
type Fingerprint uint64

// fingerprintData limits the data in a fingerprint, in bytes.
const fingerprintData = 4096

// Fingerprints returns those of the running commands.
func (s *Session) Fingerprints(seed maphash.Seed) (out []Fingerprint) {
	var h maphash.Hash
	for _, t := range s.tasks.byTag {
		if t.stage != stageRunning {
			continue
		}
		data := t.out.data()
		h.SetSeed(seed)
		_, _ = h.Write(t.lun[:]) // never fails
		_, _ = h.Write(t.cmd.CDB)
		_, _ = h.Write(data[:min(len(data), fingerprintData)])
		out = append(out, Fingerprint(h.Sum64()))
	}
	return out
}

// OwesData reports whether the initiator has yet to send data of a write on the connection.
func (c *Conn) OwesData() bool { return c.sending() }

// probeCopies is the number of PDUs in a probe, and ProbeBytes its least length, which exceeds a jumbo frame.
const (
	probeCopies = 200
	ProbeBytes  = probeCopies * pdu.BHSLen
)

// Probe queues output that fills the largest packet, and that the initiator ignores. It consists of many window updates,
// because a target's ping must not have data (RFC 7143 section 11.19.1).
func (c *Conn) Probe() {
	if !c.closing {
		c.enqueue(item{head: nopIn(pdu.ReservedTag), stat: statNext, repeats: probeCopies - 1})
	}
}
