package metaserver_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/hex"
	"sync"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// cluster is a cluster of real daemons. It is open unless its test is about users.
type cluster struct {
	*testcluster.Cluster
	t *testing.T
	// meta is the first metaserver.
	meta *testcluster.Metaserver
	// router is nil until a copyset is asked.
	router *chunkclient.Router
}

// diskSize is the size of each disk in bytes.
const diskSize = 4 << 30

// setting changes the configuration of a cluster's metaservers.
type setting = func(*metaserver.Config)

// simulate runs a parallel test in virtual time.
func simulate(t *testing.T, f func(*testing.T)) {
	t.Helper()
	t.Parallel()
	simnet.Test(t, f)
}

func newCluster(t *testing.T, cfg testcluster.Config, settings ...setting) *cluster {
	t.Helper()
	cfg.Metaservers = max(cfg.Metaservers, 1)
	cfg.DiskSize = diskSize
	cfg.Metaserver = func(m *metaserver.Config) {
		if cfg.Chunkservers < 3 {
			m.Replicas = 1
		}
		for _, change := range settings {
			change(m)
		}
	}
	c := testcluster.New(t, cfg)
	return &cluster{Cluster: c, t: t, meta: c.Metaservers[0]}
}

// oneDisk starts a cluster with one chunkserver, which has four copysets.
func oneDisk(t *testing.T, settings ...setting) *cluster {
	t.Helper()
	return newCluster(t, testcluster.Config{Chunkservers: 1, Open: true}, settings...)
}

// twoDisks starts a cluster with two chunkservers. Each has the only replica of one copyset.
func twoDisks(t *testing.T) *cluster {
	t.Helper()
	return newCluster(t, testcluster.Config{Chunkservers: 2, Open: true}, func(m *metaserver.Config) { m.CopysetsPerChunkserver = 1 })
}

// threeZones starts a cluster with three chunkservers, and four copysets of three replicas.
func threeZones(t *testing.T, settings ...setting) *cluster {
	t.Helper()
	return newCluster(t, testcluster.Config{Chunkservers: 3, Open: true}, settings...)
}

// beforeUpgrade makes a new cluster start at level.Oldest.
func beforeUpgrade(t *testing.T) setting {
	once := sync.OnceFunc(func() { atOldestLevel(t) })
	return func(*metaserver.Config) { once() }
}

// restart starts the next term.
func (c *cluster) restart() {
	c.t.Helper()
	c.meta.Stop()
	c.start()
}

// start starts the stopped metaserver, and waits until it is active.
func (c *cluster) start() {
	c.t.Helper()
	c.meta.Start()
	c.Active()
}

// addDisk adds a chunkserver to the zone of machine n, and returns its id.
func (c *cluster) addDisk(n int) uint64 {
	c.t.Helper()
	for len(c.Machines) < n {
		c.AddMachine()
	}
	address := c.AddChunkserver(c.Machines[n-1]).Address
	all := must(c.Admin.ListChunkservers(c.t.Context(), &metav1.ListChunkserversRequest{}))(c.t).GetChunkservers()
	if last := all[len(all)-1]; last.GetAddress() != address {
		c.t.Fatalf("the last chunkserver is %v", last)
	}
	return all[len(all)-1].GetId()
}

// silence isolates the leader of a copyset until Heal.
func (c *cluster) silence(copyset uint64) {
	c.t.Helper()
	c.Chunkservers[c.withLeader(copyset).GetLeader()-1].Isolate()
}

// withLeader returns a copyset once its leader has reported, which may be a heartbeat after it has begun to serve.
func (c *cluster) withLeader(copyset uint64) (set *metav1.Copyset) {
	c.t.Helper()
	eventually(c.t, "a leader reports", func() bool {
		set = must(c.Admin.ShowCopyset(c.t.Context(), &metav1.ShowCopysetRequest{Id: copyset}))(c.t)
		return set.GetLeader() != 0
	})
	return set
}

func (c *cluster) status() *metav1.ClusterStatusReply {
	c.t.Helper()
	return must(c.Status())(c.t)
}

