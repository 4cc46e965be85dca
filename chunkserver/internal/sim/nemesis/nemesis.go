// Package nemesis injects faults into a simulated cluster. The run's plan (cluster.Plan) determines which may occur.
//
//   - Chunkservers crash before or after a write or sync, or at any other moment, alone or all together. Some unsynced
//     writes are lost, or torn at sector boundaries.
//   - Packets are lost, duplicated, delayed and reordered. Links are cut in one or both directions, or flap.
//   - In some runs the links of chunkservers are rated as late or down, so that leaders step down (links.go).
//   - Processes are suspended and resumed. Clocks drift within the lease's allowance, and jump forward.
//   - Virtual machines are paused with their clocks and gateways. A leader may be replaced meanwhile (pause.go).
//   - Disks are slow, or temporarily full (full.go). In some runs all take seconds for a sync (cluster/slow.go).
//   - Leadership moves, and peers are replaced. Followers fall so far behind that they need raft snapshots.
//   - Raft snapshots are interrupted by resets, by crashes of either end and by leader changes. In some runs followers are
//     absent again and again (catchup.go).
//   - A gateway hangs, and delivers a command after another gateway has started a new epoch.
//   - In some runs disks are faulty (disk.go). Those of one, two or all chunkservers flip bits, lose or misdirect
//     writes, or fail reads. Or one disk fails a write or a sync, or flips bits in its log or index.
//   - In some runs all reads of a data file fail for some seconds, although its data is intact (disk.go).
//   - In some runs slow syncs, cut links, crashes and read errors begin around each membership change (changes.go).
//   - In some runs many blocks of a follower are damaged at rest, so that it lags while it repairs them (rot.go).
//   - A peer with a failed disk is replaced by one on another chunkserver. At that moment a remaining peer may restart,
//     in contact only with the replaced one (Relapse).
//   - In a duel, a leader is cut off, suspended, or transfers its leadership while the others hold an election
//     (duel.go). Clients read from the old leader as fast as it responds.
//   - In some runs chunkservers start without a metaserver, one of them with a stale copy of its disk (older.go).
//   - With two replicas, metaservers fail over, lose heartbeats and responses, and order takeovers without a reason. Their
//     metadata is restored while the old etcd keeps running. Replicas move, and their number changes (pair.go).
//
// Nemesis injects faults at random times, and Heal ends them all. Disks injects the faults that disks produce on their
// own.
package nemesis

import (
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/cluster"
	"github.com/ashlar-storage/ashlar/internal/base/linkquality"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// nemesisMin is the shortest pause between two faults.
	nemesisMin = 20 * time.Millisecond
	// armMax is the largest number of disk changes until an ordered crash.
	armMax = 60
	// cutMax is the longest time of a partition, pauseMax that of a stopped process.
	cutMax   = 3 * time.Second
	pauseMax = 4 * time.Second
	skipMax  = 20 * time.Second
	slowMax  = 400 * time.Millisecond
	farMax   = 3 * time.Second
	flaps    = 8
	flapMax  = 250 * time.Millisecond
	// relapseMin is the least time that two members have to elect each other while they are cut off.
	relapseMin = 2 * time.Second
)

// Nemesis injects the faults of a run.
type Nemesis struct {
	*cluster.Cluster
	duels int
	disks *Disks
	// disturbances counts the changes that were disturbed.
	disturbances int
	// appendsLeft counts the messages with entries that a link may carry before it fails.
	appendsLeft map[link]int
	// ratings has the quality of the links of each chunkserver.
	ratings [cluster.NodesMax + 1]linkquality.Level
	// backups has the metadata of a copyset with two replicas at earlier times, and disturbed the orders that DisturbOrder has seen.
	backups   []cluster.Metadata
	disturbed map[cluster.Order]bool
}

// New returns the nemesis of a cluster. Disks fail by themselves.
func New(cl *cluster.Cluster, d *Disks) *Nemesis {
	return &Nemesis{Cluster: cl, disks: d, appendsLeft: map[link]int{}, disturbed: map[cluster.Order]bool{}}
}

// Run injects one fault after another until Heal is called.
func (x *Nemesis) Run() {
	for {
		x.Sleep(nemesisMin + time.Duration(x.Dice.Int64N(int64(x.Plan.NemesisMax-nemesisMin))))
		if x.Quiet {
			return
		}
		x.fault()
	}
}

// kinds is the number of cases of fault. With another number, each seed has other faults.
const kinds = 26

