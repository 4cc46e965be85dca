package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/volume"
)

// Gateway runs the real volume client and router. The session layer is modeled.
type Gateway struct {
	process
	ID     int
	client *volume.Client
	router *chunkclient.Router
	Links  []*link
	// watch is the goroutine that notices hangs. It stands still a while before the gateway does. So the client finds
	// the hang at once, as a process does when it goes on.
	watch process
	end   context.CancelFunc

	units    map[int]*unit
	sessions map[int]*session // by initiator
	known    *reservations
	// exported is the placement in the exports of the given revision. placement is that of the latest copy in any exports.
	revision            uint64
	exported, placement *layout.Map
	// resumed is closed at the end of the handover that is under way. It is nil if there is none.
	resumed chan struct{}
	// starts counts the gateway's processes.
	starts int
}

// unit is the volume as an initiator reaches it through a gateway, for all its sessions there.
type unit struct {
	handle atomic.Pointer[volume.Handle] // a handover replaces it
	uses   int
	// Attached: the metaserver has issued an epoch for it, or a number.
	Attached bool
}

// attemptMax is how long the router waits for an answer.
const attemptMax = 1500 * time.Millisecond

func (cl *Cluster) gateway(id int) *Gateway {
	gw := &Gateway{
		process: process{cl: cl}, watch: process{cl: cl}, ID: id, Links: make([]*link, Servers), units: map[int]*unit{},
		sessions: map[int]*session{}, known: cl.Meta.state, exported: cl.Meta.placement, placement: cl.Meta.placement,
	}
	gw.start(chunkclient.Learned{})
	return gw
}

// start gives the gateway a new router and a new volume client.
func (gw *Gateway) start(learned chunkclient.Learned) {
	cl, id := gw.cl, gw.ID
	opts := chunkclient.Options{Attempt: attemptMax, Dial: gw.dial, Below: func(d time.Duration) time.Duration {
		return time.Duration(cl.Draw(uint64(id)) % uint64(d))
	}}
	if id%2 == 1 { // one request at a time for each chunkserver, so that the others wait in the gateway's queue
		opts.WindowMax = 1
	}
	router := chunkclient.NewRouter(opts)
	router.Learn(learned)
	client := volume.New(router, attacher{gw, gw.starts + 1}, 1<<20, nil)
	ctx, cancel := context.WithCancel(context.Background())
	cl.Mu.Lock()
	router.SetDirectory(directory(gw.exported))
	gw.router = router
	gw.client = client
	gw.end = cancel
	gw.starts++
	cl.Mu.Unlock()
	cl.Tasks.Go(func() { _ = client.Watch(watched{ctx, &gw.watch}) })
}

// watched is the context of a goroutine that looks at it again and again. The process p can keep the goroutine there.
type watched struct {
	context.Context
	p *process
}

func (c watched) Done() <-chan struct{} {
	c.p.Awake()
	return c.Context.Done()
}

// Noticed is the shortest hang that a gateway detects afterwards.
const Noticed = 1101 * time.Millisecond

// Hang suspends the gateway for d.
func (gw *Gateway) Hang(d time.Duration) {
	gw.cl.Logf("gateway %d hangs for %v", gw.ID, d)
	if d >= Noticed {
		gw.cl.Mu.Lock()
		gw.watch.StopLocked(Noticed + d)
		gw.cl.Mu.Unlock()
		time.Sleep(Noticed)
	}
	gw.cl.Mu.Lock()
	defer gw.cl.Mu.Unlock()
	gw.StopLocked(d)
}

// unitLocked returns the unit of an initiator.
func (gw *Gateway) unitLocked(initiator int) *unit {
	u := gw.units[initiator]
	if u == nil {
		u = &unit{}
		u.handle.Store(gw.client.Open(gw.placement, initiatorName(initiator), gw.known.access, gw.newProof))
		gw.units[initiator] = u
		u.handle.Load().Prepare()
	}
	return u
}

func (gw *Gateway) newProof() volume.Proof { return &proof{gw: gw} }

func initiatorName(initiator int) string { return strconv.Itoa(initiator) }

// answered notes that the metaserver has issued an epoch or a number for an initiator's unit. With that the unit can
// go on without a metaserver, if the process that asked is still running.
func (gw *Gateway) answered(start, initiator int) {
	gw.cl.Mu.Lock()
	defer gw.cl.Mu.Unlock()
	if u := gw.units[initiator]; u != nil && start == gw.starts {
		u.Attached = true
	}
}

