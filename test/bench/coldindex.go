package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

const (
	// coldIndexBytes is the size of the volume, of which one block in every coldIndexStride bytes is used.
	coldIndexBytes, coldIndexStride = 16 << 30, 256 * kib
	// smallIndexCache leaves the index to the page cache.
	smallIndexCache = "ASHLAR_INDEX_CACHE_BYTES=1048576"
	// indexEvictEvery is how often the index is dropped from the page cache. It is so small that it would return quickly.
	indexEvictEvery = 10 * time.Millisecond
	// delayReads runs a program whose pread calls take 0.5 ms longer. Other system calls do not stop in the tracer.
	delayReads = "strace -D -f --seccomp-bpf -o /dev/null -e trace=pread64 -e inject=pread64:delay_enter=500"
)

// onColdIndex runs a workload on a new cluster, whose index is not cached and slow to read.
func (t *trial) onColdIndex(ctx context.Context, wl workload) (result, error) {
	if _, err := exec.LookPath("strace"); err != nil {
		return result{}, fmt.Errorf("%w: install strace", errSkipped)
	}
	if t.opt.load != "" {
		return result{}, fmt.Errorf("%w: it does not work with -load", errSkipped)
	}
	opt := t.opt
	opt.size = coldIndexBytes
	opt.env = []string{smallMapCache, smallIndexCache}
	program, err := filepath.Abs(opt.program(t.name))
	if err != nil {
		return result{}, err
	}
	opt.binary = filepath.Join(opt.dir, "delay-reads")
	opt.other = opt.binary
	script := fmt.Sprintf("#!/bin/sh\nexec %s '%s' \"$@\"\n", delayReads, strings.ReplaceAll(program, "'", `'\''`))
	if err := os.WriteFile(opt.binary, []byte(script), 0o700); err != nil {
		return result{}, err
	}
	return t.onNewCluster(ctx, opt, fewDisks, func(tg target) (result, error) {
		pass := sequentialIO("sw4k-q128", wl.block, 1, 128).under(cold, "")
		pass.stride = wl.stride
		if err := warmUpWith(ctx, opt, tg, pass); err != nil {
			return result{}, fmt.Errorf("fill: %w", err)
		}
		// The restart moves all extent maps from memory to the index's tables.
		tg, err := tg.restart(ctx)
		if err == nil {
			err = readEvery(ctx, tg, opt.size, chunkMiB*mib)
		}
		if err != nil {
			return result{}, err
		}
		stop := keepEvicted([]string{chunkserverFiles(tg.dir, "store/index/*.sst")}, indexEvictEvery)
		r, err := measure(ctx, opt, tg, wl)
		cpus, evictErr := stop()
		r.setEviction(cpus)
		return r, errors.Join(err, evictErr)
	})
}
