package groupcommit

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sched"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// The sizes are 1/16 of a chunkserver's defaults, except for the blocks and the number of segments.
const (
	steadySegment    = 4 << 20
	steadySegments   = 16
	steadyTail       = 64
	steadyCheckpoint = steadySegment / layout.BlockSize // entries between two checkpoints
	steadyBatch      = 8
)

// steadyLog is a log whose copysets get small writes, and keep a tail at each checkpoint.
type steadyLog struct {
	t    *testing.T
	log  *raftlog.Log
	w    *Writer
	last map[layout.CopysetID]uint64
	// written counts the bytes written to segments, and filled those written to spares.
	written, filled int64
	// longest is the highest number of segments so far.
	longest int
}

func newSteadyLog(t *testing.T) *steadyLog {
	s := &steadyLog{t: t, last: map[layout.CopysetID]uint64{}}
	fs := vfstest.NewFault(vfstest.NewMem(), func(op vfstest.Op) vfstest.Fault {
		switch {
		case op.Kind != vfstest.OpWriteAt:
		case strings.HasSuffix(op.Path, ".log"):
			s.written += op.Length
		default:
			s.filled += op.Length
		}
		return vfstest.Fault{}
	})
	var err error
	s.log, err = raftlog.Open(fs, "log", raftlog.Options{Identity: [16]byte{1}, SegmentSize: steadySegment, CacheBytes: -1})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.log.Close() })
	s.w = New(sched.NewClock(nil), s.log, steadySegments, testLarge, Hooks{
		Failed: func(err error) { t.Fatal(err) },
		Pinning: func(ids []layout.CopysetID) {
			for _, id := range ids {
				s.truncate(id, 0)
			}
		},
	})
	return s
}

func (s *steadyLog) truncate(id layout.CopysetID, tail uint64) {
	s.w.write(s.t.Context(), []request{{update: raftlog.Update{Copyset: id, TruncateTo: max(s.last[id], tail) - tail}}})
}

// review notes the log's length, and prepares a spare when a chunkserver would.
func (s *steadyLog) review() {
	s.longest = max(s.longest, s.log.Length())
	if s.log.NeedsSpare() {
		if _, err := s.log.PrepareSpare(); err != nil {
			s.t.Fatal(err)
		}
	}
}

// run appends the entries of so many checkpoints, each to the copyset that pick returns.
func (s *steadyLog) run(checkpoints int, pick func() layout.CopysetID) {
	for range checkpoints {
		for range steadyCheckpoint / steadyBatch {
			batch := make([]request, steadyBatch)
			for i := range batch {
				id := pick()
				s.last[id]++
				batch[i].update = raftlog.Update{Copyset: id, Entries: entry(s.last[id], layout.BlockSize)}
			}
			s.w.write(s.t.Context(), batch)
			s.w.compact()
			s.review()
		}
		var batch []request
		for _, id := range s.log.Copysets() {
			batch = append(batch, request{update: raftlog.Update{Copyset: id, TruncateTo: max(s.last[id], steadyTail) - steadyTail}})
		}
		s.w.write(s.t.Context(), batch)
	}
}

// TestWrittenBytes: a log that has stopped growing writes each entry once, with its headers and one more page per batch,
// however the writes are spread over the copysets. It stays within its length.
func TestWrittenBytes(t *testing.T) {
	spreads := map[string]func(*rand.Rand) int{
		"100 copysets":            func(r *rand.Rand) int { return r.IntN(100) },
		"300 copysets":            func(r *rand.Rand) int { return r.IntN(300) },
		"10 of 100 are busy":      func(r *rand.Rand) int { return r.IntN([]int{10, 10, 10, 10, 100}[r.IntN(5)]) },
		"1 of 100 has nearly all": func(r *rand.Rand) int { return r.IntN(100) * (r.IntN(1000) / 999) },
	}
	for name, spread := range spreads {
		t.Run(name, func(t *testing.T) {
			const checkpoints = 2 * steadySegments
			rng := rand.New(rand.NewPCG(1, 1))
			pick := func() layout.CopysetID { return layout.CopysetID(1 + spread(rng)) }
			s := newSteadyLog(t)
			s.run(checkpoints, pick)
			s.written, s.filled = 0, 0
			s.run(checkpoints, pick)

			const payload = checkpoints * steadySegment
			written, filled := float64(s.written)/payload, float64(s.filled)/payload
			t.Logf("%.3f bytes per byte in segments, %.3f in spares, at most %d segments", written, filled, s.longest)
			if written < 1 || written+filled > 1.2 || s.longest > steadySegments+1 {
				t.Error("the log writes too much, or is too long")
			}
		})
	}
}

// TestLongLogKeepsItsFiles: a log that repeatedly exceeds its length and is then truncated completely fills no new files.
func TestLongLogKeepsItsFiles(t *testing.T) {
	s := newSteadyLog(t)
	for cycle := range 3 {
		s.filled = 0
		for s.longest = 0; s.longest <= steadySegments; {
			s.last[1]++
			s.w.write(t.Context(), []request{{update: raftlog.Update{Copyset: 1, Entries: entry(s.last[1], steadySegment/8)}}})
			s.review()
		}
		s.truncate(1, 0)
		s.w.compact()
		if s.log.Length() != 1 || cycle > 0 && s.filled >= steadySegment {
			t.Errorf("cycle %d: %d segments are left, and %d bytes were written to spares", cycle, s.log.Length(), s.filled)
		}
	}
}
