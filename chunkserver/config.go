package chunkserver

import (
	"slices"
	"time"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/vfs"

	"github.com/ashlar-storage/ashlar/configs"
)

// Config configures a chunkserver.
type Config struct {
	// Dir is the data directory, on the disk that the chunkserver owns.
	Dir string `yaml:"dir"`
	// Listen is the address for gateways and other chunkservers, HOST:PORT.
	Listen string `yaml:"listen"`
	// Advertise is the HOST:PORT at which other daemons reach Listen. It defaults to the listening address, and is
	// required if that is a wildcard. A metaserver on another machine rejects a loopback address.
	Advertise string `yaml:"advertise"`
	// Metaservers lists the HOST:PORT addresses of the metaservers. A machine with a certificate also uses the learned ones.
	Metaservers []string `yaml:"metaservers"`
	// Pool, Zone and Server locate the chunkserver in the topology. A copyset's peers are in different zones (failure
	// domains).
	Pool   string `yaml:"pool"`
	Zone   string `yaml:"zone"`
	Server string `yaml:"server"`
	// Capacity limits the space used for data, in bytes. 0 means the whole file system.
	Capacity int64 `yaml:"capacity-bytes"`
	// Reserve is the space kept free for the log and the index, in bytes.
	Reserve int64 `yaml:"reserve-bytes"`
	// Tick is the raft tick interval. A follower without a leader campaigns after between ElectionTicks and twice as
	// many ticks. Both must be the same on all chunkservers of a cluster, because the read lease is derived from them.
	Tick          time.Duration `yaml:"tick"`
	ElectionTicks int           `yaml:"election-ticks"`
	// QuietAfter is how long a copyset must be idle before it quiesces. A quiesced copyset costs nothing, but its next
	// read waits for one round trip between chunkservers. 0 disables quiescing.
	QuietAfter time.Duration `yaml:"quiet-after"`
	// ReadCheck says how a leader makes sure that it has not been replaced when it serves a read. Empty means ReadCheckAuto.
	ReadCheck string `yaml:"read-check"`
	// CheckpointEvery and LogBytes limit, by time and by size in bytes, how much of the log a restart may have to
	// replay.
	CheckpointEvery time.Duration `yaml:"checkpoint-every"`
	LogBytes        int64         `yaml:"log-bytes"`
	// RetainLogBytes is the length up to which the log is retained for a replica that is absent or slow, in bytes. 0 retains
	// only a short tail.
	RetainLogBytes int64 `yaml:"retain-log-bytes"`
	// MapCache is the size of the extent map cache, in bytes. On a miss, a read first loads the map from the index.
	// 0 chooses it from the size of the disk and the memory of the machine.
	MapCache int64 `yaml:"map-cache-bytes"`
	// IndexCache is the size of the index's block cache, in bytes. 0 chooses it like MapCache.
	IndexCache int64 `yaml:"index-cache-bytes"`
	// Readers is the number of concurrent small reads that are neither cached nor direct. Large reads have as many workers of their own.
	Readers int `yaml:"readers"`
	// Scrub configures the periodic verification of all blocks.
	Scrub Scrub `yaml:"scrub"`
	// Compaction configures defragmentation of the data file.
	Compaction Compaction `yaml:"compaction"`
	// Images configures the raft snapshots that rebuild and rebalance replicas.
	Images Images `yaml:"images"`
}

// Scrub configures the scrub.
type Scrub struct {
	// Interval is the period within which every block is read and verified. 0 means on request only.
	Interval time.Duration `yaml:"interval"`
	// RateMax limits the scrub's read rate, in bytes per second.
	RateMax int64 `yaml:"rate-max-bytes"`
}

// Compaction configures defragmentation.
type Compaction struct {
	// RateMax limits the combined read and write rate, in bytes per second. 0 disables defragmentation.
	RateMax int64 `yaml:"rate-max-bytes"`
}

// Images configures raft snapshot transfers.
type Images struct {
	// RateMin is the minimum transfer rate for each replica, in bytes per second, regardless of host load. It is
	// multiplied by degradedFactor while the copyset is missing a replica.
	RateMin int64 `yaml:"rate-min-bytes"`
}

// Options are supplied by the process that runs the chunkserver. The zero value is usable.
type Options struct {
	// Log may be nil.
	Log *zap.Logger
	// Registry holds the metrics until Run returns. Nil disables metrics.
	Registry prometheus.Registerer
	// Identity holds this machine's certificate. If it is nil, connections are unencrypted.
	Identity *trust.Identity
	// IdentityDir is a directory outside the disk, where the chunkserver remembers the disk's mount point. If it is
	// empty, a disk that is not mounted is taken for a new one.
	IdentityDir string
	// Version and AdminAddress are reported to the metaserver.
	Version, AdminAddress string
	// FS is the file system for everything but the index. Nil means the operating system's.
	FS vfs.FS
	// IndexFS is the file system for the index. Nil means the operating system's.
	IndexFS pebblevfs.FS
	// SystemRoot is the directory with sys and proc, which describe the disk and the CPU. It is empty except in tests.
	SystemRoot string
	// SegmentSize is the size of a raft log segment, and GrowStep the increment of the data file, in bytes. 0 selects
	// the defaults, which suit real disks.
	SegmentSize, GrowStep int64
	// Clock, if set, replaces the monotonic clock of leases and raft timers. It is meant for tests.
	Clock func() time.Duration
	// NoRelay makes the chunkserver refuse to relay streams. It is meant for tests.
	NoRelay bool
	// Static, if set, replaces the metaservers. It is meant for tests and benchmarks.
	Static *Static
}