// fault causes one fault. Faults that take time go on beside the next ones.
func (x *Nemesis) fault() {
	n := x.Some()
	x.Stats.Faults++
	kind := x.Dice.IntN(kinds)
	if x.Plan.Gentle && kind < 5 {
		return
	}
	switch kind {
	case 0, 1, 2: // at a write or sync
		if n.Process != nil {
			n.Process.CrashIn = 1 + x.Dice.IntN(armMax)
			x.Say("chunkserver %d is to crash in %d changes", n.ID, n.Process.CrashIn)
		}
	case 3:
		crash(n)
	case 4:
		if x.Dice.IntN(3) == 0 {
			x.Say("power cut")
			x.Stats.PowerCuts++
			for _, n := range x.Nodes {
				crash(n)
			}
		}
	case 5, 6, 7:
		x.partition(n)
	case 8:
		x.Net.Loss = float64(x.Dice.IntN(30)) / 100
		x.Net.Dup = float64(x.Dice.IntN(20)) / 100
		x.After(x.Within(cutMax), func() { x.Net.Loss, x.Net.Dup = 0, 0 })
	case 9:
		x.Net.Far = x.Within(farMax)
		x.After(x.Within(cutMax), func() { x.Net.Far = 0 })
	case 10, 11:
		if n.Virtual() && x.Dice.IntN(2) == 0 {
			n.Pause(x.Within(pauseMax))
		} else {
			x.pause(n)
		}
	case 12:
		n.Clock.Skip(x.Now, x.Within(skipMax))
		x.Stats.Skips++
	case 13:
		n.Slow = x.Within(slowMax)
		x.After(x.Within(cutMax), func() { n.Slow = x.Plan.Slow })
	case 14:
		x.forgets(x.Sets[x.Dice.IntN(len(x.Sets))])
	case 15:
		x.wakes(x.Sets[x.Dice.IntN(len(x.Sets))])
	case 16, 17, 18: // a leader loses its followers
		for _, id := range x.Sets[x.Dice.IntN(len(x.Sets))].Where() {
			if p := x.Nodes[id-1].Process; p != nil && p.Host != nil && x.leads(p) {
				x.Say("chunkserver %d, a leader, is alone", id)
				x.isolate(p.Node)
				break
			}
		}
	case 19:
		x.disks.fill(n)
	case 20:
		x.CompareReplicas(x.Sets[x.Dice.IntN(len(x.Sets))])
	case 21, 22:
		if x.Pair != nil {
			x.drawDuel(x.Pair.Set, x.depose)
		} else if !x.Plan.Salvage { // its clients would outlive their access
			x.drawDuel(x.Sets[x.Dice.IntN(len(x.Sets))], x.duel)
		}
	default:
		x.lead(n)
	}
}

// leads reports whether the chunkserver leads a copyset.
func (x *Nemesis) leads(p *cluster.Process) bool {
	for _, s := range x.Sets {
		if g := p.Host.Group(s.ID); g != nil && g.Leading() {
			return true
		}
	}
	return false
}

// forgets has a follower crash and start again at once while another one, cut off from the leader, campaigns. The
// first must keep its promise to the leader.
func (x *Nemesis) forgets(s *cluster.Copyset) {
	lead, a, b, ok := x.Trio(s)
	if !ok {
		return
	}
	x.Say("chunkserver %d is cut off from %d, %d will start again", b.ID, lead.ID, a.ID)
	x.Stats.Partitions++
	x.Net.Cut[lead.ID][b.ID], x.Net.Cut[b.ID][lead.ID] = true, true
	at := time.Second + x.Within(cutMax/2)
	x.Lull = x.Now + at
	x.After(at, func() {
		if a.Process != nil && !x.Quiet {
			a.Process.Crash()
			x.After(time.Millisecond, a.Start)
		}
	})
	x.After(at+x.Within(cutMax), func() { x.Net.Cut = [cluster.NodesMax + 1][cluster.NodesMax + 1]bool{} })
}

// wakes stops the followers of a leader, and cuts the leader off when they go on.
func (x *Nemesis) wakes(s *cluster.Copyset) {
	lead, a, b, ok := x.Trio(s)
	if !ok || a.Process == nil || b.Process == nil {
		return
	}
	x.Say("chunkservers %d and %d are stopped together", a.ID, b.ID)
	d := x.Within(pauseMax / 2)
	for _, p := range []*cluster.Process{a.Process, b.Process} {
		x.Stats.Pauses++
		p.Paused = true
		x.After(d+x.Within(cluster.Latency), func() { p.Paused = false })
	}
	x.After(d+x.Within(4*cluster.Latency), func() { x.isolate(lead) })
}

// isolate cuts a chunkserver off from the others, but not from the clients, for a while.
func (x *Nemesis) isolate(n *cluster.Node) {
	if x.Quiet {
		return
	}
	x.Stats.Partitions++
	for other := 1; other <= len(x.Nodes); other++ {
		x.Net.Cut[n.ID][other], x.Net.Cut[other][n.ID] = true, true
	}
	x.After(x.Within(cutMax), func() { x.Net.Cut = [cluster.NodesMax + 1][cluster.NodesMax + 1]bool{} })
}

