// Package fsck checks the data directory of a stopped chunkserver without modifying it:
//
//	identity  CHUNKSERVER, PEERS and the store's IDENTITY are readable and name the same chunkserver
//	log       every raft log record verifies, and batches and segments are contiguous; each live peer has a log that
//	          continues its data
//	index     every extent map is readable, including those of versions; blocks shared with an older map are in that map; no
//	          block is used twice, outside the data file, in another copyset's entry, or in two entries
//	data      every block, and every log payload in the data file, matches its checksum
//
// The findings do not show which replica is correct. A running chunkserver repairs damaged blocks itself (package
// scrub). Peers with any other fault are replaced.
package fsck

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/heartbeat"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/peerlist"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/smallfile"
	"github.com/ashlar-storage/ashlar/storage/blockstore/inspect"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// findingsMax bounds the findings that a Report lists.
const findingsMax = 10000

// Options configure a check.
type Options struct {
	FS vfs.FS
	// IndexFS is the index's file system. Nil means the operating system's.
	IndexFS pebblevfs.FS
	// Data enables reading all blocks.
	Data bool
	// Progress, if set, receives the bytes read so far and the total.
	Progress func(done, total int64)
}

// The parts of a directory.
const (
	PartIdentity = "identity"
	PartLog      = "log"
	PartIndex    = "index"
	PartData     = "data"
)

// Finding is a fault in the directory.
type Finding struct {
	Part string `json:"part"`
	// Copyset is 0 if it is unknown or the finding is not about a single copyset.
	Copyset layout.CopysetID `json:"copyset"`
	// At is the affected block, or nil. Entry is the index of the affected log entry, or 0.
	At    *Block `json:"at"`
	Entry uint64 `json:"entry"`
	Text  string `json:"problem"`
}

// Block is the location of a block.
type Block struct {
	Volume layout.VolumeID `json:"volume"`
	Chunk  uint32          `json:"chunk"`
	// Block is its number within the chunk, Address that within the data file.
	Block   uint32 `json:"block"`
	Address uint64 `json:"address"`
}

func (f Finding) String() string {
	text := f.Part
	if f.Copyset != 0 {
		text += fmt.Sprintf(": copyset %d", f.Copyset)
	}
	if f.At != nil {
		text += fmt.Sprintf(": volume %d chunk %d block %d (address %d)", f.At.Volume, f.At.Chunk, f.At.Block, f.At.Address)
	}
	if f.Entry != 0 {
		text += fmt.Sprintf(": entry %d", f.Entry)
	}
	return text + ": " + f.Text
}

// Report is the result of a check.
type Report struct {
	Dir         string               `json:"dir"`
	Cluster     string               `json:"cluster"`
	Chunkserver layout.ChunkserverID `json:"chunkserver"`
	Copysets    int                  `json:"copysets"`
	Segments    int                  `json:"log_segments"`
	// Blocks counts the blocks of the content and its versions, Sideloaded the other blocks that log entries refer to,
	// and Verified those of both that were read.
	Blocks     int64 `json:"blocks"`
	Sideloaded int64 `json:"sideloaded_blocks"`
	Verified   int64 `json:"verified_blocks"`
	// Total is the number of findings, of which findingsMax are listed.
	Total    int       `json:"findings_total"`
	Findings []Finding `json:"findings"`
}

// checker is one check.
type checker struct {
	opts   Options
	fs     vfs.FS
	report *Report
	id     *heartbeat.Identity // nil if unreadable
	peers  *peerlist.List      // nil if unreadable
	log    *raftlog.Inspected  // nil if unreadable
	store  *inspect.Store      // nil if unreadable
}

// Run checks the directory. An error means that the check could not be run: the directory is in use, is not a data
// directory or was written by a newer release; the process lacks permission or file descriptors; or ctx is done.
func Run(ctx context.Context, dir string, opts Options) (*Report, error) {
	c := &checker{opts: opts, fs: readOnly{opts.FS}, report: &Report{Dir: dir, Findings: []Finding{}}}
	if _, err := opts.FS.Stat(dir + "/CHUNKSERVER"); err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("%s is not the data directory of a chunkserver: it has no file CHUNKSERVER", dir)
		}
		return nil, err
	}
	unlock, err := lock(opts.FS, dir)
	if err != nil {
		return nil, err
	}
	defer unlock()
	if err := c.identity(); err != nil {
		return nil, err
	}
	if err := c.readLog(); err != nil {
		return nil, err
	}
	if err := c.openStore(); err != nil {
		return nil, err
	}
	if c.store != nil {
		defer c.store.Close() //nolint:errcheck // only read
		if err := c.store.Walk(ctx, c.held(), c.foundIndex); err != nil {
			return nil, err
		}
		c.report.Blocks = c.store.Blocks()
		c.hold()
	}
	if err := c.agree(); err != nil {
		return nil, err
	}
	if c.store != nil && opts.Data {
		if err := c.data(ctx); err != nil {
			return nil, err
		}
	}
	return c.report, ctx.Err()
}

