package snapshots

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

const (
	// scheduleEvery is the interval at which schedules are checked, and scheduleRetry the delay after a failure.
	scheduleEvery = time.Second
	scheduleRetry = 20 * time.Second
	// scheduleConcurrency is the number of slots. A schedule releases its slot after slotMax, because it may be waiting
	// several seconds for a copyset without a quorum. runningMax bounds the running schedules, with or without a slot.
	scheduleConcurrency = 4
	slotMax             = 200 * time.Millisecond
	runningMax          = 256
)

func (cs *Schedules) run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	step := func(ctx context.Context) error {
		wg.Go(func() { cs.work(ctx) })
		return nil
	}
	return metastore.Loop{Every: scheduleEvery, Step: step}.Run(ctx)
}

// work starts due schedules until the next call of work takes over, and waits for those that it has started.
func (cs *Schedules) work(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	starting, cancel := context.WithTimeout(ctx, scheduleEvery)
	defer cancel()

	due := cs.due()
	if len(due) > 0 && cs.s.o.ClockInDoubt != nil && cs.s.o.ClockInDoubt() {
		return
	}
	for _, c := range due {
		select {
		case cs.slots <- struct{}{}:
		case <-starting.Done():
			return
		}
		free := sync.OnceFunc(func() { <-cs.slots })
		if !cs.claim(c) {
			free()
			continue
		}
		wg.Go(func() {
			defer time.AfterFunc(slotMax, free).Stop()
			defer free()
			if err := cs.serve(ctx, c); err != nil && ctx.Err() == nil {
				cs.fail(c, err)
			}
			if c.Backup != nil {
				wait.Signal(cs.served)
			}
			cs.mu.Lock()
			defer cs.mu.Unlock()
			delete(cs.mu.running, c.ID)
		})
	}
}

// due returns the schedules to start: healthy ones before retries, and among them the most frequent first.
func (cs *Schedules) due() (out []*Schedule) {
	cs.mu.RLock()
	defer cs.mu.RUnlock()
	for c := range cs.All() {
		if cs.dueLocked(c) {
			out = append(out, c)
		}
	}
	slices.SortFunc(out, func(a, b *Schedule) int {
		return cmp.Or(cs.mu.failed[a.ID].at.Compare(cs.mu.failed[b.ID].at), cmp.Compare(a.Every, b.Every), cmp.Compare(a.LastUnixMs, b.LastUnixMs))
	})
	return out
}

func (cs *Schedules) dueLocked(c *Schedule) bool {
	now := cs.s.o.Now()
	if f, failed := cs.mu.failed[c.ID]; failed && now.Sub(f.at).Abs() < scheduleRetry {
		return false
	}
	// An outdated record is replaced at once. That reports the end of its backups, and keeps the volume from returning to it.
	stored := cs.Stored(c.Volumes[0])
	outdated := stored != nil && stored != c
	return !cs.mu.running[c.ID] && (outdated || !cs.Next(c, now).After(now)) && cs.Paused(c) == ""
}

// claim marks a schedule as running. It returns false if the schedule has changed or run since due returned it, or if too many run.
func (cs *Schedules) claim(c *Schedule) bool {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.Of(c.Volumes[0]) != c || !cs.dueLocked(c) || len(cs.mu.running) >= runningMax {
		return false
	}
	cs.mu.running[c.ID] = true
	return true
}
