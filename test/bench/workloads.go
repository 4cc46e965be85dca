package main

import (
	"fmt"
	"slices"
	"strings"
)

// condition is the state of a target while a workload runs. The package comment describes each.
type condition int

const (
	normal condition = iota
	cold
	hot
	onNeighbour // the workload runs on the neighbour's volume
	busy
	slowNetwork
	largeDisk
	nineDisks
	coldIndex
)

// workload is one pattern of access.
type workload struct {
	name      string
	write     bool
	random    bool
	block     int
	depth     int
	sessions  int
	condition condition
	// evicted keeps the target's data out of the page cache.
	evicted bool
	// stride is the distance between the blocks that are used, in bytes. 0: all are used.
	stride int
	// baseline names the workload that shows the effect of the condition.
	baseline string
}

const kib, mib = 1 << 10, 1 << 20

// randomIO and sequentialIO return a workload under normal conditions.
func randomIO(name string, block, sessions, depth int) workload {
	w := sequentialIO(name, block, sessions, depth)
	w.random = true
	return w
}

func sequentialIO(name string, block, sessions, depth int) workload {
	return workload{name: name, write: name[1] == 'w', block: block, sessions: sessions, depth: depth}
}

// under returns the workload under a condition.
func (w workload) under(c condition, baseline string) workload {
	w.condition, w.baseline = c, baseline
	return w
}

// fromDisk returns the workload with the target's data evicted.
func (w workload) fromDisk() workload {
	w.evicted = true
	return w
}

// title describes the workload in the words of the manual.
func (w workload) title() string {
	size := fmt.Sprint(w.block/kib, " KiB")
	if w.block >= mib {
		size = fmt.Sprint(w.block/mib, " MiB")
	}
	access := "sequential"
	if w.random {
		access = "random"
	}
	direction := "read"
	if w.write {
		direction = "write"
	}
	depth := fmt.Sprint("queue depth ", w.depth)
	if w.sessions > 1 {
		depth = fmt.Sprintf("%d sessions at %s", w.sessions, depth)
	}
	return fmt.Sprintf("%s %s %s, %s", size, access, direction, depth)
}

// neighbourLoad is what a busy neighbour does.
var neighbourLoad = sequentialIO("sw1m-s4q32-neighbour", mib, 4, 32).under(onNeighbour, "")

// coldRead reads the unit once.
var coldRead = sequentialIO("sr1m-q8-cold", mib, 1, 8).under(cold, "sr1m-q8")

// warmUpPass returns the pass over the unit that fills the caches for w. Small reads need a pass in small pieces,
// because ashlar does not cache large reads.
func (w workload) warmUpPass() workload {
	pass := coldRead
	if w.block < mib {
		pass.block = 64 * kib
	}
	return pass
}

// workloads are all that exist, in the order in which they run. Large requests come first, because random writes
// fragment the volume.
var workloads = []workload{
	coldRead,
	sequentialIO("sr1m-q8", mib, 1, 8),
	sequentialIO("sw1m-q8", mib, 1, 8),
	sequentialIO("sw1m-s8q2-1gbit", mib, 8, 2).under(slowNetwork, ""),
	sequentialIO("sw1m-s8q32-1gbit", mib, 8, 32).under(slowNetwork, "sw1m-s8q2-1gbit"),
	randomIO("rw4k-q1", 4*kib, 1, 1),
	neighbourLoad,
	randomIO("rw4k-q1-busy", 4*kib, 1, 1).under(busy, "rw4k-q1"),
	randomIO("rw4k-q32", 4*kib, 1, 32),
	randomIO("rw4k-s4q32", 4*kib, 4, 32),
	randomIO("rr4k-q1", 4*kib, 1, 1).fromDisk(),
	randomIO("rr4k-q32", 4*kib, 1, 32).fromDisk(),
	randomIO("rr4k-s4q32", 4*kib, 4, 32).fromDisk(),
	randomIO("rr4k-q1-hot", 4*kib, 1, 1).under(hot, "rr4k-q1"),
	randomIO("rr4k-q32-hot", 4*kib, 1, 32).under(hot, "rr4k-q32"),
	randomIO("rw4k-q32-large", 4*kib, 1, 32).under(largeDisk, "rw4k-q32"),
	randomIO("rr4k-q32-large", 4*kib, 1, 32).under(largeDisk, "rr4k-q32").fromDisk(),
	randomIO("rw4k-q32-9disks", 4*kib, 1, 32).under(nineDisks, "rw4k-q32"),
	{name: "rw4k-q32-index", write: true, random: true, block: 4 * kib, sessions: 1, depth: 32, condition: coldIndex, stride: coldIndexStride},
}

// engineWorkloads are the workloads of -engine.
var engineWorkloads = []workload{
	randomIO("rw4k-q1", 4*kib, 1, 1),
	randomIO("rr4k-q1", 4*kib, 1, 1),
	randomIO("rw4k-q32", 4*kib, 1, 32),
	randomIO("rr4k-q32", 4*kib, 1, 32),
	randomIO("rw4k-q128", 4*kib, 1, 128),
	randomIO("rr4k-q128", 4*kib, 1, 128),
	randomIO("rw4k-s4q32", 4*kib, 4, 32),
	randomIO("rr4k-s4q32", 4*kib, 4, 32),
	sequentialIO("sw128k-q16", 128*kib, 1, 16),
	sequentialIO("sr128k-q16", 128*kib, 1, 16),
	sequentialIO("sw1m-q8", mib, 1, 8),
	sequentialIO("sr1m-q8", mib, 1, 8),
	sequentialIO("sw1m-s4q8", mib, 4, 8),
	sequentialIO("sr1m-s4q8", mib, 4, 8),
}

// choose picks workloads by name; none is all of them, except the one with a cold index, which is slow to prepare.
func choose(names string, all []workload) ([]workload, error) {
	if names == "" {
		return slices.DeleteFunc(slices.Clone(all), func(w workload) bool { return w.condition == coldIndex }), nil
	}
	var out []workload
	for n := range strings.SplitSeq(names, ",") {
		i := slices.IndexFunc(all, func(w workload) bool { return w.name == n })
		if i < 0 {
			var known []string
			for _, w := range all {
				known = append(known, w.name)
			}
			return nil, fmt.Errorf("unknown workload %q: use %s", n, strings.Join(known, ", "))
		}
		out = append(out, all[i])
	}
	return out, nil
}