func (c *checker) found(f Finding) {
	c.report.Total++
	if len(c.report.Findings) < findingsMax {
		c.report.Findings = append(c.report.Findings, f)
	}
}

func (c *checker) foundIndex(f inspect.Finding) {
	out := Finding{Part: PartIndex, Copyset: f.Copyset, Text: f.Text}
	if f.Data {
		out.Part = PartData
	}
	if f.Version != 0 {
		out.Text += fmt.Sprintf(" (of version %d of the volume)", f.Version)
	}
	if f.Located {
		out.At = &Block{Volume: f.Chunk.Volume, Chunk: f.Chunk.Index, Block: f.Block, Address: f.Addr}
	}
	c.found(out)
}

// prevents reports whether an error prevents the check, as opposed to indicating damage.
func prevents(err error) bool {
	return inspect.Prevents(err) || errors.As(err, new(*raftlog.VersionError)) || errors.As(err, new(*smallfile.VersionError)) ||
		errors.Is(err, copyset.ErrVersion)
}

// identity reads the identity of the chunkserver, and its peers.
func (c *checker) identity() error {
	var err error
	if c.id, err = heartbeat.OpenIdentity(c.fs, c.report.Dir); prevents(err) {
		return err
	} else if err != nil {
		c.id = nil
		c.found(Finding{Part: PartIdentity, Text: err.Error()})
	} else {
		cluster := c.id.Cluster()
		c.report.Chunkserver = c.id.Chunkserver()
		c.report.Cluster = fmt.Sprintf("%x", cluster[:])
	}
	if c.peers, err = peerlist.Open(c.fs, c.report.Dir); prevents(err) {
		return err
	} else if err != nil {
		c.peers = nil
		c.found(Finding{Part: PartIdentity, Text: err.Error()})
	}
	return nil
}

// readLog reads the raft log. It returns only errors that prevent the check.
func (c *checker) readLog() error {
	if c.id == nil {
		c.found(Finding{Part: PartLog, Text: "not checked: cannot be read without the identity"})
		return nil
	}
	in, err := raftlog.Inspect(c.fs, c.report.Dir+"/log", c.id.UUID())
	var corrupt *raftlog.CorruptError
	switch {
	case err == nil:
		c.log = in
		c.report.Segments = in.Segments
		for _, e := range in.Damaged {
			c.found(Finding{Part: PartLog, Copyset: e.Copyset, Text: e.Error()})
		}
	case prevents(err):
		return err
	case errors.As(err, &corrupt):
		c.found(Finding{Part: PartLog, Copyset: corrupt.Copyset, Text: err.Error()})
	case c.empty() && (errors.Is(err, raftlog.ErrNoLog) || errors.Is(err, fs.ErrNotExist)):
	default:
		c.found(Finding{Part: PartLog, Text: err.Error()})
	}
	return nil
}

// empty reports whether the directory has never had a peer, in which case the log and store may be missing.
func (c *checker) empty() bool { return c.peers != nil && len(c.peers.All()) == 0 }

// openStore opens the block store. It returns only errors that prevent the check.
func (c *checker) openStore() (err error) {
	if _, err := c.fs.Stat(c.report.Dir + "/store/IDENTITY"); errors.Is(err, fs.ErrNotExist) && c.empty() {
		return nil
	}
	c.store, err = inspect.Open(c.fs, c.report.Dir+"/store", c.opts.IndexFS)
	switch {
	case err == nil:
	case prevents(err):
		return err
	default:
		c.store = nil
		c.found(Finding{Part: PartIndex, Text: err.Error()})
		return nil
	}
	if cluster, cs := c.store.Owner(); c.id != nil && (cluster != c.id.Cluster() || cs != c.id.Chunkserver()) {
		c.found(Finding{Part: PartIdentity, Text: fmt.Sprintf("the store belongs to chunkserver %d of cluster %x", cs, cluster)})
	}
	return nil
}
