// Package direct reads snapshots from the chunkservers and writes volumes to them. Only routes come from the metaserver.
//
// Reads and writes yield to hosts, ride out the failure of a chunkserver and follow replicas that move. If a copyset is
// unavailable for longer than half a minute, they return a temporary error.
package direct

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/replicas"
	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// retryFor is how long a read or a write is retried.
	retryFor = 30 * time.Second
	// Routes are fetched again when they are routesStale old, or routesFresh old after a failure.
	routesFresh, routesStale = time.Second, 30 * time.Second
	// refreshTimeout bounds the wait for routes if there are older ones to go on with.
	refreshTimeout = time.Second
	// routesMax is the number of copysets in one request for routes.
	routesMax = 1024
)

// Options configure a Cluster.
type Options struct {
	// Identity is nil in an open cluster.
	Identity *trust.Identity
	// Routes calls Node.ShowRoutes.
	Routes func(context.Context, *metav1.ShowRoutesRequest) (*metav1.ShowRoutesReply, error)
}

// Cluster holds the connections to the chunkservers of a cluster. It is safe for concurrent use.
type Cluster struct {
	o        Options
	replicas *replicas.Client
	link     func(address string) (chunkclient.Link, error)
	// fetching holds a token while routes are fetched.
	fetching chan struct{}
	mu       struct {
		sync.Mutex
		routes    map[layout.CopysetID]route
		addresses map[layout.ChunkserverID]string
		// router is created with the first routes, which have the cluster id.
		router *chunkclient.Router
	}
}

// route says where the replicas of a copyset are.
type route struct {
	voters  []layout.ChunkserverID
	readers []string
	// share is the backup share of the pool in percent, or 0.
	share uint32
	// checked is when the metaserver was last called for it, successfully or not.
	checked time.Time
}

// New returns a Cluster. It connects on first use.
func New(o Options) *Cluster { return newCluster(o, nil) }

// newCluster lets tests replace the connections for writes and for reads.
func newCluster(o Options, link func(address string) (chunkclient.Link, error), dial ...grpc.DialOption) *Cluster {
	c := &Cluster{o: o, link: link, fetching: make(chan struct{}, 1)}
	c.mu.routes = map[layout.CopysetID]route{}
	c.mu.addresses = map[layout.ChunkserverID]string{}
	c.replicas = replicas.New(replicas.Options{
		Identity: o.Identity, CallMax: retryFor / 2, Dial: dial,
		Where: func(id layout.CopysetID) []string { return c.route(id).readers },
		Share: func(id layout.CopysetID) uint32 { return cmp.Or(c.route(id).share, volumeio.ShareDefault) },
	})
	return c
}

// Close closes all connections. No read or write may be in progress or follow.
func (c *Cluster) Close() {
	c.replicas.Close()
	if r := c.router(); r != nil {
		r.Close()
	}
}

func (c *Cluster) route(id layout.CopysetID) route {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.routes[id]
}

func (c *Cluster) router() *chunkclient.Router {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.router
}

// older returns the copysets whose routes are older than age. unknown reports whether one has no route at all.
func (c *Cluster) older(copysets []layout.CopysetID, age time.Duration) (old []layout.CopysetID, unknown bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	limit := time.Now().Add(-age)
	for _, id := range copysets {
		if r, ok := c.mu.routes[id]; r.checked.Before(limit) {
			old = append(old, id)
			unknown = unknown || !ok
		}
	}
	return old, unknown
}

