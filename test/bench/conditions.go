package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	// neighbourBytes is the size of the neighbour's volume.
	neighbourBytes = 512 * mib
	// On small disks, the neighbour writes only 1/smallNeighbourShare of a disk.
	smallNeighbourShare = 32
	// neighbourLead is how long a neighbour writes before and after the workload beside it.
	neighbourLead = 500 * time.Millisecond
	// hotBytes is the size of the hot set, at the start of the unit. Its warm-up reads it for hotWarmUp at hotWarmUpDepth.
	hotBytes       = 4 * mib
	hotWarmUp      = time.Second
	hotWarmUpDepth = 32
	// smallMapCache gives the chunkservers the smallest cache of extent maps that they accept.
	smallMapCache = "ASHLAR_MAP_CACHE_BYTES=1048576"
)

// errSkipped means that a workload's condition cannot be created for a target.
var errSkipped = errors.New("skipped")

// trial is a running target, which it puts into the condition that each workload asks for.
type trial struct {
	opt options
	// name is that of the target.
	name string
	tg   target
	// second is the neighbour, once it was needed.
	second *target
	// smallCache is set while the target runs with smallMapCache.
	smallCache bool
	// logGrown is set once growLog has run. A restart keeps the log's files.
	logGrown bool
}

func (t *trial) stop() error { return errors.Join(t.stopNeighbour(), t.tg.stop()) }

func (t *trial) stopNeighbour() error {
	second := t.second
	t.second = nil
	if second == nil {
		return nil
	}
	return second.stop()
}

// prepareUnit fills the unit, unless its disks have data.
func (t *trial) prepareUnit(ctx context.Context) error {
	if _, state := splitState(t.name); state != fresh {
		// An earlier release may have aged the disks.
		if _, err := t.tg.cluster.Admin(ctx, "cluster", "upgrade", "finish", "--identity-dir", filepath.Join(t.tg.dir, "identity")); err != nil {
			return err
		}
		return t.awaitReadable(ctx)
	}
	if !t.opt.filled || t.name != "url" {
		if err := fill(ctx, t.opt, t.tg); err != nil {
			return fmt.Errorf("fill: %w", err)
		}
	}
	if t.name != "url" {
		return nil
	}
	var err error
	t.tg.data, err = openDataFiles(t.opt.pids) // they have their size only after the fill
	if err == nil && t.opt.ageing.on {
		return age(ctx, t)
	}
	return err
}

// measure runs a workload under its condition.
func (t *trial) measure(ctx context.Context, wl workload) (r result, err error) {
	if wl.condition == nineDisks {
		return t.onNineDisks(ctx, wl)
	}
	if wl.condition == coldIndex {
		return t.onColdIndex(ctx, wl)
	}
	if err := t.prepare(ctx, wl.condition); err != nil {
		return r, err
	}
	if wl.write && t.opt.onSmallDisks() { // the disks have no space for what snapshots would keep
		if err := t.tg.deleteSnapshots(ctx); err != nil {
			return r, err
		}
	}
	if err := t.warmUp(ctx, wl); err != nil {
		return r, fmt.Errorf("warm up: %w", err)
	}
	if wl.evicted || t.opt.onSmallDisks() && !wl.write && wl.condition != hot {
		stop := keepEvicted(t.tg.data, evictEvery)
		defer func() {
			cpus, evictErr := stop()
			r.setEviction(cpus)
			err = errors.Join(err, evictErr)
		}()
	}
	before := t.tg.retries(ctx)
	switch wl.condition {
	case onNeighbour:
		r, err = measure(ctx, t.neighbourOptions(0), *t.second, wl)
	case busy:
		r, err = t.besideNeighbour(ctx, wl)
	case slowNetwork:
		r, err = t.onSlowNetwork(ctx, wl)
	default:
		r, err = measure(ctx, t.opt, t.tg, wl)
	}
	if after := t.tg.retries(ctx); before != nil && after != nil {
		r.Retries = new(*after - *before)
	}
	return r, err
}

// prepare restarts the target, evicts its files and adds the neighbour, as far as c needs it.
func (t *trial) prepare(ctx context.Context, c condition) error {
	switch {
	case c == largeDisk && t.tg.restart == nil:
		return fmt.Errorf("%w: the target has no cache of extent maps", errSkipped)
	case c == cold && t.tg.dir == "" && !t.opt.filled:
		return fmt.Errorf("%w: restart the target, and run again with -filled", errSkipped)
	case (c == busy || c == onNeighbour) && t.tg.neighbour == nil:
		return fmt.Errorf("%w: the target has no second volume", errSkipped)
	}
	if t.tg.restart != nil && (c == cold || t.smallCache != (c == largeDisk)) {
		if err := t.restart(ctx, c == largeDisk); err != nil {
			return fmt.Errorf("restart: %w", err)
		}
	}
	switch {
	case c == cold && t.tg.dir != "":
		return evict(t.tg.dir)
	case (c == busy || c == onNeighbour) && t.second == nil:
		second, err := t.tg.neighbour(ctx)
		if err != nil {
			return err
		}
		t.second = &second
		return fill(ctx, t.neighbourOptions(0), second)
	}
	return nil
}