// partition cuts links for a while: of one chunkserver, of a pair, one way only, or again and again.
func (x *Nemesis) partition(n *cluster.Node) {
	x.Stats.Partitions++
	before := x.Net.Cut
	a := int(n.ID)
	b := x.Dice.IntN(len(x.Nodes) + 1)
	kind := x.Dice.IntN(6)
	cut := func() {
		for other := range len(x.Nodes) + 1 {
			switch kind {
			case 0, 1: // alone; 1: the clients still reach it
				if kind == 0 || other != cluster.Outside {
					x.Net.Cut[a][other], x.Net.Cut[other][a] = true, true
				}
			case 2:
				x.Net.Cut[a][other] = true
			case 3:
				x.Net.Cut[other][a] = true
			}
		}
		if kind >= 4 && a != b {
			x.Net.Cut[a][b] = true
			x.Net.Cut[b][a] = kind == 4
		}
	}
	x.Say("partition %d of chunkserver %d", kind, n.ID)
	cut()
	if x.Dice.IntN(4) > 0 {
		x.After(x.Within(cutMax), func() { x.Net.Cut = [cluster.NodesMax + 1][cluster.NodesMax + 1]bool{} })
		return
	}
	at := time.Duration(0)
	for i := range flaps {
		at += x.Within(flapMax)
		x.After(at, func() {
			if x.Quiet {
				return
			}
			x.Net.Cut = before
			if i%2 == 1 && i < flaps-1 {
				cut()
			}
		})
	}
}

// pause stops a process and lets it go on later, as SIGSTOP and SIGCONT do.
func (x *Nemesis) pause(n *cluster.Node) {
	p := n.Process
	if p == nil || p.Paused {
		return
	}
	x.Stats.Pauses++
	x.Say("chunkserver %d is stopped", n.ID)
	p.Paused = true
	x.After(x.Within(pauseMax), func() {
		x.Say("chunkserver %d goes on", n.ID)
		p.Paused = false
	})
}

// lead moves the leadership of a copyset.
func (x *Nemesis) lead(n *cluster.Node) {
	if n.Process == nil || n.Process.Host == nil {
		return
	}
	p := n.Process
	s := x.Sets[x.Dice.IntN(len(x.Sets))]
	kind := x.Dice.IntN(2)
	var to layout.PeerID
	for i, p := range cluster.SortedPeers(s.Members) {
		if i == 0 || x.Dice.IntN(2) == 0 {
			to = p
		}
	}
	x.Spawn(p, "lead", func() {
		g := p.Host.Group(s.ID)
		if g == nil {
			return
		}
		x.Stats.Transfers++
		switch kind { // an error means that the peer does not lead, or that the other cannot
		case 0:
			if x.Dice.IntN(2) == 0 { // the old leader does not hear of the new one
				x.After(x.Within(4*cluster.Latency), func() { x.isolate(n) })
			}
			_ = g.TransferLeader(x.Ctx, to)
		default:
			_ = g.Yield(x.Ctx)
		}
	})
}

// Heal ends all faults.
func (x *Nemesis) Heal() {
	x.Say("no faults any more")
	x.Quiet = true
	x.Net.Heal()
	if x.Pair != nil {
		x.healMetaservers()
	}
	for _, n := range x.Nodes {
		n.Slow = 0
		n.Resume()
		x.disks.room(n)
		if n.Process != nil {
			n.Process.Paused = false
			n.Process.CrashIn = 0
			n.Process.CrashLate = false
		}
	}
}

// Relapse restarts a remaining member, in contact only with the replaced one. These two are a majority of the old
// membership, to which the restarted member must not revert. The other members continue.
func (x *Nemesis) Relapse(s *cluster.Copyset, c *cluster.Replacement, lead *cluster.Node) {
	if x.Quiet || c.Gone != c.Old || x.Dice.IntN(2) == 0 {
		return
	}
	old := x.Nodes[s.At(c.Old)-1]
	for _, p := range s.Peers() {
		n := x.Nodes[s.At(p)-1]
		if n == lead || n == old || p == c.Peer || n.Process == nil {
			continue
		}
		x.Say("copyset %d: chunkserver %d starts again, alone with %d", s.ID, n.ID, old.ID)
		x.Stats.Partitions++
		for _, other := range x.Nodes {
			if other != n && other != old {
				x.cut(n, other)
				x.cut(old, other)
			}
		}
		n.Process.Crash()
		x.After(time.Millisecond, n.Start)
		x.After(relapseMin+x.Within(cutMax), func() { x.Net.Cut = [cluster.NodesMax + 1][cluster.NodesMax + 1]bool{} })
		return
	}
}
