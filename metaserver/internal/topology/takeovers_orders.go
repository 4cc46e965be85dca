package topology

import (
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
)

// addTakeovers completes the reply to a heartbeat. Hosts wait for these orders, so they come first and have no limit. The caller
// holds the lock.
func (cs *Copysets) addTakeovers(s *server, a *HeartbeatReply) {
	if !cs.mu.anyPair {
		return
	}
	var first, rest []placement.Order
	busy := false
	for id := range s.copysets {
		c := cs.get(id)
		if c.rec.Pair == nil || cs.undisturbed(c) {
			c.transferBegan = time.Time{}
			continue
		}
		st := cs.state(c)
		busy = busy || st.ChangesVoters()
		a.TakeoversPending = a.TakeoversPending || s.conduct.leaving && st.HandsOver(s.rec.ID)

		to, o := placement.TakeoverOrder(st)
		if o.Action == placement.ActionTransfer && c.transferBegan.IsZero() {
			c.transferBegan = st.Pair.Now
		}
		switch {
		case to == 0:
		case to != s.rec.ID || s.diskError != "":
			busy = true
		case o.Action == placement.ActionTakeOver:
			first = append(first, o)
		default:
			rest = append(rest, o)
		}
	}
	if len(first)+len(rest) > 0 {
		a.Orders = slices.Concat(first, rest, a.Orders)
		busy = true
	}
	if busy {
		a.Interval = min(a.Interval, beatBusy)
	}
}

// logTakeover logs a change of a copyset's PairRecord.
func (cs *Copysets) logTakeover(before, after *placement.Copyset) {
	old, t := before.Pair, after.Pair
	if old == t || old == nil || t == nil {
		return
	}
	id := zap.Uint64("copyset", uint64(after.ID))
	switch {
	case t.TwoHistories && !old.TwoHistories:
		cs.t.o.Log.Error("two replicas of a copyset have each continued alone", id)
	case t.Ordered && !old.Ordered:
		cs.t.o.Log.Info("one replica takes over", id, zap.Uint64("peer", uint64(t.Current[0])), zap.Uint64("takeover", t.Number))
	case len(t.Current) == 2 && old.OneCopyUnixMs != 0:
		cs.t.o.Log.Info("two replicas are current again", id)
	}
}
