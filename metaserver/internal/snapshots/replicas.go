package snapshots

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/replicas"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// replicaTimeout bounds a call to one replica. Callers time out an attempt after 4 s.
	replicaTimeout = 3 * time.Second
	// readRangesMax and readBytesMax limit one Read.
	readRangesMax, readBytesMax = 256, 4 << 20
	// readsMax is the number of concurrent reads, which bounds their memory.
	readsMax = 16
)

type (
	// Range is a byte range of a volume.
	Range = volumeio.Range
	// Version is a version with its placement.
	Version = replicas.Version
)

// Replicas reads the data, differences and space usage of snapshots from the chunkservers, which do not accept user
// tokens. It is safe for concurrent use.
type Replicas struct {
	client *replicas.Client
	// reads holds a token for each Read in progress.
	reads chan struct{}
}

// NewReplicas returns a Replicas. id may be nil. where returns the addresses of a copyset's replicas, with the leader
// last.
func NewReplicas(id *trust.Identity, where func(layout.CopysetID) []string) *Replicas {
	return &Replicas{replicas.New(replicas.Options{Identity: id, Where: where, CallMax: replicaTimeout}), make(chan struct{}, readsMax)}
}

// Close closes all connections. No other call may be in progress or follow.
func (r *Replicas) Close() { r.client.Close() }

// Diff returns the changes from one version to another; see replicas.Client.Diff.
func (r *Replicas) Diff(ctx context.Context, from, to Version, offset int64) (changes []Range, next int64, err error) {
	if offset < 0 || offset >= to.Map.Size || offset%replicas.StripeSize(to.Map) != 0 {
		return nil, 0, apierr.New(apierr.Invalid, "cannot continue a comparison at offset %d: specify 0, or the offset from the previous response", offset)
	}
	changes, next, err = r.client.Diff(ctx, from, to, offset)
	return changes, next, replicaError(err)
}

// End returns the offset after the last block of a version; see replicas.Client.End.
func (r *Replicas) End(ctx context.Context, v Version, offset int64) (int64, error) {
	end, err := r.client.End(ctx, v, offset)
	return end, replicaError(err)
}

// Read returns the given ranges of version n, concatenated and each padded to whole blocks. crcs holds the stored
// checksum of each block. m is the placement of the version.
func (r *Replicas) Read(ctx context.Context, m *layout.Map, n uint64, ranges []Range) (data []byte, crcs []uint32, err error) {
	var total int64
	for i, c := range ranges {
		if i >= readRangesMax || c.Length <= 0 || c.Length > readBytesMax-total || !replicas.Inside(m, c.Offset, replicas.WholeBlocks(c.Length)) {
			return nil, nil, apierr.New(apierr.Invalid, "cannot read %d bytes at offset %d: request at most %d ranges within the snapshot, aligned to %d bytes, and at most %s in total",
				c.Length, c.Offset, readRangesMax, layout.BlockSize, format.ExactSize(readBytesMax))
		}
		total += replicas.WholeBlocks(c.Length)
	}
	select {
	case r.reads <- struct{}{}:
		defer func() { <-r.reads }()
	case <-ctx.Done():
		return nil, nil, ctx.Err()
	}
	data, crcs = make([]byte, total), make([]uint32, total/layout.BlockSize)
	buffers := make([]replicas.Buffer, len(ranges))
	at := int64(0)
	for i, c := range ranges {
		end := at + replicas.WholeBlocks(c.Length)
		buffers[i] = replicas.Buffer{Offset: c.Offset, Data: data[at:end], CRCs: crcs[at/layout.BlockSize : end/layout.BlockSize]}
		at = end
	}
	return data, crcs, replicaError(r.client.Read(ctx, Version{Cut: n, Map: m}, buffers...))
}

// ask calls f with each replica of a copyset in turn, until f returns nil.
func (r *Replicas) ask(ctx context.Context, c layout.CopysetID, f replicas.Call) error {
	return replicaError(r.client.Ask(ctx, c, f))
}

// askLeader calls f with each replica of a copyset in turn, until the leader has responded.
func (r *Replicas) askLeader(ctx context.Context, c layout.CopysetID, f replicas.Call) error {
	if r.client.AskLeader(ctx, c, f) {
		return nil
	}
	return fmt.Errorf("copyset %d is not responding, see ashlar copyset show %d", c, c)
}

// replicaError converts an error of package replicas to one of the API.
func replicaError(err error) error {
	e, unavailable := errors.AsType[*replicas.UnavailableError](err)
	switch {
	case unavailable && e.Tried > 0 && e.Missing == e.Tried:
		return apierr.New(apierr.NotFound, "%v", err)
	case unavailable || errors.Is(err, volumeio.ErrLost):
		return apierr.New(apierr.Precondition, "%v", err)
	}
	return err
}
