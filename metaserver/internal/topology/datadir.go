package topology

import (
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A DataDir decides which process may use the data directory of a chunkserver. It has no clock.
//
// A chunkserver is a data directory and the one process that uses it. A directory can be copied:
//
//   - An older copy lacks votes and entries that the chunkserver has answered for. Its raft log shows that: each process
//     tells the position where its log began (Origin) and the present one (Position). The next process has to begin at
//     the last position that was heard, or later.
//   - An equal copy may take the place of the original, as a directory does that was moved; but never while the original
//     runs. A process at another place is accepted when the present one has been silent for DownAfter. It is refused as
//     soon as the present one is heard again.

// DirReport is the progress of a chunkserver's directory, as its process tells it.
type DirReport struct {
	// Run is a random number of the process. 0: the release tells neither Run nor the positions.
	Run uint64
	// Origin is the position of the raft log at the start of the process, or at an earlier start if no metaserver has
	// accepted the directory since. Position is the present one.
	Origin, Position uint64
	// OriginOnly: the present position is not reported, and Position is Origin. Earlier releases register so, also a
	// process that has written since its start. Its next heartbeat has the position.
	OriginOnly bool
	// Generation rises with each start and each minute. 0: not told.
	Generation uint64
	// From is the machine of the process. It is empty when the machine is unknown: each metaserver sees another
	// address of its own machine.
	From string
}

// DirState is the last state heard of a directory. Run is its process, From the machine of the process. It is a part of a
// record in etcd.
type DirState struct {
	ID         layout.ChunkserverID `json:"id"`
	Run        uint64               `json:"run,omitempty"`
	Position   uint64               `json:"position,omitempty"`
	Generation uint64               `json:"generation,omitempty"`
	From       string               `json:"from,omitempty"`
}

// take applies the trace of the process that uses the directory. A trace that was overtaken since it was judged is
// ignored: it would put a process that has exited in the place of the running one, which would then count as a copy.
func (k *DirState) take(tr *DirReport) {
	if k.older(tr) != nil {
		return
	}
	k.Run, k.Generation = tr.Run, max(k.Generation, tr.Generation)
	k.Position = max(k.Position, tr.Position)
	if tr.From != "" {
		k.From = tr.From
	}
}

// older refuses a directory that is behind the last known state: it lacks votes and entries that the chunkserver has
// answered for.
func (k *DirState) older(tr *DirReport) error {
	at := tr.Origin
	if tr.Run == k.Run { // else the machine was set back together with the process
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

// rival is a second process that claims to be the chunkserver, while the first one may run elsewhere.
type rival struct {
	run           uint64
	address, from string
	last          time.Time
	// heard counts heartbeats of the first process since the rival came. They are heardGap apart, so a heartbeat sent
	// before the process ended counts once.
	heard   int
	heardAt time.Time
}

const (
	heardGap = 300 * time.Millisecond
	// rivalMax is the time after which a silent rival is forgotten.
	rivalMax = 3 * time.Second
)

// DataDir is the data directory of one chunkserver, as far as the cluster has heard of it.
type DataDir struct {
	DirState
	// seen is when the process was last heard in this term.
	seen  time.Time
	rival rival
	// copied is the generation at which a copy of the directory was refused, 0: none. The next generation makes the
	// copy an older one.
	copied uint64
}

// Observe applies a sign of life of the process that uses the directory.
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
	d.seen, d.rival = now, rival{}
}

// newest accepts a directory that has not come as far as others: an administrator says that there is no newer one.
func (d *DataDir) newest() { d.Position, d.Generation = 0, 0 }

// wasCopied tells whether a copy of the directory was refused, and the process has to raise its generation.
func (d *DataDir) wasCopied(generation uint64) bool { return d.copied != 0 && generation <= d.copied }

// DirClaim is the claim of a process to be the chunkserver.
type DirClaim struct {
	*DirReport
	// Address is that of the process, Recorded that of the chunkserver on record.
	Address, Recorded string
	Now               time.Time
	// Began is the begin of the metaserver's term.
	Began time.Time
	// DownAfter is the silence after which a chunkserver is down.
	DownAfter time.Duration
}

// CheckClaim decides whether a process may use the directory. apierr.Precondition: not decided yet; apierr.Denied: it must not.
func (d *DataDir) CheckClaim(c DirClaim) error {
	if err := d.older(c.DirReport); err != nil {
		return err
	}
	same := c.Address == c.Recorded && (c.From == d.From || c.From == "" || d.From == "")
	seen := d.seen
	if seen.Before(c.Began) {
		seen = c.Began
	}
	if c.Address == "" || same || c.Run != 0 && c.Run == d.Run || c.Now.Sub(seen) > c.DownAfter {
		return nil
	}
	r := &d.rival
	if c.Now.Sub(r.last) > rivalMax {
		*r = rival{run: c.Run, address: c.Address, from: c.From, heardAt: c.Now}
	}
	if r.run == c.Run && r.address == c.Address && r.from == c.From {
		if r.last = c.Now; r.heard >= 2 {
			d.copied = d.Generation
			return apierr.New(apierr.Denied, "chunkserver %d runs at %s, so the directory of the one at %s is a copy and must not serve. Stop it. "+
				"To add a chunkserver there, start it with an empty directory", d.ID, c.Recorded, c.Address)
		}
	}
	return apierr.New(apierr.Precondition, "chunkserver %d was up at %s a moment ago, and %s claims to be the same one. If it was moved, the new process is accepted "+
		"%v after the old one has stopped. If its directory was copied, stop one of them", d.ID, c.Recorded, c.Address, c.DownAfter)
}
