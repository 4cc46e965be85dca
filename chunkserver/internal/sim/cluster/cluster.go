// Package cluster simulates a cluster of chunkservers with its metaserver and clients. Time, network and disks are
// simulated. The code under test is the real copyset, multiraft, groupcommit, raftlog, and blockstore with its index.
//
//	Client ──┐                                        ┌── vfstest.Mem: a crash loses any part of the unsynced writes
//	         ├─ Network ── multiraft.Host ── raftlog, │
//	Process ─┘  (port)     on processScheduler        blockstore ── Pebble over a file system that forgets unsynced writes
//	                             │
//	                             └─ tasks: coroutines, of which one runs until it waits (package sched)
//
// A Node is a chunkserver with its disk, and a Process is that chunkserver from a start to a crash. Metaserver issues
// the orders that create and replace peers, and Pair those for a copyset with two replicas. Client, Ring, Cutter,
// Cloner, Scatterer and Ager generate the load.
// Faults, checks and deliberate bugs attach through Hooks.
//
// # Reproducible runs
//
// Each goroutine of a chunkserver is a coroutine (iter.Pull). When one blocks, package loop picks the next from the
// runnable ones. When none is runnable, time advances to the next timer or packet. Every choice comes from the seed.
// Raft draws its election timeouts from crypto/rand, which the tests seed too (testing/cryptotest).
//
// Pebble has its own goroutines, which do not affect the run. A checkpoint waits for Pebble's flush within one step, so
// a crash comes either before the flush or after it, with the flushed data. Pebble's own crash states are tested in
// storage/blockstore.
//
// # Not simulated
//
// The gRPC services, the metaserver's decisions other than takeovers, and the defragmenter's schedule have other tests.
// A disk leaves the simulation if the log's last acknowledged write is damaged at a crash, because package raftlog
// cannot distinguish that from a torn tail.
package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/loop"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Cluster is the simulated system. Only one task runs in it at a time.
type Cluster struct {
	*loop.Loop
	opts      Options
	Plan      *Plan
	hooks     *Hooks
	dying     []*Process
	Dice      *rand.Rand // all but the tasks, the network, the disks and the clients
	Net       *Network
	Nodes     []*Node
	Clients   []*Client
	Older     *Node // the chunkserver whose disk is an older copy, or nil
	Finding   error // the first broken promise
	Stats     Stats
	Lull      time.Duration // until then the clients rest
	Quiet     bool          // no faults any more
	allSlow   bool          // each log sync takes about Plan.AllSlow
	over      bool          // crashed chunkservers stay down
	Sets      []*Copyset
	Meta      *Metaserver
	Ring      *Ring // nil without cuts, as Cutter is
	Cutter    *Cutter
	Scatterer *Scatterer              // nil without Plan.CatchUps
	Ager      *Ager                   // nil without Plan.Aging
	Supplier  *Supplier               // nil without Plan.Fills
	Salvage   *Salvage                // nil without one
	Pair      *Pair                   // nil without Plan.Pair
	access    layout.AccessGeneration // of new clients; a salvage raises it
	Ctx       context.Context         //nolint:containedctx // never ends
	values    uint32
	Epochs    map[layout.InitiatorID]layout.Epoch // the newest of each client
	logf      func(format string, args ...any)

	slowSpareSyncs int // the syncs of spare log segments while allSlow was set
}

func (cl *Cluster) rand(s stream, n uint64) *rand.Rand { return random(cl.opts.Seed, s, n) }

// Find reports a violation. Only the first is kept.
func (cl *Cluster) Find(format string, args ...any) {
	if cl.Finding == nil {
		cl.Finding = fmt.Errorf("at %v: "+format, append([]any{cl.Now}, args...)...)
		cl.Halt()
		cl.Say("FOUND %v", cl.Finding)
		cl.show()
	}
}

// wrong reports an error that the loop finds.
func (cl *Cluster) wrong(err error) {
	var p *loop.PanicError
	if errors.As(err, &p) {
		cl.Say("%s", p.Stack)
	}
	cl.Find("%w", err)
}

