package maintenance

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/inventory"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
)

// Window is the time during which a machine may be down. It is replaced, never modified.
type Window struct {
	Period
	// Machine is the id of the machine, and Name and Zone are as they were at the start. Zone may be empty.
	Machine string `json:"machine"`
	Name    string `json:"name"`
	Zone    string `json:"zone,omitempty"`
	// StepDowns counts how often its metaserver has stepped down.
	StepDowns int `json:"step_downs,omitempty"`
}

func (c *Controller) putWindow(x *metastore.Tx, key string, w *Window) {
	put(c, x, windowTable, key, w, func() { set(c.mu.windows, key, w) })
}

// zoneOf returns the zone of a machine. Without a supervisor, it lists those of its chunkservers.
func (c *Controller) zoneOf(m *inventory.Machine) string {
	var zones []string
	for _, id := range m.Chunkservers {
		if zone := c.o.Topology.Chunkservers.Zone(id); zone != "" {
			zones = append(zones, zone)
		}
	}
	slices.Sort(zones)
	return cmp.Or(m.Zone, strings.Join(slices.Compact(zones), ","))
}

// newWindow returns a window that may be stored under key, or why there can be none.
func (c *Controller) newWindow(key string, m *inventory.Machine, d time.Duration) (*Window, error) {
	now := c.o.Now()
	w := &Window{Period: newPeriod(now, d), Machine: m.ID, Name: m.Name, Zone: c.zoneOf(m)}
	c.mu.RLock()
	defer c.mu.RUnlock()
	switch s := c.mu.shutdown; {
	case m.Leaving:
		return nil, apierr.New(apierr.Precondition, "%s is being removed: see ashlar machine list", m.Name)
	case s.Stopping() && now.Before(s.end):
		return nil, apierr.New(apierr.Precondition, "the cluster is shutting down: wait for the next start, or cancel that (ashlar cluster shutdown --cancel)")
	}
	for k, other := range c.mu.windows {
		switch {
		case !now.Before(other.end):
		case k == key && other.Machine == m.ID:
			w.SinceUnixMs = other.SinceUnixMs
		case k == key || other.Machine == m.ID || other.Zone != "" && other.Zone == w.Zone:
		case k == upgradeKey:
			return nil, apierr.New(apierr.Precondition, "%s is being upgraded, and only one zone may be out of service at a time: wait for the upgrade, "+
				"or pause it (ashlar cluster upgrade pause)", other.Name)
		default:
			return nil, apierr.New(apierr.Precondition, "%s is in maintenance, and only one zone may be out of service at a time: end that first "+
				"(ashlar machine maintenance %s off)", other.Name, names.Shell(other.Name))
		}
	}
	return w, nil
}

// Admissible returns why a machine cannot go into maintenance whatever the state of its daemons, or nil.
func (c *Controller) Admissible(name string) error {
	m, err := c.machine(name)
	if err == nil {
		_, err = c.newWindow(m.ID, m, 0)
	}
	return err
}

// Begin starts the maintenance of a machine, or sets its remaining time. For a start, check has to agree. No other planned
// work begins while it runs.
func (c *Controller) Begin(ctx context.Context, name string, d time.Duration, check func() error) error {
	return c.w.Update(ctx, func(x *metastore.Tx) error {
		m, err := c.machine(name)
		if err != nil {
			return err
		}
		w, err := c.newWindow(m.ID, m, d)
		if err != nil {
			return err
		}
		action := "extended"
		if c.State().Maintenance[m.ID] == nil {
			if err := check(); err != nil {
				return err
			}
			action = "started"
		}
		c.putWindow(x, m.ID, w)
		c.record(x, events.Event{
			Kind: events.Maintenance, Action: action, Machine: m.Name,
			Text: fmt.Sprintf("Machine %s is in maintenance until %s (UTC).", m.Name, w.end.UTC().Format(time.DateTime)),
		})
		return nil
	})
}

// End ends the maintenance of a machine, if it has one.
func (c *Controller) End(ctx context.Context, name string) error {
	return c.w.Update(ctx, func(x *metastore.Tx) error {
		m, err := c.machine(name)
		if err == nil && c.mu.windows[m.ID] != nil {
			c.endWindow(x, c.mu.windows[m.ID], "ended", events.Info)
		}
		return err
	})
}

func (c *Controller) endWindow(x *metastore.Tx, w *Window, action string, severity events.Severity) {
	c.putWindow(x, w.Machine, nil)
	c.record(x, events.Event{
		Kind: events.Maintenance, Action: action, Severity: severity, Machine: w.Name, Duration: c.o.Now().Sub(time.UnixMilli(w.SinceUnixMs)),
		Text: fmt.Sprintf("The maintenance of machine %s has %s.", w.Name, action),
	})
}

// Claimable returns why Claim would fail, or nil.
func (c *Controller) Claimable(machine string) error { return c.Claim(&metastore.Tx{}, machine, 0) }

// Claim adds to x that the machine with an id is being upgraded, for d at most. It replaces an earlier claim. The
// machine's replicas are then not rebuilt, but its work stays. x must belong to Writer.
func (c *Controller) Claim(x *metastore.Tx, machine string, d time.Duration) error {
	m, err := c.machine(machine)
	if err != nil {
		return err
	}
	w, err := c.newWindow(upgradeKey, m, d)
	if err != nil {
		return err
	}
	if isStopOrder(m.Order) { // the upgrade's order would replace the one that starts its daemons
		return apierr.New(apierr.Precondition, "%s is starting its daemons after a shutdown: wait a moment", m.Name)
	}
	c.putWindow(x, upgradeKey, w)
	return nil
}

// Release adds the end of the claim to x, if there is one.
func (c *Controller) Release(x *metastore.Tx) {
	if c.mu.windows[upgradeKey] != nil {
		c.putWindow(x, upgradeKey, nil)
	}
}

// expire deletes the windows that have ended, and the records of machines that were removed.
func (c *Controller) expire(ctx context.Context) error {
	return c.w.Update(ctx, func(x *metastore.Tx) error {
		for key, w := range c.mu.windows {
			m := c.o.Credentials.Find(w.Machine)
			switch gone := m == nil || m.Leaving; {
			case x.Len() >= metastore.BatchMax || !gone && c.o.Now().Before(w.end):
			case key == upgradeKey:
				c.Release(x)
			case gone:
				c.endWindow(x, w, "ended", events.Info)
			default:
				c.endWindow(x, w, "expired", events.Warning)
			}
		}
		for id := range c.mu.drains {
			if c.o.Credentials.Find(id) == nil && x.Len() < metastore.BatchMax {
				c.putDrain(x, id, nil)
			}
		}
		return nil
	})
}
