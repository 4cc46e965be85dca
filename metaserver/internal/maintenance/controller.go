package maintenance

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/base/iolock"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/election"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/inventory"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Tables of the store, and the keys that are not machine ids.
const (
	windowTable, upgradeKey    = "maintenance", "upgrade"
	shutdownTable, shutdownKey = "shutdown", "state"
	drainTable                 = "drain"
)

const (
	// stepEvery is the interval between two calls of Step.
	stepEvery = 250 * time.Millisecond
	// DefaultTime is how long rebuilds are suspended unless the administrator chooses a time, and timeMax is the limit.
	DefaultTime, timeMax = time.Hour, 7 * 24 * time.Hour
)

// Options configure a Controller.
type Options struct {
	Store       *metastore.Store
	Log         *zap.Logger
	Events      *events.Log
	Topology    *topology.Topology
	Credentials *auth.Credentials
	Inventory   *inventory.Inventory
	// Candidates returns the metaservers that take part in the election, the active one first.
	Candidates func() []election.Candidate
	// Local returns the id of this metaserver's machine, or "".
	Local func() string
	// Restored is true if the metadata is older than the cluster.
	Restored bool
	// Now is the clock. It defaults to time.Now.
	Now func() time.Time
}

// Controller holds the planned work during one term. It is safe for concurrent use.
type Controller struct {
	o Options
	w *metastore.Writer
	// publishing keeps an older state from overwriting a newer one in the topology. Lock order: publishing, then the
	// Writer's lock.
	publishing iolock.Mutex
	// given is the shutdown whose orders were given last, or nil. Step owns it.
	given *Shutdown

	mu struct {
		*sync.RWMutex // the Writer's
		// windows and drains are keyed like their tables.
		windows  map[string]*Window
		drains   map[string]*Drain
		shutdown *Shutdown
		// changed is the time of the last change, or the start of the term.
		changed time.Time
	}
}

// Open loads the records, and applies them to the topology.
func Open(ctx context.Context, o Options) (*Controller, error) {
	if o.Now == nil {
		o.Now = time.Now
	}
	c := &Controller{o: o}
	now := o.Now()
	c.w = metastore.NewWriter(o.Store, c.publish)
	c.mu.RWMutex = &c.w.RWMutex
	c.mu.windows = map[string]*Window{}
	c.mu.drains = map[string]*Drain{}
	c.mu.changed = now
	err := cmp.Or(
		metastore.LoadAll(ctx, o.Store, windowTable, func(key string, w *Window) error {
			w.resume(now)
			c.mu.windows[key] = w
			return nil
		}),
		metastore.LoadAll(ctx, o.Store, drainTable, func(key string, d *Drain) error {
			c.mu.drains[key] = d
			return nil
		}),
		metastore.LoadAll(ctx, o.Store, shutdownTable, func(_ string, s *Shutdown) error {
			s.resume(now)
			if s.Stopping() { // the cluster may have been off for any time
				s.end = now.Add(s.Length)
			}
			c.mu.shutdown = s
			return nil
		}),
	)
	if err == nil && o.Restored {
		err = c.forget(ctx)
	}
	c.publish()
	return c, err
}

