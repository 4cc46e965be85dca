package moves

import (
	"context"
	"maps"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

const (
	// exchangeLife is how long a switch waits for a host to retry a compare and write. ESXi gives up after 140 s.
	exchangeLife = 3 * time.Minute
	// exchangeWait is how long a host that has the response may take to acknowledge it, and exchangePoll how often the
	// copysets are asked meanwhile.
	exchangeWait = 300 * time.Millisecond
	exchangePoll = 10 * time.Millisecond
)

// exchanges holds the compare and writes that no initiator has acknowledged, with the time when each was first seen.
type exchanges map[snapshots.Exchange]time.Time

// update replaces the set, and reports whether it has one that was first seen by the given time and may yet be retried.
func (e *exchanges) update(all map[snapshots.Exchange]bool, by time.Time) (open bool) {
	if *e == nil {
		*e = exchanges{}
	}
	maps.DeleteFunc(*e, func(x snapshots.Exchange, _ time.Time) bool { return !all[x] })
	for x := range all {
		if (*e)[x].IsZero() {
			(*e)[x] = time.Now()
		}
		open = open || !(*e)[x].After(by) && time.Since((*e)[x]) < exchangeLife
	}
	return open
}

// awaitExchanges waits briefly until the compare and writes that have taken effect so far are acknowledged.
func (j *job) awaitExchanges(ctx context.Context, m *catalog.Moving) error {
	var first time.Time
	for {
		all, err := j.o.Replicas.Exchanges(ctx, m.Content().Map)
		if err != nil {
			return err
		}
		if first.IsZero() {
			j.exchanges.update(all, first)
			first = time.Now()
		}
		if !j.exchanges.update(all, first) {
			return nil
		}
		if time.Since(first) >= exchangeWait {
			return &catalog.MoveWaitError{Why: "a host may still retry a COMPARE AND WRITE, for up to 3 minutes"}
		}
		if err := wait.Sleep(ctx, exchangePoll); err != nil {
			return err
		}
	}
}
