package direct

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/replicas"
	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/chunkstatus"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// writeMax is the most that one request writes, in bytes.
	writeMax = 1 << 20
	// requestsMax is the number of requests that one Write or Zero has in flight.
	requestsMax = 16
	// outcomesKept is the number of requests whose outcomes a copyset must remember.
	outcomesKept = 1024
)

// ErrNoSpace means that a disk of a copyset has no space for jobs. A later write may succeed.
var ErrNoSpace = errors.New("one of its disks is nearly full, and the rest is left to hosts: see ashlar cluster space")

// Destination implements volumeio.Destination.
//
// A request that has succeeded never takes effect again, because the copyset recognizes a late copy by its sequence
// number. One that has failed may take effect until the volume's access generation is raised.
type Destination struct {
	writer
	grant *metav1.WriteGrant
	mu    struct {
		sync.Mutex
		// last is the last sequence number. open are those of the requests in flight, in ascending order.
		last layout.Seq
		open []layout.Seq
	}
}

// Destination returns the volume v for writing. It makes no calls. A grant must not be used for a second Destination,
// whose writes a copyset would take for retries.
func (c *Cluster) Destination(v *metav1.VolumeVersion, grant *metav1.WriteGrant) (*Destination, error) {
	m, err := mapOf(v)
	switch {
	case err != nil:
		return nil, err
	case v.GetVersion() != 0:
		return nil, fmt.Errorf("%w: a snapshot cannot be written", ErrInvalid)
	case !layout.InitiatorID(grant.GetInitiator()).Bulk():
		return nil, fmt.Errorf("%w: the initiator id %d may belong to a host", ErrInvalid, grant.GetInitiator())
	}
	d := &Destination{grant: grant}
	d.writer = writer{c: c, m: m, copysets: m.Copysets(), mutate: d.sequence}
	return d, nil
}

// writer splits the writes of a Destination or a Filling into requests.
type writer struct {
	c        *Cluster
	m        *layout.Map
	copysets []layout.CopysetID
	// mutate completes and sends a write or a discard.
	mutate func(context.Context, *chunkwire.Request) error
}

// Write implements volumeio.Destination.
func (d *writer) Write(ctx context.Context, offset int64, data []byte, crcs []uint32) error {
	b := replicas.Buffer{Offset: offset, Data: data, CRCs: crcs}
	if err := checkBuffer(d.m, b); err != nil {
		return err
	}
	if bad := layout.VerifyBlocks(data, crcs); bad >= 0 {
		return fmt.Errorf("%w: the block at offset %d does not match its checksum", ErrInvalid, offset+int64(bad)*layout.BlockSize)
	}
	return d.each(ctx, replicas.Extents(d.m, offset, int64(len(data)), writeMax), func(ctx context.Context, e layout.Extent) error {
		return d.c.replicas.Step(ctx, e.Copyset, func() error { return d.write(ctx, e, b) })
	})
}

// write writes an extent from its parts of b.
func (d *writer) write(ctx context.Context, e layout.Extent, b replicas.Buffer) error {
	parts := b.Parts(d.m, e)
	data, crcs := parts[0].Data, parts[0].CRCs
	if len(parts) > 1 {
		data = make([]byte, 0, e.Length)
		crcs = nil
		for _, p := range parts {
			data, crcs = append(data, p.Data...), append(crcs, p.CRCs...)
		}
	}
	return d.request(ctx, e, &chunkwire.Request{Op: chunkwire.Write, Data: data, CRCs: crcs})
}

// Zero implements volumeio.Destination. It takes a request for each chunk, and works on full disks.
func (d *writer) Zero(ctx context.Context, offset, length int64) error {
	if err := checkRange(d.m, offset, length); err != nil {
		return err
	}
	return d.each(ctx, replicas.Extents(d.m, offset, length, d.m.ChunkSize), func(ctx context.Context, e layout.Extent) error {
		return d.c.replicas.Step(ctx, e.Copyset, func() error {
			return d.request(ctx, e, &chunkwire.Request{Op: chunkwire.Discard})
		})
	})
}

