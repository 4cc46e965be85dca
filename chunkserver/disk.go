package chunkserver

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/diskwatch"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/heartbeat"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
)

// Thresholds for a stalled disk.
const (
	// writeStallLimit is how long a write may be in flight before the copysets that wait for it get other leaders.
	// readStallLimit is the same for reads, which only this disk knows about.
	writeStallLimit, readStallLimit = 2 * time.Second, 4 * time.Second
	// backgroundStallLimit is how long a background operation may be in flight before it is reported to the metaserver,
	// which then moves all leaders away. A checkpoint can take seconds on a healthy disk under load.
	backgroundStallLimit = 10 * time.Second
	// stalledMax is the time after which a stalled disk counts as failed, until it responds again.
	stalledMax = 30 * time.Second
	// guardEvery is the polling interval while an operation is overdue. yieldEvery is the interval between attempts to
	// transfer leadership.
	guardEvery, yieldEvery = 200 * time.Millisecond, time.Second
	// usageEvery is the interval at which disk usage is sampled.
	usageEvery = time.Second
)

// disk monitors a disk on behalf of goroutines that must not block on it. It caches recent usage, tracks the age of
// in-flight operations, and transfers leadership when they take too long. Otherwise a leader with a stalled disk would
// keep its lease, because its followers still respond, while being unable to apply anything.
type disk struct {
	log   *zap.Logger
	watch *diskwatch.Watch
	usage func() (blockstore.Usage, heartbeat.Space)
	// margin is the free space, in bytes above the store's reserve, below which writes are rejected.
	margin int64
	// full reports whether writes are being rejected. Nil means never.
	full func() bool
	// owed returns the free space that is kept from those writes. Nil means none.
	owed func() int64
	// stalled is called when a stall begins. It may be nil.
	stalled func()
	// yield transfers the leadership of all copysets led here, or only of those that wait for this disk alone, whose
	// oldest write has been in flight for stall.
	yield func(ctx context.Context, all bool, stall time.Duration)
	last  atomic.Pointer[usageAt]
	// slow is set while the metaserver considers the disk slow.
	slow atomic.Bool
}

type usageAt struct {
	blockstore.Usage
	space heartbeat.Space
	at    time.Time
}

// newDisk returns a disk with a first usage sample.
func newDisk(
	log *zap.Logger, w *diskwatch.Watch, usage func() (blockstore.Usage, heartbeat.Space), margin int64,
	yield func(context.Context, bool, time.Duration),
) *disk {
	d := &disk{log: log, watch: w, usage: usage, margin: margin, yield: yield}
	d.sample()
	return d
}

func (d *disk) sample() {
	u, space := d.usage()
	d.last.Store(&usageAt{Usage: u, space: space, at: time.Now()})
}

// space returns the breakdown of disk usage as of the last sample.
func (d *disk) space() heartbeat.Space {
	u := d.last.Load()
	s := u.space
	s.Reserved = u.Reserve + d.margin
	return s
}

// Usage returns the last usage sample and its age. It does not block on the disk.
func (d *disk) Usage() (blockstore.Usage, time.Duration) {
	u := d.last.Load()
	return u.Usage, time.Since(u.at)
}

// Err returns an error if the disk has stalled for long enough to count as failed.
func (d *disk) Err() error {
	for c := diskwatch.Log; c <= diskwatch.BackgroundRead; c++ {
		if t := d.watch.Stalled(c); t > stalledMax {
			return fmt.Errorf("chunkserver: the disk is not responding: a %s has been in flight for %v", c, t.Round(time.Second))
		}
	}
	return nil
}

// report returns the disk's report for the metaserver. Its capacity is the space available to hosts: once that is used
// up, the disk rejects writes. Freed blocks do not count as used, because they are reclaimed before that happens.
func (d *disk) report(failure error) heartbeat.Disk {
	u, age := d.Usage()
	space := d.space()
	capacity := max(u.Capacity-space.Reserved-indexGrowth(u.Free, space), 1)
	r := heartbeat.Disk{Capacity: capacity, Used: min(u.Used, capacity), Age: age, Health: d.watch.Health(), Err: failure}
	if d.full != nil && d.full() {
		r.Used = capacity // a raft snapshot or the log may be holding freed blocks
		if d.owed != nil {
			r.Used = max(capacity-d.owed(), min(u.Used, capacity))
		}
	}
	r.Space = space
	if r.Err == nil {
		r.Err = cmp.Or(d.Err(), space.Err)
	}
	limits := [...]time.Duration{
		diskwatch.Log: writeStallLimit, diskwatch.Read: readStallLimit,
		diskwatch.Background: backgroundStallLimit, diskwatch.BackgroundRead: backgroundStallLimit,
	}
	for c, most := range limits {
		if t := d.watch.Stalled(diskwatch.Class(c)); t >= most {
			r.Stalled = max(r.Stalled, t)
		}
	}
	r.Oldest = max(d.watch.Stalled(diskwatch.Log), d.watch.Stalled(diskwatch.Background))
	return r
}

// indexGrowth returns how much of the store's free space the index may take while the rest fills. Without snapshots, the index
// needs up to 1 % of the data's size. It costs nothing where the file system has space beyond what the store may use.
func indexGrowth(free int64, s heartbeat.Space) int64 {
	if s.FileSystemSize == 0 {
		return 0
	}
	beyond := max(s.FileSystemFree+s.Spare-free, 0)
	return max((free-s.Reserved)/100-beyond, 0)
}

// Run monitors the disk until ctx is done. It cannot return while the disk is stalled.
func (d *disk) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { d.watch.Run(ctx) })
	wg.Go(func() { d.guard(ctx) })
	t := time.NewTicker(usageEvery)
	defer t.Stop()
	for {
		select {
		case <-t.C:
			d.sample()
		case <-ctx.Done():
			return
		}
	}
}

// guard transfers leadership away while the disk is stalled.
func (d *disk) guard(ctx context.Context) {
	t := time.NewTimer(writeStallLimit)
	defer t.Stop()
	var asked time.Time
	told := false
	for {
		select {
		case <-t.C:
		case <-ctx.Done():
			return
		}
		reads := d.watch.Stalled(diskwatch.Read)
		// The data of large writes counts as background I/O too. A slow checkpoint alone moves no leader, because
		// committed entries are applied without it.
		writes := max(d.watch.Stalled(diskwatch.Log), d.watch.Stalled(diskwatch.Background), d.watch.Stalled(diskwatch.BackgroundRead))
		stalled := writes >= writeStallLimit || reads >= readStallLimit
		// A new operation cannot be overdue before writeStallLimit; one already in flight is overdue that much sooner.
		t.Reset(max(writeStallLimit-max(writes, reads), guardEvery))
		switch {
		case stalled && !told:
			d.log.Warn("disk is not responding", zap.Duration("writes", writes), zap.Duration("reads", reads))
			if d.stalled != nil {
				d.stalled()
			}
		case !stalled && told:
			d.log.Info("disk is responding again")
		}
		told = stalled
		if stalled && time.Since(asked) >= yieldEvery {
			asked = time.Now()
			yctx, cancel := context.WithTimeout(ctx, yieldEvery)
			d.yield(yctx, reads >= readStallLimit, writes)
			cancel()
		}
	}
}
