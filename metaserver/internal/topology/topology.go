package topology

import (
	"context"
	"crypto/rand"
	"fmt"
	mrand "math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/base/iolock"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// Tables of the store.
const (
	clusterTable     = "cluster"
	chunkserverTable = "chunkserver"
	copysetTable     = "copyset"
	gatewayTable     = "gateway"
	poolTable        = "pool"
	removalTable     = "removal"
)

// Options configure a Topology.
type Options struct {
	Store *metastore.Store
	Log   *zap.Logger
	// Cluster is the cluster id that the metadata must have. If it is zero, any id is accepted, and a new one is
	// created if there is none.
	Cluster ClusterID
	// Level is the cluster's feature level. Chunkservers and gateways that do not support it are rejected.
	Level level.Level
	// Arrange sets the number of replicas of a new pool, and the number of copysets per chunkserver.
	Arrange placement.CopysetTargets
	// GrowReplicas lets a new pool start with fewer replicas than Arrange has, and gain them as zones are added.
	GrowReplicas bool
	// Limits bound membership changes.
	Limits placement.Limits
	// DownAfter is the time without a heartbeat after which a chunkserver or gateway is down.
	DownAfter time.Duration
	// CopysetSettle is the time without a new chunkserver after which copysets are created, so that chunkservers that
	// start together share them.
	CopysetSettle time.Duration
	// LeaderMoves is the minimum time between two leader transfers for rebalancing. 0 disables them.
	LeaderMoves time.Duration
	// Revision is the election revision of this term. Orders carry it.
	Revision int64
	// RestoredBelow is 0 unless the metadata was ever restored. The metadata may not know all volumes with lower ids, nor
	// all that is stored in copysets with lower ids.
	RestoredBelow uint64
	// Changed is called when the exports for gateways may have changed. It must not block. It may be nil.
	Changed func()
	// Now is the clock, and defaults to time.Now. Decisions depend only on differences of the monotonic clock.
	Now func() time.Time
	// Rand is used to place copysets. It defaults to a randomly seeded source.
	Rand *mrand.Rand
}

// ids are the next free ids.
type ids struct {
	Chunkserver layout.ChunkserverID `json:"chunkserver"`
	Copyset     layout.CopysetID     `json:"copyset"`
	Peer        layout.PeerID        `json:"peer"`
	Gateway     uint64               `json:"gateway"`
}

// ClusterID is the cluster's id.
type ClusterID [16]byte

func (c ClusterID) String() string { return fmt.Sprintf("%x", c[:]) }

// ReadCluster returns the stored cluster id, or zero if there is none.
func ReadCluster(ctx context.Context, c *clientv3.Client, prefix string) (id ClusterID, err error) {
	r, err := c.Get(ctx, prefix+"/"+clusterTable+"/id")
	if err != nil || len(r.Kvs) == 0 {
		return id, err
	}
	return id, metastore.Decode(r.Kvs[0].Value, &id)
}

// ForeignError means that etcd does not have the metadata of the expected cluster.
type ForeignError struct {
	// Want is the expected id. Found is the stored one, or zero if there is no metadata.
	Want, Found ClusterID
}

func (e *ForeignError) Error() string {
	if e.Found == (ClusterID{}) {
		return fmt.Sprintf("etcd has no metadata for cluster %v", e.Want)
	}
	return fmt.Sprintf("etcd has the metadata of cluster %v, not of cluster %v", e.Found, e.Want)
}

// Topology holds the nodes during one term of the active metaserver. It joins the parts, each of which has its own
// state and uses the others through their methods. It is safe for concurrent use.
type Topology struct {
	Chunkservers *Chunkservers
	Copysets     *Copysets
	Gateways     *Gateways
	Pools        *Pools
	Salvages     *Salvages
	planner      *planner
	links        placement.Links

	o       Options
	cluster ClusterID
	began   time.Time
	// w serializes the updates of all parts.
	w   *metastore.Writer
	ids *metastore.IDs[ids]
	// ticking is held during Tick, and while copysets are deleted. Lock order: ticking, then the Writer.
	ticking iolock.Mutex
	// metering guards meter. Lock order: the Writer's lock, then metering.
	metering sync.Mutex
	meter    meter
	// statistics mirrors statisticsTable, under the Writer's lock. ticking guards statisticsChecked.
	statistics map[string]statistics
	// lastHeard is the newest heartbeat in statistics at the start of the term.
	lastHeard         time.Time
	statisticsChecked time.Time
	// planned and hideMetricNames are guarded by the Writer's lock.
	planned         Planned
	hideMetricNames bool
	reserved        reservedSpace
	// kick wakes Run.
	kick chan struct{}
	// foreign is the cluster id of the last chunkserver that called from another cluster, or nil.
	foreign atomic.Pointer[ClusterID]
}

// Open loads the topology, and creates the cluster id if there is none.
func Open(ctx context.Context, o Options) (*Topology, error) {
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.Changed == nil {
		o.Changed = func() {}
	}
	if o.Rand == nil {
		o.Rand = mrand.New(mrand.NewPCG(mrand.Uint64(), mrand.Uint64()))
	}
	// The parts call o.Changed themselves, because most updates concern no gateway.
	t := &Topology{o: o, began: o.Now(), w: metastore.NewWriter(o.Store, func() {}), kick: make(chan struct{}, 1)}
	t.Chunkservers = newChunkservers(t)
	t.Copysets = newCopysets(t)
	t.Gateways = newGateways(t)
	t.planner = newPlanner(t)
	t.Pools = newPools(t)
	t.Salvages = newSalvages(t)
	t.meter.tasks = map[TaskID]*metered{}
	var err error
	if t.ids, err = metastore.LoadIDs(ctx, o.Store, "topology", ids{Chunkserver: 1, Copyset: 1, Peer: 1, Gateway: 1}); err != nil {
		return nil, err
	}
	for _, load := range []func(context.Context) error{
		t.Chunkservers.load, t.Copysets.load, t.Pools.load, t.Salvages.load, t.Gateways.load, t.planner.load, t.loadStatistics,
		t.loadSettings, t.ensureCluster,
	} {
		if err := load(ctx); err != nil {
			return nil, err
		}
	}
	// A term must begin even if etcd is full. Tick then retries.
	if err := t.Pools.storeDerived(ctx); metastore.Final(err) {
		return nil, err
	}
	return t, nil
}

// ensureCluster reads the cluster id, or creates it.
func (t *Topology) ensureCluster(ctx context.Context) error {
	err := metastore.LoadAll(ctx, t.o.Store, clusterTable, func(_ string, v *ClusterID) error {
		t.cluster = *v
		return nil
	})
	if err != nil {
		return err
	}
	if want := t.o.Cluster; want != (ClusterID{}) && want != t.cluster {
		return &ForeignError{Want: want, Found: t.cluster}
	}
	if t.cluster != (ClusterID{}) {
		return nil
	}
	var id ClusterID
	_, _ = rand.Read(id[:]) // crypto/rand.Read never fails: it crashes the program instead
	var b metastore.Batch
	b.Put(clusterTable, "id", id)
	b.Put(settingTable, hideMetricNamesKey, true)
	if err := t.o.Store.Commit(ctx, &b); err != nil {
		return err
	}
	t.cluster = id
	t.hideMetricNames = true
	t.o.Log.Info("new cluster", zap.Stringer("cluster", id))
	return nil
}

// Cluster returns the cluster's id.
func (t *Topology) Cluster() ClusterID { return t.cluster }

// Revision returns the election revision that orders carry.
func (t *Topology) Revision() int64 { return t.o.Revision }

// ReportLinks records a daemon's report about its links.
func (t *Topology) ReportLinks(d placement.Daemon, r placement.LinkReport) {
	t.links.Report(d, r, t.o.Now())
}

// Responded records that a chunkserver without heartbeats is running, with its list of metaservers.
func (t *Topology) Responded(id layout.ChunkserverID, list []string) {
	t.links.Responded(id, list, t.o.Now())
}

// Begin restarts the time that daemons have for their first heartbeat. Call it when the term starts to accept calls,
// before Run.
func (t *Topology) Begin() {
	t.w.Lock()
	defer t.w.Unlock()
	t.began = t.o.Now()
}

// young reports whether the term started so recently that a running node may not have been seen yet.
func (t *Topology) young(now time.Time) bool { return now.Sub(t.began) <= t.o.DownAfter }

// Heard reports whether every chunkserver has sent a heartbeat in this term, or has had the time to.
func (t *Topology) Heard() bool {
	t.w.RLock()
	defer t.w.RUnlock()
	return t.heard(t.o.Now())
}

// heard is Heard for a caller that holds the lock.
func (t *Topology) heard(now time.Time) bool {
	for _, s := range t.Chunkservers.mu.servers {
		if s.beat.IsZero() {
			return !t.young(now)
		}
	}
	return true
}

// tooYoung returns the error for a removal while the term is too young to tell which nodes are down.
func (t *Topology) tooYoung(now time.Time) error {
	return apierr.New(apierr.Precondition, "this metaserver has just become active and cannot tell yet which nodes are down: retry in %v",
		(t.o.DownAfter-now.Sub(t.began)).Truncate(time.Second)+time.Second)
}

func key(id uint64) string { return fmt.Sprintf("%016x", id) }