// each calls f concurrently for the extents.
func (d *writer) each(ctx context.Context, extents iter.Seq[layout.Extent], f func(context.Context, layout.Extent) error) error {
	if err := d.c.locate(ctx, d.copysets, routesStale); err != nil {
		return err
	}
	g, inner := errgroup.WithContext(ctx)
	g.SetLimit(requestsMax)
	for e := range extents {
		if inner.Err() != nil {
			break
		}
		g.Go(func() error { return f(inner, e) })
	}
	if err := g.Wait(); err != nil {
		return err
	}
	return ctx.Err()
}

// request completes q with the extent, and sends it.
func (d *writer) request(ctx context.Context, e layout.Extent, q *chunkwire.Request) error {
	q.Copyset = e.Copyset
	q.Chunk = e.Chunk
	q.Offset = e.Offset
	q.Length = e.Length
	ctx, cancel := context.WithTimeoutCause(ctx, retryFor, errNoQuorum)
	defer cancel()
	return d.mutate(ctx, q)
}

// sequence completes q with the grant and a sequence number, and sends it.
func (d *Destination) sequence(ctx context.Context, q *chunkwire.Request) error {
	q.Initiator = layout.InitiatorID(d.grant.GetInitiator())
	q.Fence.Epoch = layout.Epoch(d.grant.GetEpoch())
	q.AccessGeneration = layout.AccessGeneration(d.grant.GetAccessGeneration())
	for {
		q.Seq, q.LowWater = d.begin()
		result, err := d.send(ctx, q)
		d.end(q.Seq)
		if err != nil {
			return err
		}
		if result.Status != chunkwire.Forgotten { // otherwise too many later requests have overtaken it
			return writeError(q.Copyset, &result)
		}
	}
}

// writeError returns the error for a copyset's final response, or nil.
func writeError(c layout.CopysetID, result *chunkwire.Result) error {
	switch result.Status {
	case chunkwire.OK:
		return nil
	case chunkwire.StaleAccess, chunkwire.StaleFence:
		return volumeio.ErrFenced
	case chunkwire.NoSpace:
		return fmt.Errorf("cannot write to copyset %d: %w", c, ErrNoSpace)
	}
	return fmt.Errorf("cannot write: %w", chunkstatus.Error(c, result))
}

// errNoQuorum ends a write that has been retried for too long.
var errNoQuorum = fmt.Errorf("no leader has accepted the write for %v", retryFor)

// send sends a request until it gets a final response. It refreshes the copyset's route while that takes long.
func (d *writer) send(ctx context.Context, q *chunkwire.Request) (_ chunkwire.Result, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("cannot write to copyset %d, see ashlar copyset show %[1]d: %w", q.Copyset, err)
		}
	}()
	var a chunkclient.Attempt
	d.c.router().Begin(&a, q, nil)
	for began := time.Now(); ; {
		if err := a.Send(ctx, nil, chunkclient.Turn{}, nil); err != nil {
			return chunkwire.Result{}, err
		}
		if result, final, err := a.Wait(ctx, nil); final || err != nil {
			return result, err
		}
		if time.Since(began) >= routesFresh {
			if err := d.c.locate(ctx, d.copysets, routesFresh); err != nil {
				return chunkwire.Result{}, err
			}
		}
	}
}

// begin returns the sequence number of a new request, and the lowest one that the copysets must remember.
func (d *Destination) begin() (seq, lowWater layout.Seq) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.last++
	d.mu.open = append(d.mu.open, d.mu.last)
	return d.mu.last, max(d.mu.open[0], d.mu.last-min(d.mu.last, outcomesKept))
}

func (d *Destination) end(seq layout.Seq) {
	d.mu.Lock()
	defer d.mu.Unlock()
	at, _ := slices.BinarySearch(d.mu.open, seq)
	d.mu.open = slices.Delete(d.mu.open, at, at+1)
}