// show logs the state of all peers.
func (cl *Cluster) show() {
	if cl.logf == nil {
		return
	}
	for _, n := range cl.Nodes {
		if n.Process == nil || n.Process.Host == nil {
			cl.Say("chunkserver %d is down", n.ID)
			continue
		}
		for _, r := range n.Process.Host.Reports() {
			last := uint64(0)
			if lg, ok := n.Process.Log.Group(r.Copyset); ok {
				last, _ = lg.LastIndex() // 0 when it cannot be told
			}
			cl.Say("chunkserver %d: copyset %d peer %d term %d leader %d applied %d commit %d last %d match %v members %v: %v",
				n.ID, r.Copyset, r.Peer, r.Term, r.LeaderPeer, r.Applied, r.Commit, last, r.Match, r.Members.Conf, r.Err)
		}
	}
}

// Say adds a line to the trace.
func (cl *Cluster) Say(format string, args ...any) {
	if cl.logf != nil {
		cl.logf("%9.4f "+format, append([]any{cl.Now.Seconds()}, args...)...)
	}
}

// between runs between two steps.
func (cl *Cluster) between() {
	cl.bury()
	if cl.Pair != nil {
		cl.Pair.followMembers()
	}
	if cl.Finding == nil {
		cl.hooks.Stepped()
	}
}

// bury ends the tasks of crashed chunkservers and closes their files.
func (cl *Cluster) bury() {
	for len(cl.dying) > 0 {
		p := cl.dying[0]
		cl.dying = cl.dying[1:]
		cl.End(p)
		if !cl.Broken {
			p.close()
		}
	}
}

// Finish ends all tasks.
func (cl *Cluster) Finish() {
	cl.over = true
	for _, n := range cl.Nodes {
		if n.Process != nil {
			n.Process.Crash()
		}
	}
	cl.bury()
	cl.Close()
}

// processScheduler runs the goroutines of a chunkserver as tasks of the cluster.
type processScheduler struct{ p *Process }

func (s processScheduler) Now() time.Duration { return s.p.Clock() }
func (s processScheduler) Go(f func())        { s.p.Node.Cluster.Spawn(s.p, taskHost, f) }
func (s processScheduler) Park(ready func() bool, until time.Duration) {
	s.p.Node.Cluster.Park(ready, until)
}

// Waiter waits for the reply to a proposal.
type Waiter struct {
	done  bool
	reply multiraft.Reply
}

// Done implements multiraft.Waiter.
func (a *Waiter) Done(r multiraft.Reply) {
	a.done = true
	a.reply = r
}

// Some returns a random chunkserver.
func (cl *Cluster) Some() *Node { return cl.Nodes[cl.Dice.IntN(len(cl.Nodes))] }

// Within draws a duration of at most d.
func (cl *Cluster) Within(d time.Duration) time.Duration {
	return 1 + time.Duration(cl.Dice.Int64N(int64(d)))
}

// Trio returns a copyset's leader and two others of its chunkservers; ok is false when there is no leader.
func (cl *Cluster) Trio(s *Copyset) (lead, a, b *Node, ok bool) {
	for _, id := range s.Where() {
		n := cl.Nodes[id-1]
		switch {
		case lead == nil && n.Process != nil && n.Process.Host != nil && n.Process.Host.Group(s.ID) != nil && n.Process.Host.Group(s.ID).Leading():
			lead = n
		case a == nil:
			a = n
		default:
			b = n
		}
	}
	return lead, a, b, lead != nil && a != nil && b != nil
}

// Options of a cluster.
type Options struct {
	// Seed decides every random choice, and Plan has those that are made at the start.
	Seed uint64
	Plan *Plan
	// CrashAt, if not 0, crashes the first chunkserver at that disk modification, counted from its first start. With
	// CrashLate, the crash follows the modification.
	CrashAt   int
	CrashLate bool
	// Log, if not nil, receives the events of the run.
	Log func(format string, args ...any)
	// Hooks attach faults, checks and deliberate bugs.
	Hooks *Hooks
}