// forget deletes the windows and the shutdown, which etcd's own backups include.
func (c *Controller) forget(ctx context.Context) error {
	for len(c.mu.windows) > 0 || c.mu.shutdown != nil {
		err := c.w.Update(ctx, func(x *metastore.Tx) error {
			c.putShutdown(x, nil)
			for key := range c.mu.windows {
				if x.Len() < metastore.BatchMax {
					c.putWindow(x, key, nil)
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// Writer returns the Writer whose transactions Claim and Release join.
func (c *Controller) Writer() *metastore.Writer { return c.w }

// Run calls Step until ctx is done, the store becomes unusable, or this metaserver has to step down.
func (c *Controller) Run(ctx context.Context, stepDown func()) error {
	step := func(ctx context.Context) error {
		return errors.Join(c.Step(ctx), c.handOver(ctx, stepDown))
	}
	return metastore.Loop{
		Every: stepEvery, Step: step,
		Log: c.o.Log, Failure: "cannot store the state of maintenance, retrying",
	}.Run(ctx)
}

// Step deletes the records that have ended, and advances a shutdown.
func (c *Controller) Step(ctx context.Context) error {
	c.publish()
	return errors.Join(c.expire(ctx), c.stepShutdown(ctx))
}

// Period is a time during which rebuilds are suspended.
type Period struct {
	SinceUnixMs int64 `json:"since_unix_ms"`
	UntilUnixMs int64 `json:"until_unix_ms"`
	// Length bounds what remains of it at the start of a term.
	Length time.Duration `json:"length"`
	// end is its end on this metaserver's monotonic clock.
	end time.Time
}

func newPeriod(now time.Time, d time.Duration) Period {
	return Period{SinceUnixMs: now.UnixMilli(), UntilUnixMs: now.Add(d).UnixMilli(), Length: d, end: now.Add(d)}
}

// resume sets the end of a period that was loaded.
func (p *Period) resume(now time.Time) {
	p.end = now.Add(min(time.UnixMilli(p.UntilUnixMs).Sub(now), p.Length))
}

// End returns when the period ends.
func (p *Period) End() time.Time { return p.end }

// Length converts the seconds of a request to the length of a period.
func Length(seconds uint64) (time.Duration, error) {
	if seconds > uint64(timeMax/time.Second) {
		return 0, apierr.New(apierr.Invalid, "rebuilds can be suspended for at most a week (168h): choose a shorter time")
	}
	return cmp.Or(time.Duration(seconds)*time.Second, DefaultTime), nil
}

// State is the planned work at one moment, without what has expired. The maps are keyed by machine id. The caller must not
// modify the records.
type State struct {
	Maintenance map[string]*Window
	// Upgrading is the id of the machine that the upgrade has claimed, or empty.
	Upgrading string
	Drains    map[string]*Drain
	// Shutdown is nil if there is none.
	Shutdown *Shutdown
}

// State returns the current state. A nil Controller has no planned work.
func (c *Controller) State() State {
	if c == nil {
		return State{}
	}
	c.mu.RLock()
	defer c.mu.RUnlock()
	now := c.o.Now()
	s := State{Maintenance: map[string]*Window{}, Drains: maps.Clone(c.mu.drains)}
	for key, w := range c.mu.windows {
		switch {
		case !now.Before(w.end):
		case key == upgradeKey:
			s.Upgrading = w.Machine
		default:
			s.Maintenance[key] = w
		}
	}
	if d := c.mu.shutdown; d != nil && now.Before(d.end) {
		s.Shutdown = d
	}
	return s
}

// Expected reports whether the machine with an id may be down as planned.
func (s *State) Expected(machine string) bool {
	if machine == "" {
		return false
	}
	shutDown := s.Shutdown != nil && slices.Contains(s.Shutdown.Machines, machine)
	return s.Maintenance[machine] != nil || s.Upgrading == machine || shutDown
}

// Avoided reports whether the machine with an id should hand over its work.
func (s *State) Avoided(machine string) bool {
	return s.Maintenance[machine] != nil || s.Drains[machine] != nil
}

// publish applies the current state to the topology.
func (c *Controller) publish() {
	c.publishing.Lock()
	defer c.publishing.Unlock()
	s := c.State()
	p := topology.Planned{Maintenance: map[layout.ChunkserverID]bool{}, Expected: map[layout.ChunkserverID]bool{}, Avoided: map[string]bool{}}
	if len(s.Maintenance) > 0 || s.Upgrading != "" {
		for id, machine := range c.o.Credentials.State().Chunkservers {
			if s.Maintenance[machine] != nil {
				p.Maintenance[layout.ChunkserverID(id)] = true
			}
			if s.Maintenance[machine] != nil || machine != "" && machine == s.Upgrading {
				p.Expected[layout.ChunkserverID(id)] = true
			}
		}
	}
	if s.Shutdown != nil {
		for _, id := range s.Shutdown.Chunkservers {
			p.Expected[id] = true
		}
	}
	p.Shutdown = s.Shutdown.Stopping()
	for machine := range s.Maintenance {
		p.Avoided[machine] = true
	}
	for machine := range s.Drains {
		p.Avoided[machine] = true
	}
	c.o.Topology.SetPlanned(p)
}

// put adds the change of a record to x. A nil record is deleted.
func put[T any](c *Controller, x *metastore.Tx, table, key string, r *T, apply func()) {
	if r == nil {
		x.Delete(table, key)
	} else {
		x.Put(table, key, r)
	}
	x.Apply(func() {
		apply()
		c.mu.changed = c.o.Now()
	})
}

// set stores r in a map, or deletes the key if r is nil.
func set[T any](m map[string]*T, key string, r *T) {
	m[key] = r
	if r == nil {
		delete(m, key)
	}
}

// record logs and records an event once x is stored.
func (c *Controller) record(x *metastore.Tx, e events.Event) {
	x.Apply(func() {
		c.o.Log.Info(string(e.Kind)+" "+e.Action, zap.String("machine", e.Machine), zap.String("text", e.Text))
		c.o.Events.Record(e)
	})
}

// machine returns the machine with a name or id.
func (c *Controller) machine(name string) (*inventory.Machine, error) {
	if found := c.o.Credentials.Find(name); found != nil {
		for _, m := range c.o.Inventory.Machines() {
			if m.ID == found.ID {
				return m, nil
			}
		}
	}
	return nil, apierr.New(apierr.NotFound, "there is no machine %q: see ashlar machine list", name)
}