// forgetOneIn: one in so many units without a session is forgotten, as all are when a gateway starts again.
const forgetOneIn = 4

// release ends the use of a unit by a session.
func (gw *Gateway) release(initiator int, u *unit) {
	gw.cl.Mu.Lock()
	u.uses--
	last := u.uses == 0
	gw.cl.Mu.Unlock()
	if !last || u.handle.Load().Doubt() && gw.cl.Draw(uint64(initiator))%forgetOneIn > 0 {
		return
	}
	gw.cl.Mu.Lock()
	forget := u.uses == 0 && gw.units[initiator] == u
	if forget {
		delete(gw.units, initiator)
	}
	gw.cl.Mu.Unlock()
	if forget {
		u.handle.Load().Revoke(volume.ErrStaleEpoch)
	}
}

// learn takes over reservations, unless the gateway knows newer ones.
func (gw *Gateway) learn(now *reservations) {
	gw.cl.Mu.Lock()
	var all []*unit
	if now.version > gw.known.version {
		gw.known = now
		for _, i := range slices.Sorted(maps.Keys(gw.units)) {
			all = append(all, gw.units[i])
		}
	}
	gw.cl.Mu.Unlock()
	for _, u := range all {
		u.handle.Load().SetAccess(now.access)
	}
}

// perform judges a command and executes it. It begins anew when the reservations have changed meanwhile.
func (gw *Gateway) perform(ctx context.Context, c *Command) outcome {
	for asked := false; ; {
		gw.cl.Mu.Lock()
		known := gw.known
		handle := c.Session.Unit.handle.Load()
		gw.cl.Mu.Unlock()
		if known.barred[c.Initiator] && c.Kind != 0 {
			if asked {
				return outcome{Status: Conflict}
			}
			asked = true
			if err := gw.refresh(ctx); err != nil {
				return outcome{finding: err}
			}
			continue
		}
		gw.cl.Mu.Lock()
		c.Tries++
		gw.cl.Mu.Unlock()
		out := c.do(gw.cl.opts.Bug.bind(ctx, known), handle)
		if !errors.Is(out.finding, volume.ErrAccessChanged) {
			return out
		}
		if err := gw.refresh(ctx); err != nil {
			return outcome{finding: err}
		}
	}
}

// refresh reads the reservations anew.
func (gw *Gateway) refresh(ctx context.Context) error {
	now, err := gw.cl.Meta.read(ctx, gw)
	if err == nil {
		gw.learn(now)
	}
	return err
}

// status is the answer to a command.
type status uint8

// The statuses.
const (
	Good status = iota
	Miscompare
	Conflict
	// Unsure: the path moved or the disks are full, and the command may already have been executed.
	Unsure
)

type outcome struct {
	Status status
	Seen   []uint32
	// acknowledge tells the store whether the initiator has the answer to a compare and write that was done.
	acknowledge func(received bool)
	// finding is the reason why there is no answer: the command's context has ended, or something is wrong.
	finding error
}

// do executes the command at the store.
func (c *Command) do(ctx context.Context, h *volume.Handle) (out outcome) {
	off := int64(c.First) * layout.BlockSize
	data := make([]byte, c.N*layout.BlockSize)
	switch c.Kind {
	case 0:
		out.finding = h.ReadAt(ctx, data, off)
		for i := range c.N {
			out.Seen = append(out.Seen, number(data[i*layout.BlockSize:]))
		}
	case copyset.OpWrite:
		if c.Value == 0 {
			out.finding = h.Discard(ctx, off, int64(len(data)))
			break
		}
		for i := range c.N {
			put(data[i*layout.BlockSize:], c.Value)
			putTry(data[i*layout.BlockSize:], c)
		}
		out.finding = h.WriteAt(ctx, data, off)
	default:
		old, now := data[:copyset.SectorSize], data[copyset.SectorSize:2*copyset.SectorSize]
		put(old, c.Expect)
		put(now, c.Value)
		out.acknowledge, out.finding = h.CompareAndWrite(ctx, old, now, off)
		if out.finding != nil {
			out.acknowledge = nil
		}
	}
	switch {
	case errors.As(out.finding, new(*volume.MiscompareError)):
		return outcome{Status: Miscompare}
	case errors.Is(out.finding, volume.ErrStaleEpoch), errors.Is(out.finding, volume.ErrNoSpace):
		return outcome{Status: Unsure}
	case out.finding != nil && !errors.Is(out.finding, volume.ErrAccessChanged) && ctx.Err() == nil:
		out.finding = fmt.Errorf("%v failed: %w", c, out.finding)
	}
	return out
}
