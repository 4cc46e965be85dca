package chunkserver

import (
	"errors"
	"fmt"
	"hash/fnv"
	"os"
	"syscall"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/heartbeat"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/raftlog"
)

// startBytes is the free space that opening the index and updating the small files may need.
const startBytes = 16 << 20

// makeSpaceToStart gives up a spare log segment if another program has filled the file system.
func (s *Server) makeSpaceToStart(log *raftlog.Log) {
	if space, err := s.opts.FS.Space(s.cfg.Dir); err != nil || space.Free >= startBytes {
		return
	}
	if err := log.ReleaseSpare(); err != nil {
		s.log.Warn("cannot release a spare log segment", zap.Error(err))
	}
}

// usage queries the disk's current usage. The capacity includes the space of retained log entries, which hosts can still
// have, unless it has reached the configured limit.
func (p *parts) usage(limit int64) (blockstore.Usage, heartbeat.Space) {
	u := p.store.Usage()
	retained := p.host.RetainedBytes()
	if limit > 0 {
		retained = min(retained, max(limit-u.Capacity, 0))
	}
	u.Capacity += retained
	s := p.store.Space()
	c := p.defrag.Stats()
	out := heartbeat.Space{
		DataFile: s.File, Incoming: s.Incoming, Logged: s.Logged, Reclaimable: s.Reclaimable, Spare: s.Spare, Holes: s.Holes,
		RaftLog: p.log.Bytes(), Index: s.Index,
		Blocks: c.Blocks, Pieces: c.Pieces, ScatteredChunks: c.Scattered, Moved: c.Moved, GivenBack: c.GivenBack,
	}
	for _, v := range s.Volumes {
		out.Content += v.Content
		out.Versions += v.Versions
	}
	return u, out
}

// withFileSystem adds the file system of the data directory to the results of usage.
func (s *Server) withFileSystem(usage func(limit int64) (blockstore.Usage, heartbeat.Space)) func() (blockstore.Usage, heartbeat.Space) {
	id := mountNumber(s.cfg.Dir)
	return func() (blockstore.Usage, heartbeat.Space) {
		u, out := usage(s.cfg.Capacity)
		fs, err := s.opts.FS.Space(s.cfg.Dir)
		switch {
		case errors.Is(err, syscall.EIO): // other errors may mean that the file system cannot tell
			out.Err = fmt.Errorf("chunkserver: the free space cannot be read: %w", err)
		case err == nil:
			out.FileSystem = id
			out.FileSystemSize = fs.Total
			out.FileSystemFree = fs.Free
		}
		return u, out
	}
}

// mountNumber returns a number that is equal for all directories on one device of a running machine, or 0 if it cannot
// tell. A file system's UUID would not do, because cloned machines share it.
func mountNumber(dir string) uint64 {
	var st syscall.Stat_t
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil || syscall.Stat(dir, &st) != nil {
		return 0
	}
	h := fnv.New64a()
	fmt.Fprintf(h, "%s %d", boot, st.Dev)
	return h.Sum64()
}

// spaceMetrics returns the metrics of disk usage and defragmentation.
func (s *Server) spaceMetrics(p *parts) []prometheus.Collector {
	bytes := func(kind, help string, f func(heartbeat.Space) int64) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Namespace: "ashlar", Subsystem: "chunkserver", Name: "space_" + kind + "_bytes", Help: help,
		}, func() float64 { return float64(f(p.disk.space())) })
	}
	number := func(name, help string, f func() float64) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Namespace: "ashlar", Subsystem: "chunkserver", Name: name, Help: help}, f)
	}
	total := func(name, help string, f func() float64) prometheus.Collector {
		return prometheus.NewCounterFunc(prometheus.CounterOpts{Namespace: "ashlar", Subsystem: "chunkserver", Name: name, Help: help}, f)
	}
	return []prometheus.Collector{
		bytes("data_file", "Size of the data file. The other space_ metrics, except index and reserved, are its parts.", func(s heartbeat.Space) int64 { return s.DataFile }),
		bytes("content", "Space used by the current content of volumes.", func(s heartbeat.Space) int64 { return s.Content }),
		bytes("versions", "Space used only by earlier versions of volumes, such as snapshots.", func(s heartbeat.Space) int64 { return s.Versions }),
		bytes("incoming", "Space used by received raft snapshots that are not installed yet.", func(s heartbeat.Space) int64 { return s.Incoming }),
		bytes("logged", "Space in the data file used only by raft log entries.", func(s heartbeat.Space) int64 { return s.Logged }),
		bytes("reclaimable", "Freed space that is waiting for a checkpoint, a reader or a raft snapshot.", func(s heartbeat.Space) int64 { return s.Reclaimable }),
		bytes("spare", "Free space in the data file that is allocated on the disk.", func(s heartbeat.Space) int64 { return s.Spare }),
		bytes("holes", "Free space in the data file that is not allocated on the disk.", func(s heartbeat.Space) int64 { return s.Holes }),
		bytes("index", "Size of the index files.", func(s heartbeat.Space) int64 { return s.Index }),
		bytes("reserved", "Free space that writes may not use. It is not part of any file.", func(s heartbeat.Space) int64 { return s.Reserved }),
		number("pieces_per_mib", "Average number of fragments per MiB, as the last pass of defragmentation found them.",
			func() float64 { return p.defrag.Stats().PiecesPerMiB() }),
		number("scattered_chunks", "Chunks with more than 16 fragments per MiB, as the last pass of defragmentation found them.",
			func() float64 { return float64(p.defrag.Stats().Scattered) }),
		total("compacted_bytes_total", "Bytes moved by defragmentation.", func() float64 { return float64(p.defrag.Stats().Moved) }),
		total("given_back_bytes_total", "Excess space that the data file released to the file system.",
			func() float64 { return float64(p.defrag.Stats().GivenBack) }),
	}
}
