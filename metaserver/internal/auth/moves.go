package auth

import (
	"context"
	"net/netip"
	"slices"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// recordMoves stores the new address of each machine whose daemons all call from elsewhere now.
func (r *Followers) recordMoves(ctx context.Context) error {
	if !r.Complete() {
		return nil
	}
	c := r.c
	for _, m := range c.Machines() {
		from := r.movedTo(m)
		if from == "" {
			continue
		}
		err := c.update(ctx, func(x *metastore.Tx) error {
			if old := c.mu.machines[m.ID]; old != nil {
				moved := *old
				moved.From = from
				c.putMachine(x, &moved)
			}
			return nil
		})
		if err != nil {
			return err
		}
		c.o.Log.Info("a machine has a new address", zap.String("machine", m.Name), zap.String("from", m.From), zap.String("to", from))
	}
	return nil
}

// movedTo returns the address from which a machine calls instead of the recorded one, or "". A loopback address says
// nothing about where a machine is.
func (r *Followers) movedTo(m *Machine) string {
	remote := func(address string) bool {
		a, err := netip.ParseAddr(address)
		return err == nil && !a.IsLoopback()
	}
	var all []string
	for _, d := range r.running(m.ID) {
		if remote(d.From) && r.c.o.Now().Sub(d.at) < completeAfter {
			all = append(all, d.From)
		}
	}
	if len(all) == 0 || !remote(m.From) || slices.Contains(all, m.From) {
		return ""
	}
	return slices.Min(all)
}