// New creates the chunkservers and the copysets. Start starts them.
func New(opts Options) *Cluster {
	cl := &Cluster{
		opts: opts, Plan: opts.Plan, hooks: opts.Hooks, logf: opts.Log, Ctx: context.Background(),
		Epochs: map[layout.InitiatorID]layout.Epoch{}, access: access,
	}
	if cl.Plan.Twins {
		cl.values = twinValues
	}
	cl.Meta = &Metaserver{Cluster: cl}
	cl.Loop = loop.New(time.Second, cl.rand(tasksStream, 0), cl.between, cl.wrong)
	cl.Dice = cl.rand(diceStream, 0)
	cl.Net = &Network{cl: cl, rng: cl.rand(networkStream, 0)}
	for range cl.Plan.Nodes {
		cl.addNode()
	}
	for i := range cl.Plan.Copysets {
		cl.Sets = append(cl.Sets, cl.makeSet(i))
	}
	if cl.Plan.Pair {
		cl.Pair = newPair(cl)
	}
	return cl
}

// addNode adds a chunkserver with an empty disk.
func (cl *Cluster) addNode() *Node {
	i := len(cl.Nodes)
	n := &Node{
		Cluster: cl, ID: layout.ChunkserverID(i + 1), Rand: cl.rand(diskStream, uint64(i)), Slow: cl.Plan.Slow,
		Erased: map[PeerName]bool{},
	}
	n.Format()
	n.Clock = loop.Clock{Since: cl.Now, Base: time.Duration(1 + n.Rand.Int64N(int64(time.Hour))), Rate: 0.96 + 0.08*n.Rand.Float64()}
	cl.hooks.Added(n)
	cl.Nodes = append(cl.Nodes, n)
	return n
}

// addClient adds a client that has done nothing yet.
func (cl *Cluster) addClient(id int) *Client {
	c := newClient(cl, id)
	cl.Clients = append(cl.Clients, c)
	return c
}

// makeSet makes a copyset on random chunkservers.
func (cl *Cluster) makeSet(i int) *Copyset {
	s := &Copyset{
		ID: layout.CopysetID(i + 7), Chunk: layout.ChunkID{Volume: Volume, Index: uint32(i)},
		Members: map[layout.PeerID]layout.ChunkserverID{}, joined: map[layout.PeerID]layout.ChunkserverID{}, gone: map[layout.PeerID]bool{},
	}
	for _, at := range cl.Dice.Perm(len(cl.Nodes))[:cl.Plan.Replicas] {
		id := cl.Nodes[at].ID
		s.Members[layout.PeerID(id)*10+layout.PeerID(i)] = id
	}
	return s
}

// founded reports whether all copysets have all their peers.
func (cl *Cluster) founded() bool {
	for _, s := range cl.Sets {
		for _, id := range s.Members {
			p := cl.Nodes[id-1].Process
			if p == nil || p.Host == nil || p.Host.Group(s.ID) == nil {
				return false
			}
		}
	}
	return true
}

// Replicas returns the chunkservers whose replicas of a copyset must be identical.
func (cl *Cluster) Replicas(s *Copyset) []*Process {
	var ls []*Process
	for _, id := range s.Where() {
		if n := cl.Nodes[id-1]; !n.out(s) {
			ls = append(ls, n.Process)
		}
	}
	return ls
}

// Start starts the chunkservers, waits until the copysets have all their peers, and starts the clients. It returns
// false when that takes longer than limit.
func (cl *Cluster) Start(limit time.Duration) bool {
	for _, n := range cl.Nodes {
		n.Start()
	}
	if !cl.Until(cl.Now+limit, cl.founded) {
		cl.Find("the copysets are not founded")
		return false
	}
	for i := range cl.Plan.Clients {
		c := cl.addClient(i + 1)
		cl.Spawn(nil, "client", func() { c.run(cl.Plan.Operations) })
	}
	return true
}

// Done reports whether the clients have done all their operations.
func (cl *Cluster) Done() bool {
	return !slices.ContainsFunc(cl.Clients, func(c *Client) bool { return !c.Done })
}
