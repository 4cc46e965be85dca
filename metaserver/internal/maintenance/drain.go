package maintenance

import (
	"context"
	"fmt"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// Drain is the record of a machine that is being drained. Its chunkservers have their own. It is replaced, never modified.
type Drain struct {
	SinceUnixMs int64 `json:"since_unix_ms"`
	// StepDowns is as in Window.
	StepDowns int `json:"step_downs,omitempty"`
}

func (c *Controller) putDrain(x *metastore.Tx, machine string, d *Drain) {
	put(c, x, drainTable, machine, d, func() { set(c.mu.drains, machine, d) })
}

// Drain starts or cancels the drain of a machine. For a start, check has to agree. The chunkservers change first and the
// machine's record last, so repeating an interrupted call completes it.
func (c *Controller) Drain(ctx context.Context, name string, cancel bool, check func() error) error {
	return c.w.Update(ctx, func(x *metastore.Tx) error {
		m, err := c.machine(name)
		if err != nil {
			return err
		}
		if m.Leaving {
			return apierr.New(apierr.Precondition, "%s is being removed: see ashlar machine list", m.Name)
		}
		draining := c.mu.drains[m.ID] != nil
		if !cancel && !draining {
			if err := check(); err != nil {
				return err
			}
		}
		if err := c.o.Topology.Chunkservers.DrainAll(metastore.WithRequest(ctx, ""), m.Name, m.Chunkservers, cancel); err != nil {
			return err
		}
		e := events.Event{Kind: events.Maintenance, Machine: m.Name}
		switch {
		case cancel && draining:
			c.putDrain(x, m.ID, nil)
			e.Action = "canceled"
			e.Text = fmt.Sprintf("The drain of machine %s was canceled.", m.Name)
		case !cancel && !draining:
			c.putDrain(x, m.ID, &Drain{SinceUnixMs: c.o.Now().UnixMilli()})
			e.Action = "draining"
			e.Text = fmt.Sprintf("Machine %s is being drained.", m.Name)
		default:
			return nil
		}
		c.record(x, e)
		return nil
	})
}
