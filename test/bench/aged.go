package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// The states of small disks. A target's name ends with its state.
const (
	fresh        = ""
	aged         = "-aged"
	defragmented = "-defragmented"
)

const (
	// agedTargets are the default targets of -aged.
	agedTargets = "ashlar,ashlar" + aged + ",ashlar" + defragmented
	// fullPercent is the share of a small disk that the volume fills.
	fullPercent = 70
	// chunkMiB is the size of a chunk, to which the volume is rounded down.
	chunkMiB = 16
)

// ageing are the flags that belong to -aged.
type ageing struct {
	on              bool
	diskMiB         int64
	overwrites      float64
	snapshotsPerDay int
	saved           string
	defragRate      int64
	defragQuiet     time.Duration
	defragMax       time.Duration
}

func (a *ageing) addFlags(f *flag.FlagSet) {
	f.BoolVar(&a.on, "aged", false, "measure on small disks that are 70 % full: "+agedTargets+"; with -url: age the unit first")
	f.Int64Var(&a.diskMiB, "disk-mib", 2048, "with -aged: MiB of each disk")
	f.Float64Var(&a.overwrites, "overwrites", 10, "with -aged: how many times the data is overwritten")
	f.IntVar(&a.snapshotsPerDay, "snapshots-per-day", 0, "with -aged: take so many snapshots for each 3 % of change, and keep as many; 24 is hourly")
	f.StringVar(&a.saved, "disks", "", "with -aged: keep the aged disks in this folder, and use those that are there")
	f.Int64Var(&a.defragRate, "defrag-mib", 0, "with -aged: compaction.rate-max-bytes while defragmentation catches up, in MiB (default: the binary's)")
	f.DurationVar(&a.defragQuiet, "defrag-quiet", 30*time.Second, "with -aged: defragmentation has caught up when it has moved nothing for so long")
	f.DurationVar(&a.defragMax, "defrag-max", 30*time.Minute, "with -aged: the longest wait for defragmentation")
}

// onSmallDisks reports whether the targets are clusters on small disks.
func (o options) onSmallDisks() bool { return o.ageing.on && o.url == "" }

// splitState splits a target's name, such as other-aged, into the name of its binary and its state.
func splitState(name string) (base, state string) {
	for _, state := range []string{aged, defragmented} {
		if base, ok := strings.CutSuffix(name, state); ok {
			return base, state
		}
	}
	return name, fresh
}

// applyAgeing checks the targets of -aged, and completes them. It moves the reads before the writes, which change the layout.
func (o *options) applyAgeing() error {
	writes := slices.DeleteFunc(slices.Clone(o.workloads), func(w workload) bool { return !w.write })
	reads := slices.DeleteFunc(slices.Clone(o.workloads), func(w workload) bool { return w.write })
	o.workloads = slices.Concat(reads, writes)
	if o.url != "" {
		if o.ageing.snapshotsPerDay > 0 {
			return errors.New("-snapshots-per-day does not work with -url")
		}
		return nil
	}
	if o.size <= 0 || o.size > o.ageing.diskMiB*mib {
		return fmt.Errorf("a volume of %d MiB does not suit disks of %d MiB: change -mib or -disk-mib", o.size/mib, o.ageing.diskMiB)
	}
	for _, name := range o.targets {
		base, state := splitState(name)
		switch {
		case base != "ashlar" && base != "other":
			return fmt.Errorf("-aged has no target %q: use %s, or the same of other", name, agedTargets)
		case o.other != "" && !slices.Contains(o.targets, "other"+state):
			o.targets = append(o.targets, "other"+state)
		}
	}
	return nil
}

// savedDisks returns the folder of which a target measures a copy. Defragmented disks belong to the binary that has
// defragmented them, so their folder is named after its checksum.
func savedDisks(opt options, name string) (string, error) {
	base, state := splitState(name)
	dir := opt.ageing.saved
	if dir == "" {
		dir = filepath.Join(opt.dir, "saved")
	}
	switch state {
	case fresh:
		return filepath.Join(opt.dir, "empty"), nil
	case aged:
		return filepath.Join(dir, name), nil
	}
	program, err := os.ReadFile(opt.program(base))
	sum := sha256.Sum256(program)
	return filepath.Join(dir, fmt.Sprintf("%s-%x", name, sum[:4])), err
}

// prepareDisks creates the saved disks of all targets, unless they exist.
func prepareDisks(ctx context.Context, opt options) error {
	if os.Geteuid() != 0 {
		return errors.New("-aged needs root, to mount its disks")
	}
	empty, err := savedDisks(opt, "ashlar")
	if err != nil {
		return err
	}
	if err := formatDisks(ctx, empty, opt.ageing.diskMiB*mib); err != nil {
		return err
	}
	for _, name := range opt.targets {
		base, state := splitState(name)
		if state != fresh {
			err = deriveDisks(ctx, opt, base, base+aged, age)
		}
		if state == defragmented && err == nil {
			err = deriveDisks(ctx, opt, base+aged, name, awaitDefragmentation)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

// deriveDisks creates the saved disks of target to, unless they exist. It runs work on a copy of those of target from.
func deriveDisks(ctx context.Context, opt options, from, to string, work func(context.Context, *trial) error) error {
	saved, err := savedDisks(opt, to)
	if err != nil {
		return err
	}
	if _, err := os.Stat(saved); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	// Delete what another binary or an interrupted run has left.
	outdated, err := filepath.Glob(filepath.Join(filepath.Dir(saved), to+"-*"))
	for _, dir := range outdated {
		err = errors.Join(err, os.RemoveAll(dir))
	}
	if err := errors.Join(err, os.MkdirAll(filepath.Dir(saved), 0o750)); err != nil {
		return err
	}
	fmt.Fprintln(os.Stderr, "preparing", saved)
	if err := withTarget(ctx, opt, from, func(t *trial) error { return work(ctx, t) }); err != nil {
		return err
	}
	if _, err := command(ctx, "mv", "--no-target-directory", filepath.Join(opt.dir, from), saved+"-new"); err != nil {
		return err
	}
	return os.Rename(saved+"-new", saved)
}
