package main

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
)

// target is a unit to measure, with the processes that serve it by role, and a function to stop them.
type target struct {
	unit initiator.Config
	pids map[string][]int
	stop func() error
	// disks are the processes whose disk traffic is counted. Together they store this many replicas.
	disks    []int
	replicas int
	// dir holds the target's files, if they are known.
	dir string
	// data has patterns for the names of the files that hold the unit's blocks.
	data []string
	// metrics is the URL of an ashlar gateway's metrics, and diskMetrics has those of its chunkservers.
	metrics     string
	diskMetrics []string
	// cluster is nil unless the target is a cluster that this program has started.
	cluster *cluster.Cluster
	// restart stops the target, and starts it again with these additional environment variables. It is nil for targets
	// without caches of their own.
	restart func(ctx context.Context, env ...string) (target, error)
	// neighbour returns a second unit on the same disks. It is nil if the target cannot have one.
	neighbour func(ctx context.Context) (target, error)
}

// initiatorName is the bench's own.
const initiatorName = "iqn.2026-11.dev.ashlar.bench:load"

// startTarget starts one of the known targets on its folder.
func startTarget(ctx context.Context, opt options, name string) (target, error) {
	dir, err := filepath.Abs(filepath.Join(opt.dir, name))
	if err != nil {
		return target{}, err
	}
	if opt.onSmallDisks() {
		return startAshlar(ctx, opt, name, dir, fewDisks)
	}
	switch name {
	case "ashlar", "other", "clear", "unencrypted", twoReplicas:
		return startAshlar(ctx, opt, name, dir, fewDisks)
	case "tgt-sync", "tgt-wb":
		return startTGT(ctx, cluster.TGTOptions{Dir: dir, Size: opt.size, WriteThrough: name == "tgt-sync"})
	case "tgt-ram":
		return startTGTRAM(ctx, opt)
	case "ram":
		return startProgram(ctx, opt, opt.ramtarget, "-listen", "-mib", fmt.Sprint(opt.size>>20))
	case "gotgt":
		return startGotgt(ctx, opt, opt.gotgt, "-mib", fmt.Sprint(opt.size>>20))
	case "gateway":
		return sharedGateway(opt.cluster), nil
	case "gotgt-volume":
		return startGotgtVolume(ctx, opt)
	case "url":
		unit, err := parseURL(opt.url)
		return target{
			unit: unit, pids: map[string][]int{"target": opt.pids}, stop: func() error { return nil },
			disks: opt.pids, replicas: opt.replicas,
		}, err
	}
	return target{}, fmt.Errorf("unknown target %q: use ashlar, other, clear, unencrypted, two-replicas, tgt-sync, tgt-wb, ram, tgt-ram, gotgt, "+
		"gateway or gotgt-volume", name)
}

// startTGT starts tgtd on a file. Its neighbour is another tgtd on the same disk.
func startTGT(ctx context.Context, o cluster.TGTOptions) (target, error) {
	t, err := cluster.StartTGT(ctx, o)
	if err != nil {
		return target{}, err
	}
	second := o
	second.Dir = filepath.Join(o.Dir, "neighbour")
	second.Size = neighbourBytes
	return target{
		unit: initiator.Config{Portal: t.Portal, Target: t.Target, LUN: t.LUN, Name: initiatorName},
		pids: map[string][]int{"tgtd": {t.PID}}, stop: t.Stop, disks: []int{t.PID}, replicas: 1, dir: o.Dir,
		data:      []string{filepath.Join(o.Dir, "*.img")},
		neighbour: func(ctx context.Context) (target, error) { return startTGT(ctx, second) },
	}, nil
}

// parseURL reads iscsi://HOST:PORT/IQN/LUN.
func parseURL(s string) (initiator.Config, error) {
	u, err := url.Parse(s)
	if err != nil {
		return initiator.Config{}, err
	}
	parts := strings.Split(strings.Trim(u.Path, "/"), "/")
	if u.Scheme != "iscsi" || len(parts) != 2 {
		return initiator.Config{}, fmt.Errorf("%q is not iscsi://HOST:PORT/IQN/LUN", s)
	}
	lun, err := strconv.ParseUint(parts[1], 10, 16)
	if err != nil {
		return initiator.Config{}, fmt.Errorf("%q: %w", s, err)
	}
	return initiator.Config{Portal: u.Host, Target: parts[0], LUN: uint16(lun), Name: initiatorName}, nil
}

// cpu is the CPU time of each role so far.
func (t target) cpu() (map[string]time.Duration, error) {
	out := map[string]time.Duration{}
	for role, pids := range t.pids {
		d, err := cluster.CPU(pids)
		if err != nil {
			return nil, err
		}
		out[role] = d
	}
	return out, nil
}

// traffic has the bytes that a target has read from its disks in all, and those written as the mean of its replicas.
type traffic struct {
	read, written float64
	// known is false if the target has no processes whose traffic is counted.
	known bool
}

func (t traffic) since(before traffic) traffic {
	return traffic{read: t.read - before.read, written: t.written - before.written, known: t.known}
}

// traffic returns the target's traffic so far.
func (t target) traffic() (total traffic, err error) {
	for _, pid := range t.disks {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid))
		if err != nil {
			return total, err
		}
		read, _ := sumLines(string(text), "read_bytes:")
		written, _ := sumLines(string(text), "write_bytes:")
		total.read += read
		total.written += written / float64(t.replicas)
		total.known = true
	}
	return total, nil
}

// trafficDuring waits, and returns the traffic in the window that follows.
func (t target) trafficDuring(wait, window time.Duration) (traffic, error) {
	time.Sleep(wait)
	before, err := t.traffic()
	if err != nil {
		return traffic{}, err
	}
	time.Sleep(window)
	after, err := t.traffic()
	return after.since(before), err
}

// sumLines adds up the numbers that end the lines with a prefix, and reports whether there was one.
func sumLines(text, prefix string) (total float64, found bool) {
	for line := range strings.Lines(text) {
		fields := strings.Fields(line)
		if strings.HasPrefix(line, prefix) {
			n, err := strconv.ParseFloat(fields[len(fields)-1], 64)
			total += n
			found = found || err == nil
		}
	}
	return total, found
}