// accessIn asks copysets for the access generation that they enforce for a volume, and returns the lowest.
func (c *cluster) accessIn(volume uint64, copysets ...uint64) uint64 {
	t := c.t
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	st := c.status()
	directory := chunkclient.Directory{Members: map[layout.CopysetID][]layout.ChunkserverID{}, Addresses: map[layout.ChunkserverID]string{}}
	for _, s := range st.GetChunkservers() {
		directory.Addresses[layout.ChunkserverID(s.GetId())] = s.GetAddress()
	}
	for _, set := range must(c.Admin.ListCopysets(ctx, &metav1.ListCopysetsRequest{}))(t).GetCopysets() {
		id := layout.CopysetID(set.GetId())
		for _, p := range set.GetPeers() {
			directory.Members[id] = append(directory.Members[id], layout.ChunkserverID(p.GetChunkserver()))
		}
	}
	if c.router == nil {
		c.router = chunkclient.NewRouter(chunkclient.Options{Cluster: must(hex.DecodeString(st.GetClusterId()))(t)})
		t.Cleanup(c.router.Close)
	}
	c.router.SetDirectory(directory)
	lowest := layout.DeletedAccess
	for _, id := range copysets {
		// Raising the generation to 0 changes nothing.
		q := &chunkwire.Request{Op: chunkwire.RaiseAccess, Copyset: layout.CopysetID(id), Chunk: layout.ChunkID{Volume: layout.VolumeID(volume)}}
		lowest = min(lowest, must(c.router.Do(ctx, q, nil))(t).AccessGeneration)
	}
	return uint64(lowest)
}

// enforced returns the lowest access generation that a copyset of the volume enforces.
func (c *cluster) enforced(v *metav1.Volume) uint64 {
	c.t.Helper()
	var copysets []uint64
	for _, r := range v.GetRanges() {
		copysets = append(copysets, r.GetCopysets()...)
	}
	return c.accessIn(v.GetId(), copysets...)
}

// purged reports whether all copysets of the volume have deleted it.
func (c *cluster) purged(v *metav1.Volume) bool { return c.enforced(v) == uint64(layout.DeletedAccess) }

// write writes random data to the start of a volume through a gateway. It returns a function that verifies the data.
func (c *cluster) write(volume string, size int) (verify func()) {
	c.t.Helper()
	if len(c.Gateways) == 0 {
		c.addGateway()
	}
	want := make([]byte, size)
	rand.Read(want)
	use := func(f func(*testcluster.Host, []byte, int64) (int, error), data []byte) {
		c.t.Helper()
		host := c.Attach(volume)
		must(f(host, data, 0))(c.t)
		host.Logout()
		must(c.Admin.UnbindVolume(c.t.Context(), &metav1.UnbindVolumeRequest{Volume: volume}))(c.t)
	}
	use((*testcluster.Host).WriteAt, want)
	return func() {
		c.t.Helper()
		got := make([]byte, size)
		use((*testcluster.Host).ReadAt, got)
		if !bytes.Equal(got, want) {
			c.t.Errorf("volume %s has other data than was written", volume)
		}
	}
}

// gateway is a running gateway with its id.
type gateway struct {
	*testcluster.Gateway
	cluster *cluster
	id      uint64
}

func (c *cluster) addGateway() *gateway {
	c.t.Helper()
	g := &gateway{Gateway: c.AddGateway(c.Machines[0]), cluster: c}
	for _, listed := range c.status().GetGateways() {
		if listed.GetName() == g.Name {
			g.id = listed.GetId()
		}
	}
	return g
}

// exports returns the latest exports that the metaserver has for the gateway.
func (g *gateway) exports() *metav1.Exports {
	t := g.cluster.t
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	stream := must(g.cluster.Client.Node().WatchExports(ctx, &metav1.WatchExportsRequest{Gateway: g.id, Level: known}))(t)
	return must(stream.Recv())(t)
}

// reconnect ends the isolation of the gateway, and gives it the time for a heartbeat.
func (g *gateway) reconnect() {
	g.Node.SetIsolated(false)
	time.Sleep(time.Second)
}

// addOlder registers chunkserver 2 as the previous release would, in a pool of its own. It returns a function that
// registers it with the current release.
func (c *cluster) addOlder() (upgrade func()) {
	c.t.Helper()
	register := func(l uint32) {
		c.t.Helper()
		q := &metav1.RegisterChunkserverRequest{Level: l, Uuid: []byte("an older release"), Address: "10.0.0.99:7500", Pool: "old"}
		id := must(c.Client.Node().RegisterChunkserver(c.t.Context(), q))(c.t).GetId()
		must(c.Client.Node().ChunkserverHeartbeat(c.t.Context(), &metav1.ChunkserverHeartbeatRequest{Level: l, Id: id}))(c.t)
	}
	register(known - 1)
	return func() { register(known) }
}

// watchTerm returns a function that fails the test if the current term of the only metaserver has ended.
func watchTerm(t *testing.T) (check func()) {
	t.Helper()
	was := candidateKey(t).CreateRevision
	return func() {
		t.Helper()
		if candidateKey(t).CreateRevision != was {
			t.Error("the term has ended")
		}
	}
}