// Static is a cluster without a metaserver.
type Static struct {
	Cluster [16]byte
	ID      layout.ChunkserverID
	// Addresses has the address of every chunkserver.
	Addresses map[layout.ChunkserverID]string
	// Copysets are created at startup. Each maps its peers to their chunkservers.
	Copysets map[layout.CopysetID]map[layout.PeerID]layout.ChunkserverID
}

// Default returns the default configuration.
func Default() Config {
	return Config{
		Dir: "/var/lib/ashlar/chunkserver", Listen: "127.0.0.1:7500", Metaservers: []string{"127.0.0.1:7400"},
		Pool: "default", Zone: "zone-1", Server: "server-1",
		Reserve: blockstore.DefaultReserve,
		Tick:    100 * time.Millisecond, ElectionTicks: 8, QuietAfter: 10 * time.Second, ReadCheck: ReadCheckAuto,
		CheckpointEvery: 30 * time.Second, LogBytes: 1 << 30, RetainLogBytes: 16 << 30,
		Readers:    16,
		Scrub:      Scrub{Interval: 7 * 24 * time.Hour, RateMax: 64 << 20},
		Compaction: Compaction{RateMax: 64 << 20},
		Images:     Images{RateMin: 8 << 20},
	}
}

// segmentSize is the default size of a raft log segment, in bytes.
const segmentSize = 64 << 20

// scrubIntervalMax is the longest Scrub.Interval.
const scrubIntervalMax = 366 * 24 * time.Hour

// Validate returns an error that names the key of the first invalid value.
func (c *Config) Validate() error {
	switch {
	case c.Dir == "":
		return configs.Errorf("dir", "a data directory is required")
	case len(c.Metaservers) == 0:
		return configs.Errorf("metaservers", "at least one HOST:PORT is required")
	case c.Pool == "":
		return configs.Errorf("pool", "a name is required")
	case c.Zone == "":
		return configs.Errorf("zone", "a name is required")
	case c.Server == "":
		return configs.Errorf("server", "a name is required")
	case c.Tick < time.Millisecond || c.Tick > 10*time.Second:
		return configs.Errorf("tick", "%v is not in [1ms, 10s]", c.Tick)
	case c.ElectionTicks < 3 || c.ElectionTicks > 1000:
		return configs.Errorf("election-ticks", "%d is not in [3, 1000]", c.ElectionTicks)
	case c.QuietAfter != 0 && c.QuietAfter < time.Duration(c.ElectionTicks)*c.Tick:
		return configs.Errorf("quiet-after", "%v is neither 0 nor at least %d ticks of %v", c.QuietAfter, c.ElectionTicks, c.Tick)
	case !slices.Contains([]string{"", ReadCheckAuto, ReadCheckQuorum, ReadCheckLease}, c.ReadCheck):
		return configs.Errorf("read-check", "%q is not auto, quorum or lease", c.ReadCheck)
	case c.CheckpointEvery < 10*time.Millisecond:
		return configs.Errorf("checkpoint-every", "%v is less than 10ms", c.CheckpointEvery)
	case c.LogBytes < 4*segmentSize:
		return configs.Errorf("log-bytes", "%d is less than %d", c.LogBytes, 4*segmentSize)
	case c.RetainLogBytes < 0:
		return configs.Errorf("retain-log-bytes", "%d is negative", c.RetainLogBytes)
	case c.MapCache != 0 && c.MapCache < 1<<20:
		return configs.Errorf("map-cache-bytes", "%d is neither 0 nor at least %d", c.MapCache, 1<<20)
	case c.IndexCache != 0 && c.IndexCache < 1<<20:
		return configs.Errorf("index-cache-bytes", "%d is neither 0 nor at least %d", c.IndexCache, 1<<20)
	case c.Readers < 1 || c.Readers > 4096:
		return configs.Errorf("readers", "%d is not in [1, 4096]", c.Readers)
	case c.Scrub.Interval != 0 && (c.Scrub.Interval < time.Minute || c.Scrub.Interval > scrubIntervalMax):
		return configs.Errorf("scrub.interval", "%v is neither 0 nor in [1m, %v]", c.Scrub.Interval, scrubIntervalMax)
	case c.Scrub.RateMax < 64<<10:
		return configs.Errorf("scrub.rate-max-bytes", "%d is less than %d", c.Scrub.RateMax, 64<<10)
	case c.Compaction.RateMax != 0 && c.Compaction.RateMax < 64<<10:
		return configs.Errorf("compaction.rate-max-bytes", "%d is neither 0 nor at least %d", c.Compaction.RateMax, 64<<10)
	case c.Images.RateMin < 64<<10:
		return configs.Errorf("images.rate-min-bytes", "%d is less than %d", c.Images.RateMin, 64<<10)
	case c.Capacity < 0:
		return configs.Errorf("capacity-bytes", "%d is negative", c.Capacity)
	case c.Reserve < 0 || c.Capacity > 0 && c.Reserve >= c.Capacity:
		return configs.Errorf("reserve-bytes", "%d is negative, or not below the capacity of %d", c.Reserve, c.Capacity)
	}
	if err := configs.Listen("listen", c.Listen); err != nil {
		return err
	}
	if c.Advertise != "" {
		if err := configs.Address("advertise", c.Advertise); err != nil {
			return err
		}
		if configs.Wildcard(c.Advertise) {
			return configs.Errorf("advertise", "%q is a wildcard: set the HOST:PORT at which other daemons reach this chunkserver", c.Advertise)
		}
	} else if configs.Wildcard(c.Listen) {
		return configs.Errorf("advertise", "required because listen %q is a wildcard: set the HOST:PORT at which other daemons reach this chunkserver", c.Listen)
	}
	for _, a := range c.Metaservers {
		if err := configs.Address("metaservers", a); err != nil {
			return err
		}
	}
	return nil
}
