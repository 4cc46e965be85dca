package maintenance

import (
	"context"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/inventory"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

const (
	// stepDownsMax bounds how often a metaserver steps down for one record. A standby that cannot serve would otherwise
	// hand the role back forever.
	stepDownsMax = 3
	// stepDownAfter lets the call that has changed a record return before the term ends.
	stepDownAfter = time.Second
)

// StepsDown reports whether this metaserver is about to step down, because its machine hands over its work.
func (c *Controller) StepsDown() bool {
	s := c.State()
	if len(s.Maintenance)+len(s.Drains) == 0 || s.Shutdown.Stopping() {
		return false
	}
	w := s.Maintenance[c.o.Local()]
	d := s.Drains[c.o.Local()]
	if (w == nil || w.StepDowns >= stepDownsMax) && (d == nil || d.StepDowns >= stepDownsMax) {
		return false
	}
	avoided := slices.DeleteFunc(c.o.Inventory.Machines(), func(m *inventory.Machine) bool { return !s.Avoided(m.ID) && !m.Leaving })
	for i, next := range c.o.Candidates() {
		if i > 0 && !slices.ContainsFunc(avoided, func(m *inventory.Machine) bool {
			return slices.ContainsFunc(m.Metaservers, func(own inventory.Metaserver) bool { return own.Is(next) })
		}) {
			return true
		}
	}
	return false
}

// handOver calls stepDown if StepsDown says so.
func (c *Controller) handOver(ctx context.Context, stepDown func()) error {
	due := false
	err := c.w.Update(ctx, func(x *metastore.Tx) error {
		due = c.o.Now().Sub(c.mu.changed) >= stepDownAfter && c.StepsDown()
		if !due {
			return nil
		}
		local := c.o.Local()
		if old := c.mu.windows[local]; old != nil {
			w := *old
			w.StepDowns++
			c.putWindow(x, local, &w)
		}
		if old := c.mu.drains[local]; old != nil {
			c.putDrain(x, local, &Drain{SinceUnixMs: old.SinceUnixMs, StepDowns: old.StepDowns + 1})
		}
		return nil
	})
	if due && err == nil {
		c.o.Log.Info("stepping down, because this machine is in maintenance or being drained")
		_ = c.o.Events.Flush(ctx) // at worst, an event is missing
		stepDown()
	}
	return err
}
