package upgrade

import (
	"context"
	"crypto/rand"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

const table, key = "upgrade", "current"

const (
	// stepEvery is the interval between steps.
	stepEvery = 250 * time.Millisecond
	// claimFor is how long a machine's restart counts as planned if no controller renews the claim, which it does at
	// intervals of claimEvery.
	claimFor, claimEvery = 10 * time.Minute, time.Minute
)

// Zones excludes maintenance in other zones while a machine restarts, and holds back its alarms and rebuilds.
type Zones interface {
	Writer() *metastore.Writer
	Claim(x *metastore.Tx, machine string, d time.Duration) error
	Release(x *metastore.Tx)
}

// Orders sends orders to supervisors, as inventory.Inventory does.
type Orders interface {
	Give(machine string, o *metav1.MachineOrder)
	Withdraw(machine, order string)
}

// Options are the dependencies of a Controller.
type Options struct {
	Store  *metastore.Store
	Log    *zap.Logger
	Events *events.Log
	Zones  Zones
	Orders Orders
	// Restored is true if the metadata is older than the cluster.
	Restored bool
}

// Controller runs upgrades during one term. It is safe for concurrent use. A nil Controller has had no upgrade.
type Controller struct {
	o Options
	w *metastore.Writer

	// record and text are guarded by the Writer's lock.
	record *Record
	text   string

	// The Writer's turn guards the other fields.
	timers Timers
	// claimed is when the claim of the current machine was last stored in this term.
	claimed time.Time
	// raised is true once the feature level may have risen. The term is then about to end.
	raised bool
}

// Open loads the record.
func Open(ctx context.Context, o Options) (*Controller, error) {
	c := &Controller{o: o, w: o.Zones.Writer(), record: &Record{}}
	err := metastore.LoadAll(ctx, o.Store, table, func(k string, r *Record) error {
		if k == key {
			c.record = r
		}
		return nil
	})
	if err == nil && o.Restored {
		err = c.forget(ctx)
	}
	return c, err
}

// Record returns the current or last upgrade. The caller must not modify it.
func (c *Controller) Record() *Record {
	if c == nil {
		return &Record{}
	}
	c.w.RLock()
	defer c.w.RUnlock()
	return c.record
}

// Progress returns the API message of the current or last upgrade, or nil if there has been none.
func (c *Controller) Progress(observe func() *Cluster) *metav1.UpgradeProgress {
	if c.Record().State == "" {
		return nil
	}
	c.w.RLock()
	r, text := c.record, c.text
	c.w.RUnlock()
	return progress(r, observe(), text)
}

// Run takes steps until ctx is done or the term ends.
func (c *Controller) Run(ctx context.Context, observe func() *Cluster) error {
	step := func(ctx context.Context) error {
		err := c.step(ctx, observe)
		if err != nil && !metastore.Final(err) && ctx.Err() == nil {
			c.setText("The progress cannot be stored: " + phrase(err.Error()) + ".")
		}
		return err
	}
	return metastore.Loop{
		Every: stepEvery, Step: step,
		Log: c.o.Log, Failure: "cannot store the progress of the upgrade, retrying",
	}.Run(ctx)
}

// step executes one Step.
func (c *Controller) step(ctx context.Context, observe func() *Cluster) error {
	if r := c.Record(); r.State != Running && !r.Busy() && r.Order == "" {
		return nil
	}
	return c.w.Update(ctx, func(x *metastore.Tx) error {
		r := c.record
		cluster := observe()
		d := Step(r, cluster, c.timers)
		c.timers = d.Timers
		if d.Order != nil {
			c.o.Orders.Give(r.Machine, d.Order)
		} else {
			c.o.Orders.Withdraw(r.Machine, r.Order)
		}
		if d.Record != nil {
			return c.put(x, d.Record, cluster)
		}
		c.setText(d.Text)
		if r.Busy() && cluster.Now.Sub(c.claimed) >= claimEvery && c.o.Zones.Claim(x, r.Machine, claimFor) == nil { // Risks shows a refusal
			x.Apply(func() { c.claimed = cluster.Now })
		}
		return nil
	})
}

func (c *Controller) setText(text string) {
	c.w.Lock()
	defer c.w.Unlock()
	c.text = text
}

// put stores a record, and claims or releases the current machine with it.
func (c *Controller) put(x *metastore.Tx, next *Record, cluster *Cluster) error {
	old := c.record
	switch {
	case next.Busy() && !old.Busy():
		if err := c.o.Zones.Claim(x, next.Machine, claimFor); err != nil {
			return err
		}
		x.Apply(func() { c.claimed = cluster.Now })
	case old.Busy() && !next.Busy():
		c.o.Zones.Release(x)
		c.o.Orders.Withdraw(old.Machine, old.Order)
	}
	x.Put(table, key, next)
	x.Apply(func() {
		c.record = next
		if next.Phase != old.Phase || !next.Busy() {
			c.text = ""
		}
		for _, e := range changes(old, next, cluster) {
			c.o.Events.Record(e)
			c.o.Log.Info("upgrade", zap.String("action", e.Action), zap.String("text", e.Text))
		}
	})
	return nil
}

// change executes a command.
func (c *Controller) change(ctx context.Context, observe func() *Cluster, command func(*Record, *Cluster) (*Record, error)) error {
	return c.w.Update(ctx, func(x *metastore.Tx) error {
		if c.raised {
			return metastore.ErrFenced
		}
		cluster := observe()
		next, err := command(c.record, cluster)
		if err != nil || next == c.record {
			return err
		}
		return c.put(x, next, cluster)
	})
}

// Start begins an upgrade to the installed version, or continues one.
func (c *Controller) Start(ctx context.Context, observe func() *Cluster, q *metav1.StartUpgradeRequest) error {
	return c.change(ctx, observe, func(r *Record, cluster *Cluster) (*Record, error) {
		return start(r, cluster, q, "upgrade-"+rand.Text())
	})
}

// Pause starts no further machine.
func (c *Controller) Pause(ctx context.Context, observe func() *Cluster) error {
	return c.change(ctx, observe, func(r *Record, _ *Cluster) (*Record, error) { return pause(r) })
}

// Resume continues a paused or stopped upgrade.
func (c *Controller) Resume(ctx context.Context, observe func() *Cluster) error {
	return c.change(ctx, observe, func(r *Record, _ *Cluster) (*Record, error) { return resume(r) })
}

// Cancel ends an upgrade after the current machine.
func (c *Controller) Cancel(ctx context.Context, observe func() *Cluster) error {
	return c.change(ctx, observe, func(r *Record, cluster *Cluster) (*Record, error) { return cancel(r, cluster.Now.UnixMilli()) })
}

// RaiseLevel calls raise unless an upgrade is in progress, or a machine could not start at the newest level. No upgrade
// starts in this term after it has succeeded.
func (c *Controller) RaiseLevel(ctx context.Context, observe func() *Cluster, raise func(context.Context) error) error {
	if c == nil {
		return raise(ctx)
	}
	return c.w.Update(ctx, func(*metastore.Tx) error {
		if why, remedy := Unfinished(c.record, observe()); why != "" {
			return apierr.New(apierr.Precondition, "the upgrade cannot be finished yet. %s\n%s", why, remedy)
		}
		err := raise(ctx)
		c.raised = c.raised || err == nil
		return err
	})
}

// forget deletes the record, which etcd's own backups include.
func (c *Controller) forget(ctx context.Context) error {
	return c.w.Update(ctx, func(x *metastore.Tx) error {
		old := c.record
		if old.State == "" {
			return nil
		}
		x.Delete(table, key)
		x.Apply(func() {
			c.record = (&Record{})
			if old.Open() {
				c.o.Events.Record(events.Event{
					Kind: events.Upgrade, Action: Canceled, Severity: events.Warning, Subject: old.Version,
					Text: "The upgrade to " + old.Version + " was canceled, because older metadata was restored. Start it again if it is still needed.",
				})
			}
		})
		return nil
	})
}
