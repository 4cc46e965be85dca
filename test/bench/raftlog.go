package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver"
	"github.com/ashlar-storage/ashlar/storage/raftlog"
)

// growLog looks at the logs every growStep, growStepsMax times at most.
const growStep, growStepsMax = 500 * time.Millisecond, 120

// logSize has the bytes in the segments and in the spares of a raft log.
type logSize struct{ segments, spares int64 }

// grown reports whether the log has exceeded its limit, and has then been cut back. It keeps the freed files, so it needs
// no new ones.
func (s logSize) grown(limit int64) bool { return s.segments+s.spares > limit && s.spares > s.segments }

// logSizes returns the size of each raft log of the target. It returns none unless this program has started the cluster.
func (t target) logSizes() (sizes []logSize, err error) {
	if t.cluster == nil {
		return nil, nil
	}
	segment := raftlog.DefaultOptions().SegmentSize
	for n := range t.disks {
		entries, err := os.ReadDir(filepath.Join(mountPoint(t.dir, n), "log"))
		if err != nil {
			return nil, err
		}
		var size logSize
		for _, e := range entries {
			switch filepath.Ext(e.Name()) {
			case ".log":
				size.segments += segment
			case ".spare":
				size.spares += segment
			}
		}
		sizes = append(sizes, size)
	}
	return sizes, nil
}

// logBytes returns the size of all raft logs of the target.
func (t target) logBytes() (total int64, err error) {
	sizes, err := t.logSizes()
	for _, s := range sizes {
		total += s.segments + s.spares
	}
	return total, err
}

// growLog writes until the raft logs have reached their final size, because a growing log fills its new files with zeros.
// It overwrites only the first chunk, with requests that are large but still go into the log. That is several times
// faster than small writes, and does not fragment the unit.
func growLog(ctx context.Context, opt options, tg target) error {
	limit := chunkserver.Default().LogBytes
	if opt.onSmallDisks() {
		limit = smallLog
	}
	opt.size = min(opt.size, chunkMiB*mib)
	opt.ramp, opt.seconds = 0, growStep
	for range growStepsMax {
		sizes, err := tg.logSizes()
		if err != nil || !slices.ContainsFunc(sizes, func(s logSize) bool { return !s.grown(limit) }) {
			return err
		}
		if err := warmUpWith(ctx, opt, tg, sequentialIO("sw32k-q32", 32*kib, 1, 32)); err != nil {
			return err
		}
	}
	fmt.Fprintln(os.Stderr, "the raft logs have not reached their final size: see log_growth_bytes in the results")
	return nil
}
