package metastore

import (
	"context"
	"sync/atomic"
	"time"
)

// The uptime has one record. Backups omit it, because each change of their content is copied to disks and repositories.
const uptimeTable, uptimeKey = "uptime", "cluster"

// uptimeEvery is the interval at which the uptime is stored. A failover sets it back by at most that much.
const uptimeEvery = time.Minute

// Uptime is the time for which the cluster has had an active metaserver. It follows the monotonic clock, so it never
// advances faster than real time, whatever the wall clock does. Every delay before a deletion is measured on it.
//
// It is safe for concurrent use.
type Uptime struct {
	began time.Time
	// atBegin is the uptime at began, in nanoseconds.
	atBegin atomic.Int64
}

type uptimeRecord struct {
	Uptime time.Duration `json:"uptime"`
}

// Now returns the uptime, which is never 0.
func (u *Uptime) Now() time.Duration {
	return time.Duration(u.atBegin.Load()) + time.Since(u.began) + 1
}

// AtLeast raises the uptime to a value that it is known to have had. The trash and the audit log call it while they
// load their records, because restored metadata has no uptime of its own.
func (u *Uptime) AtLeast(reached time.Duration) {
	if behind := reached - u.Now(); behind > 0 {
		u.atBegin.Add(int64(behind))
	}
}

func (s *Store) loadUptime(ctx context.Context) error {
	return LoadAll(ctx, s, uptimeTable, func(_ string, r *uptimeRecord) error {
		s.Uptime.AtLeast(r.Uptime)
		return nil
	})
}

// RunUptime stores the uptime until ctx is done or the Store becomes unusable.
func (s *Store) RunUptime(ctx context.Context) error {
	step := func(ctx context.Context) error {
		var b Batch
		b.Put(uptimeTable, uptimeKey, uptimeRecord{s.Uptime.Now()})
		return s.Commit(ctx, &b)
	}
	return Loop{Every: uptimeEvery, Step: step, Log: s.o.Log, Failure: "cannot store the cluster's uptime, retrying"}.Run(ctx)
}
