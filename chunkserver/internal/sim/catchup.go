package sim

import (
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/cluster"
)

const (
	// stepsPresent and stepsAbsent are the steps of the Scatterer before and during the absence in crashInCatchUp.
	stepsPresent, stepsAbsent = 12, 12
	// partsBeforeReset is the number of parts after which its first stream is reset.
	partsBeforeReset = 7
	// afterInstall is the time in which the crash may still come after the installation.
	afterInstall = 20 * time.Millisecond
)

// crashInCatchUp has a follower miss entries, and resets the first stream of its raft snapshot. Some blocks move during the
// installation. Options.CrashAt counts the follower's disk changes from the beginning of the first stream.
func (s *simulation) crashInCatchUp() {
	s.Until(s.Now+faultsMax, func() bool { return s.Scatterer.Steps >= stepsPresent })
	_, n, _, ok := s.Trio(s.Sets[0])
	if !ok {
		s.Find("the copyset has no leader")
		return
	}
	s.Net.Absent = int(n.ID)
	s.Until(s.Now+faultsMax, func() bool { return s.Scatterer.Steps >= stepsPresent+stepsAbsent })
	s.Net.Absent = 0

	offers, parts := 0, 0
	s.hooks.Offered = func(stream *cluster.Stream, _ []byte) {
		offers++
		if offers == 1 {
			stream.To.Process.CrashIn = s.opts.CrashAt
		}
	}
	s.hooks.Streaming = func(stream *cluster.Stream) {
		parts++
		if parts == partsBeforeReset {
			stream.Reset()
		}
	}
	s.hooks.Finishing = func(stream *cluster.Stream) { s.Scatterer.Relocate(stream.To.Process) }
	s.Stats.Installed = 0
	if !s.Until(s.Now+faultsMax, func() bool { return s.Stats.Installed > 0 || s.Stats.Crashes > 0 }) {
		s.Find("no raft snapshot is installed")
	}
	s.Until(s.Now+afterInstall, func() bool { return s.Stats.Crashes > 0 })
}