// warmUp prepares the target's log for small writes, and its caches for reads.
func (t *trial) warmUp(ctx context.Context, wl workload) error {
	switch {
	case wl.write && wl.block < mib && !t.logGrown:
		t.logGrown = true
		return growLog(ctx, t.opt, t.tg)
	case wl.write || wl.condition == cold:
		return nil
	case wl.condition == hot:
		opt := t.opt
		opt.ramp, opt.seconds = 0, hotWarmUp
		wl.depth = max(wl.depth, hotWarmUpDepth)
		return warmUpWith(ctx, opt, t.tg, wl)
	case t.opt.ageing.on: // it measures the disks, and so leaves the caches cold
		return nil
	case wl.evicted: // for the extent maps
		return readEvery(ctx, t.tg, t.opt.size, mib)
	}
	// Some targets cache data only when it is read again.
	return errors.Join(warmUpWith(ctx, t.opt, t.tg, wl.warmUpPass()), warmUpWith(ctx, t.opt, t.tg, wl.warmUpPass()))
}

// warmUpWith runs a workload whose result does not count. It fails if a command does.
func warmUpWith(ctx context.Context, opt options, tg target, wl workload) error {
	r, err := measure(ctx, opt, tg, wl)
	if err == nil && r.Errors > 0 {
		return fmt.Errorf("%d errors: %q", r.Errors, r.FirstErrors)
	}
	return err
}

// restart restarts the target, and waits until it serves.
func (t *trial) restart(ctx context.Context, smallCache bool) error {
	var env []string
	if smallCache {
		env = []string{smallMapCache}
	}
	if err := t.stopNeighbour(); err != nil {
		return err
	}
	tg, err := t.tg.restart(ctx, env...)
	if err != nil {
		return err
	}
	t.tg = tg
	t.smallCache = smallCache
	return t.awaitReadable(ctx)
}

// awaitReadable waits until all of the unit can be read, so that elections are not measured.
func (t *trial) awaitReadable(ctx context.Context) error {
	return readEvery(ctx, t.tg, t.opt.size, chunkMiB*mib)
}

// readEvery reads one logical block in every step bytes of the first size bytes.
func readEvery(ctx context.Context, tg target, size, step int64) error {
	s, lb, err := dial(ctx, tg.unit, 0, size)
	if err != nil {
		return err
	}
	defer s.Close()
	block := make([]byte, lb)
	for at := int64(0); at < size && err == nil; at += step {
		err = again(ctx, func() error { return s.Read(ctx, uint64(at)/uint64(lb), lb, block) })
	}
	return err
}

// neighbourOptions returns the options for the neighbour's volume, with a window that is longer by lead at each end.
func (t *trial) neighbourOptions(lead time.Duration) options {
	opt := t.opt
	opt.size = neighbourBytes
	if opt.onSmallDisks() {
		opt.size = opt.ageing.diskMiB / smallNeighbourShare * mib
	}
	opt.seconds += 2 * lead
	return opt
}

// besideNeighbour runs a workload while the neighbour writes. The CPU time and the bytes written cannot be told apart
// from the neighbour's, and are left out.
func (t *trial) besideNeighbour(ctx context.Context, wl workload) (result, error) {
	var other result
	var g errgroup.Group
	g.Go(func() (err error) {
		other, err = measure(ctx, t.neighbourOptions(neighbourLead), *t.second, neighbourLoad)
		return err
	})
	time.Sleep(neighbourLead)
	r, err := measure(ctx, t.opt, t.tg, wl)
	err = errors.Join(err, g.Wait())
	r.CPUMicros = 0
	r.RoleMicros = nil
	r.OwnMicros = 0
	r.Amplification = 0
	r.NeighbourMBps = other.MBps
	r.Errors += other.Errors
	r.FirstErrors = append(r.FirstErrors, other.FirstErrors...)
	return r, err
}

// onNineDisks runs a workload on a new cluster with nine chunkservers.
func (t *trial) onNineDisks(ctx context.Context, wl workload) (result, error) {
	return t.onNewCluster(ctx, t.opt, manyDisks, func(wide target) (result, error) {
		if err := fill(ctx, t.opt, wide); err != nil {
			return result{}, fmt.Errorf("fill: %w", err)
		}
		return measure(ctx, t.opt, wide, wl)
	})
}

// onNewCluster calls f with a new cluster that has so many chunkservers. The target is stopped meanwhile.
func (t *trial) onNewCluster(ctx context.Context, opt options, disks int, f func(target) (result, error)) (r result, err error) {
	if t.tg.restart == nil {
		return r, fmt.Errorf("%w: the target is not a cluster that this program starts", errSkipped)
	}
	if t.opt.onSmallDisks() {
		return r, fmt.Errorf("%w: -aged measures only its own disks", errSkipped)
	}
	if err := t.stop(); err != nil {
		return r, err
	}
	dir := t.tg.dir + "-new"
	defer func() { err = errors.Join(err, os.RemoveAll(dir), t.restart(ctx, false)) }()
	tg, err := startAshlar(ctx, opt, t.name, dir, disks)
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, tg.stop()) }()
	return f(tg)
}

// onSlowNetwork runs a workload while each hop of a write has 1 Gbit/s. All hops share the loopback device.
func (t *trial) onSlowNetwork(ctx context.Context, wl workload) (result, error) {
	hops := 1
	if t.tg.metrics != "" {
		hops = 1 + t.tg.replicas // to the gateway, the leader and each follower
	}
	restore, err := limitLoopback(ctx, hops)
	if err != nil {
		return result{}, err
	}
	r, err := measure(ctx, t.opt, t.tg, wl)
	return r, errors.Join(err, restore())
}
