package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

const (
	// neighbourBytes is the size of the neighbour's volume.
	neighbourBytes = 512 * mib
	// On small disks, the neighbour writes only 1/smallNeighbourShare of a disk.
	smallNeighbourShare = 32
	// neighbourLead is how long a neighbour writes before and after the workload beside it.
	neighbourLead = 500 * time.Millisecond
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
	// warm is set while nothing has been written since the unit was read into the caches.
	warm bool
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
	if t.opt.ageing.on && t.name == "url" {
		return age(ctx, t)
	}
	return nil
}

// measure runs a workload under its condition.
func (t *trial) measure(ctx context.Context, wl workload) (r result, err error) {
	if wl.condition == nineDisks {
		return t.onNineDisks(ctx, wl)
	}
	if err := t.prepare(ctx, wl.condition); err != nil {
		return r, err
	}
	if err := t.warmUp(ctx, wl); err != nil {
		return r, fmt.Errorf("warm up: %w", err)
	}
	switch {
	case !t.opt.onSmallDisks():
	case wl.write: // the disks have no space for what snapshots would keep
		if err := t.tg.deleteSnapshots(ctx); err != nil {
			return r, err
		}
	default:
		stop := keepEvicted(t.tg.dir)
		defer func() { err = errors.Join(err, stop()) }()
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

// warmUp fills the target's caches before a workload that reads. It passes over the unit twice, because some targets
// cache data only when it is read again. -aged measures the disks, and so leaves the caches cold.
func (t *trial) warmUp(ctx context.Context, wl workload) error {
	wanted := !wl.write && wl.condition != cold && !t.opt.ageing.on
	for pass := 0; wanted && !t.warm && pass < 2; pass++ {
		if _, err := measure(ctx, t.opt, t.tg, wl.warmUpPass()); err != nil {
			return err
		}
	}
	t.warm = wanted && wl.block < mib
	return nil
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
	t.warm = false
	return t.awaitReadable(ctx)
}

// awaitReadable waits until all of the unit can be read, so that elections are not measured.
func (t *trial) awaitReadable(ctx context.Context) error {
	s, lb, err := dial(ctx, t.tg.unit, 0, t.opt.size)
	if err != nil {
		return err
	}
	defer s.Close()
	block := make([]byte, lb)
	for at := int64(0); at < t.opt.size && err == nil; at += chunkMiB * mib {
		err = again(ctx, func() error { return s.Read(ctx, uint64(at)/uint64(lb), lb, block) })
	}
	return err
}

// evict drops the files below dir from the page cache.
func evict(dir string) error {
	return filepath.WalkDir(dir, func(name string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			var f *os.File
			if f, err = os.Open(name); err == nil {
				err = errors.Join(f.Sync(), unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), f.Close())
			}
		}
		if errors.Is(err, fs.ErrNotExist) { // the running target has deleted it
			return nil
		}
		return err
	})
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

// onNineDisks runs a workload on a new cluster with nine chunkservers. The target is stopped meanwhile.
func (t *trial) onNineDisks(ctx context.Context, wl workload) (r result, err error) {
	if t.tg.restart == nil {
		return r, fmt.Errorf("%w: the target is not a cluster that this program starts", errSkipped)
	}
	if t.opt.onSmallDisks() {
		return r, fmt.Errorf("%w: -aged has three disks", errSkipped)
	}
	if err := t.stop(); err != nil {
		return r, err
	}
	dir := t.tg.dir + "-9disks"
	defer func() { err = errors.Join(err, os.RemoveAll(dir), t.restart(ctx, false)) }()
	wide, err := startAshlar(ctx, t.opt, t.name, dir, manyDisks)
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, wide.stop()) }()
	if err := fill(ctx, t.opt, wide); err != nil {
		return r, fmt.Errorf("fill: %w", err)
	}
	return measure(ctx, t.opt, wide, wl)
}

// onSlowNetwork runs a workload while each hop of a write has 1 Gbit/s. All hops share the loopback device.
func (t *trial) onSlowNetwork(ctx context.Context, wl workload) (result, error) {
	hops := 1
	if t.tg.metrics != "" {
		hops = 4 // to the gateway, the leader and two followers
	}
	restore, err := limitLoopback(ctx, hops)
	if err != nil {
		return result{}, err
	}
	r, err := measure(ctx, t.opt, t.tg, wl)
	return r, errors.Join(err, restore())
}
