package topology

import (
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// DirReport is the progress of a chunkserver's data directory, as its process reports it.
type DirReport struct {
	// Run is a random number that identifies the process. It is 0 if neither Run nor the positions are reported.
	Run uint64
	// Origin is the position of the raft log when the process started, or at an earlier start if no metaserver has
	// accepted the directory since. Position is the current position.
	Origin, Position uint64
	// OriginOnly is true if the current position is not reported, and Position equals Origin. That is so in a process's
	// first registration. Its next heartbeat has the position.
	OriginOnly bool
	// Generation increases with each start and every minute. It is 0 if not reported.
	Generation uint64
	// From is the address of the process's machine. It is empty if the machine is unknown: each metaserver sees its own
	// machine under a different address than the others do.
	From string
}

// DirState is the last reported state of a directory. Run identifies its process, and From that process's machine. It
// is part of a record in etcd.
type DirState struct {
	ID         layout.ChunkserverID `json:"id"`
	Run        uint64               `json:"run,omitempty"`
	Position   uint64               `json:"position,omitempty"`
	Generation uint64               `json:"generation,omitempty"`
	From       string               `json:"from,omitempty"`
}

// take applies a report of the process that uses the directory. A report that has been superseded since it was checked
// is ignored: it would replace the running process with one that has exited, and the running one would then count as a
// copy.
func (k *DirState) take(tr *DirReport) {
	if k.older(tr) != nil {
		return
	}
	k.Run = tr.Run
	k.Generation = max(k.Generation, tr.Generation)
	k.Position = max(k.Position, tr.Position)
	if tr.From != "" {
		k.From = tr.From
	}
}

// older rejects a directory that is behind the last known state: it lacks votes and entries that the chunkserver has
// acknowledged.
func (k *DirState) older(tr *DirReport) error {
	at := tr.Origin
	if tr.Run == k.Run { // catches a machine that was rolled back together with the process
		at = tr.Position
	}
	var what string
	switch {
	case tr.Generation != 0 && tr.Generation < k.Generation:
		what = "generation"
	case tr.Run == k.Run && tr.OriginOnly:
		return nil
	case tr.Run != 0 && at < k.Position:
		what = "raft log"
	default:
		return nil
	}
	return apierr.New(apierr.Denied, "the directory of chunkserver %d is an older copy: its %s is behind the last one reported to the cluster. "+
		"It lacks the votes and data stored since then, so it must not serve. Put the newest directory back, or start with an "+
		"empty one at the same address to rebuild the replicas of chunkserver %d. Only if the other chunkservers' disks have lost "+
		"that data too, create the file NEWEST in the directory to have it accepted as it is", k.ID, what, k.ID)
}

// rival is a second process that claims to be the chunkserver while the first may be running elsewhere.
type rival struct {
	run           uint64
	address, from string
	last          time.Time
	// heard counts the first process's heartbeats since the rival appeared. They have to be heardGap apart, so those
	// that were in flight when it exited count only once.
	heard   int
	heardAt time.Time
}

const (
	heardGap = 300 * time.Millisecond
	// rivalMax is the time after which a silent rival is forgotten.
	rivalMax = 3 * time.Second
)

// DataDir decides which process may use the data directory of a chunkserver, based on what the cluster has been told
// about it. It does not read the clock.
//
// A chunkserver is a data directory and the one process that uses it, but a directory can be copied:
//
//   - An older copy lacks votes and entries that the chunkserver has acknowledged. Its raft log shows that: each
//     process reports the position at which its log started (Origin) and the current one (Position). The next process
//     has to start at the last reported position, or later.
//   - An identical copy may replace the original, just like a directory that was moved, but never while the original is
//     running. A process at another location is accepted once the current one has been silent for DownAfter, and
//     rejected as soon as the current one is heard from again.
type DataDir struct {
	DirState
	// seen is when the process was last heard from in this term.
	seen  time.Time
	rival rival
	// copied is the generation at which a copy of the directory was rejected, or 0. The next generation makes that copy
	// an older one.
	copied uint64
}

// Observe applies a heartbeat of the process that uses the directory.
func (d *DataDir) Observe(tr *DirReport, now time.Time) {
	d.take(tr)
	d.seen = now
	if r := &d.rival; !r.last.IsZero() && now.Sub(r.heardAt) >= heardGap {
		r.heard++
		r.heardAt = now
	}
}

// registered makes a process the user of the directory.
func (d *DataDir) registered(tr *DirReport, now time.Time) {
	d.take(tr)
	d.seen = now
	d.rival = rival{}
}

// newest forgets the known progress, so that an older directory is accepted. An administrator has confirmed that there
// is no newer one.
func (d *DataDir) newest() { d.Position, d.Generation = 0, 0 }

// wasCopied reports whether a copy of the directory was rejected and the process has yet to raise its generation.
func (d *DataDir) wasCopied(generation uint64) bool { return d.copied != 0 && generation <= d.copied }

// DirClaim is a process's claim to be the chunkserver.
type DirClaim struct {
	*DirReport
	// Address is the process's address, and Recorded the one stored for the chunkserver.
	Address, Recorded string
	Now               time.Time
	// Began is the start of the metaserver's term.
	Began time.Time
	// DownAfter is the time without a heartbeat after which a chunkserver is down.
	DownAfter time.Duration
}

// CheckClaim decides whether a process may use the directory. It returns an apierr.Denied error if it must not, and an
// apierr.Precondition error while that is undecided.
func (d *DataDir) CheckClaim(c DirClaim) error {
	if err := d.older(c.DirReport); err != nil {
		return err
	}
	same := c.Address == c.Recorded && (c.From == d.From || c.From == "" || d.From == "")
	seen := d.seen
	if seen.Before(c.Began) {
		seen = c.Began
	}
	sameProcess := c.Run != 0 && c.Run == d.Run
	ownerSilent := c.Now.Sub(seen) > c.DownAfter
	if c.Address == "" || same || sameProcess || ownerSilent {
		return nil
	}
	r := &d.rival
	if c.Now.Sub(r.last) > rivalMax {
		*r = rival{run: c.Run, address: c.Address, from: c.From, heardAt: c.Now}
	}
	if r.run == c.Run && r.address == c.Address && r.from == c.From {
		r.last = c.Now
		if r.heard >= 2 {
			d.copied = d.Generation
			return apierr.New(apierr.Denied, "chunkserver %d runs at %s, so the directory of the one at %s is a copy and must not serve. Stop it. "+
				"To add a chunkserver there, start it with an empty directory", d.ID, c.Recorded, c.Address)
		}
	}
	return apierr.New(apierr.Precondition, "chunkserver %d was up at %s a moment ago, and %s claims to be the same one. If it was moved, the new process is accepted "+
		"%v after the old one has stopped. If its directory was copied, stop one of them", d.ID, c.Recorded, c.Address, c.DownAfter)
}
