package placement

import "slices"

// goneReason says why a voter's replica counts as lost, so that the voter must be replaced.
type goneReason string

const (
	notGone goneReason = ""

	goneUnknownDisk  goneReason = "its chunkserver is unknown"
	goneSucceeded    goneReason = "its chunkserver has a successor with another directory"
	goneDown         goneReason = "its chunkserver has been down for too long"
	goneSecondLoss   goneReason = "its chunkserver has been down for too long, as planned, and another replica is lost"
	goneDiskFailed   goneReason = "its disk has failed"
	goneMissing      goneReason = "its chunkserver no longer reports it"
	goneNeverCreated goneReason = "it was never seen, and the copyset is past its founding"
	goneOtherPeer    goneReason = "its chunkserver has another replica of the copyset"
	goneFailed       goneReason = "it has failed permanently"
)

// whyGone returns why a voter must be replaced, or notGone if its replica works or may return.
func (l *loads) whyGone(s *setLoad, v voter) goneReason {
	switch d := v.disk; {
	case v.live && d.DiskError == "":
		return notGone
	case d == nil:
		return goneUnknownDisk
	case d.Successor != 0:
		return goneSucceeded
	case !d.Up:
		return l.whyGoneWhileDown(s, d)
	case d.DiskError == "":
		return s.whyGoneByReport(v.Peer)
	case d.Disk.Stalled == 0 || d.Disk.Stalled >= failingMax:
		// The chunkserver itself reports that the entire disk is unusable. Only a stalled disk may recover.
		return goneDiskFailed
	}
	return notGone
}

// whyGoneWhileDown is whyGone for the voter on a chunkserver that is down.
func (l *loads) whyGoneWhileDown(s *setLoad, d *diskLoad) goneReason {
	// A disk agent stops the chunkserver of a failed disk to mount it again, which takes only seconds if the drive works.
	staysFailed := d.DiskError != "" && d.Down > failingMax
	overdue := l.c.Limits.RecoverAfter > 0 && (d.Down > l.c.Limits.RecoverAfter || staysFailed)
	// This skips the disks that are expected to be down, which also ends the recursion.
	unplannedLoss := func(v voter) bool { return (v.disk == nil || !v.disk.Expected) && l.whyGone(s, v) != notGone }
	switch {
	case !overdue:
		return notGone
	case !d.Expected:
		return goneDown
	case slices.ContainsFunc(s.voters, unplannedLoss):
		// A copyset that has lost another replica cannot afford to wait for planned work.
		return goneSecondLoss
	}
	return notGone
}

// whyGoneByReport is whyGone for a peer whose chunkserver is up and has a healthy disk.
func (s *CopysetState) whyGoneByReport(p Peer) goneReason {
	switch report := s.Reports[p.Chunkserver]; {
	case p.Seen && s.lost(p.Chunkserver):
		return goneMissing
	case report == nil:
		if !p.Seen && !s.Record.founding() {
			return goneNeverCreated
		}
	case report.Peer != p.ID:
		if s.Leader != nil {
			return goneOtherPeer
		}
	case s.failed(p.Chunkserver):
		return goneFailed
	}
	return notGone
}