// locate fetches the routes that are older than age. It fails only if a copyset has no route at all, so a transfer
// continues while no metaserver is active.
func (c *Cluster) locate(ctx context.Context, copysets []layout.CopysetID, age time.Duration) error {
	old, unknown := c.older(copysets, age)
	if len(old) == 0 {
		return nil
	}
	timeout := refreshTimeout
	if unknown {
		timeout = retryFor
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err := c.fetch(ctx, old, age)
	if err != nil && unknown {
		return fmt.Errorf("cannot get the addresses of the chunkservers from the metaserver: %w", err)
	}
	return nil
}

// fetch fetches the routes that are still older than age when its turn comes.
func (c *Cluster) fetch(ctx context.Context, copysets []layout.CopysetID, age time.Duration) error {
	select {
	case c.fetching <- struct{}{}:
		defer func() { <-c.fetching }()
	case <-ctx.Done():
		return ctx.Err()
	}
	copysets, _ = c.older(copysets, age)
	defer c.markChecked(copysets)
	for batch := range slices.Chunk(copysets, routesMax) {
		reply, err := c.o.Routes(ctx, &metav1.ShowRoutesRequest{Copysets: layout.Numbers(batch)})
		if err != nil {
			return err
		}
		c.store(batch, reply)
	}
	return nil
}

func (c *Cluster) markChecked(copysets []layout.CopysetID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, id := range copysets {
		if r, ok := c.mu.routes[id]; ok {
			r.checked = time.Now()
			c.mu.routes[id] = r
		}
	}
}

// store replaces the routes of some copysets. The caller holds the token of fetching.
func (c *Cluster) store(copysets []layout.CopysetID, reply *metav1.ShowRoutesReply) {
	c.mu.Lock()
	for _, id := range copysets {
		c.mu.routes[id] = route{}
	}
	for _, r := range reply.GetCopysets() {
		c.mu.routes[layout.CopysetID(r.GetCopyset())] = route{voters: ids[layout.ChunkserverID](r.GetVoters()), readers: r.GetReaders(), share: r.GetBackupSharePercent()}
	}
	for id, address := range reply.GetAddresses() {
		c.mu.addresses[layout.ChunkserverID(id)] = address
	}
	d := chunkclient.Directory{
		Members: map[layout.CopysetID][]layout.ChunkserverID{}, Addresses: maps.Clone(c.mu.addresses), Lost: ids[layout.ChunkserverID](reply.GetLostChunkservers()),
	}
	for id, r := range c.mu.routes {
		d.Members[id] = r.voters
	}
	if c.mu.router == nil {
		c.mu.router = chunkclient.NewRouter(chunkclient.Options{Cluster: reply.GetClusterId(), Identity: c.o.Identity, Dial: c.link})
	}
	router := c.mu.router
	c.mu.Unlock()
	router.SetDirectory(d) // it may close links
}

func ids[ID ~uint64](numbers []uint64) []ID {
	out := make([]ID, len(numbers))
	for i, n := range numbers {
		out[i] = ID(n)
	}
	return out
}

// VersionMessage returns the message for a snapshot of a volume, or with cut 0 for the volume.
func VersionMessage(m *layout.Map, cut uint64) *metav1.VolumeVersion {
	v := &metav1.VolumeVersion{
		Volume: uint64(m.CopyID()), Version: cut, Size: uint64(m.Size), ChunkSize: m.ChunkSize, StripeUnit: m.StripeUnit, StripeCount: m.StripeCount,
	}
	for _, r := range m.Ranges {
		v.Ranges = append(v.Ranges, &metav1.ChunkRange{First: r.First, Chunks: r.Chunks, Copysets: layout.Numbers(r.Copysets)})
	}
	return v
}

// mapOf returns the validated placement of v.
func mapOf(v *metav1.VolumeVersion) (*layout.Map, error) {
	m := &layout.Map{
		Volume: layout.VolumeID(v.GetVolume()), Size: int64(v.GetSize()), ChunkSize: v.GetChunkSize(), StripeUnit: v.GetStripeUnit(), StripeCount: v.GetStripeCount(),
	}
	for _, r := range v.GetRanges() {
		m.Ranges = append(m.Ranges, layout.Range{First: r.GetFirst(), Chunks: r.GetChunks(), Copysets: ids[layout.CopysetID](r.GetCopysets())})
	}
	return m, m.Validate()
}

// ErrInvalid means that a call breaks the rules of package volumeio.
var ErrInvalid = errors.New("invalid request")

// checkRange returns ErrInvalid unless a range consists of whole blocks of a volume.
func checkRange(m *layout.Map, offset, length int64) error {
	if !replicas.Inside(m, offset, length) {
		return fmt.Errorf("%w: %d bytes at offset %d are not whole blocks of a volume of %d bytes", ErrInvalid, length, offset, m.Size)
	}
	return nil
}

// checkBuffer is checkRange for the data of a read or a write.
func checkBuffer(m *layout.Map, b replicas.Buffer) error {
	if len(b.Data) != len(b.CRCs)*layout.BlockSize {
		return fmt.Errorf("%w: %d checksums for %d bytes", ErrInvalid, len(b.CRCs), len(b.Data))
	}
	return checkRange(m, b.Offset, int64(len(b.Data)))
}
