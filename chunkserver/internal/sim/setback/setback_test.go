package setback

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/freeport"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

const (
	hosts     = 3
	chunks    = 4 // per host and volume
	chunkSize = 64 << 10
	target    = "iqn.2026-11.com.example:t"
)

func hostName(n int) string { return fmt.Sprint("iqn.2026-11.com.example:h", n) }

// cluster is an etcd with a metaserver that the test restarts.
type cluster struct {
	t       *testing.T
	etcd    *embed.Etcd
	c       *clientv3.Client
	cfg     metaserver.Config
	servers *servers
	stop    func()
}

func newCluster(t *testing.T) *cluster {
	t.Helper()
	cfg := embed.NewConfig()
	client := url.URL{Scheme: "http", Host: freeport.Address(t)}
	peer := url.URL{Scheme: "http", Host: freeport.Address(t)}
	cfg.Dir = t.TempDir()
	cfg.UnsafeNoFsync = true
	cfg.TickMs = 20
	cfg.ElectionMs = 200
	cfg.ListenClientUrls = []url.URL{client}
	cfg.AdvertiseClientUrls = []url.URL{client}
	cfg.ListenPeerUrls = []url.URL{peer}
	cfg.AdvertisePeerUrls = []url.URL{peer}
	cfg.InitialCluster = cfg.InitialClusterFromName(cfg.Name)
	cfg.ZapLoggerBuilder = embed.NewZapLoggerBuilder(zap.NewNop())
	e, err := embed.StartEtcd(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(e.Close)
	<-e.Server.ReadyNotify()
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{client.Host}, Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	out := &cluster{t: t, etcd: e, c: c, cfg: metaserver.Default(), servers: &servers{copysets: map[uint64]*group{}}}
	for i := range out.servers.replicas {
		out.servers.replicas[i] = map[uint64]uint64{}
	}
	out.cfg.Dir = ""
	out.cfg.Etcd = []string{client.Host}
	out.cfg.Listen = freeport.Address(t)
	out.cfg.Lease = 10 * time.Second
	out.cfg.CopysetsPerChunkserver = 4
	out.cfg.CopysetSettle = 200 * time.Millisecond
	out.cfg.DownAfter = 2 * time.Second
	return out
}

// start runs the metaserver until stop.
func (c *cluster) start() {
	c.t.Helper()
	l, err := net.Listen("tcp", c.cfg.Listen)
	if err != nil {
		c.t.Fatal(err)
	}
	s, err := metaserver.New(c.cfg, metaserver.Options{Listener: l, Raiser: c.servers})
	if err != nil {
		c.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() { defer close(done); _ = s.Run(ctx) }()
	c.stop = func() { cancel(); <-done }
}

// records returns the cluster's metadata, without the election keys.
func (c *cluster) records() map[string]string {
	c.t.Helper()
	r, err := c.c.Get(c.t.Context(), "/ashlar/", clientv3.WithPrefix())
	if err != nil {
		c.t.Fatal(err)
	}
	out := map[string]string{}
	for _, kv := range r.Kvs {
		if !strings.Contains(string(kv.Key), "/election/") {
			out[string(kv.Key)] = string(kv.Value)
		}
	}
	return out
}

// setBack replaces the metadata with an earlier state.
func (c *cluster) setBack(to map[string]string) {
	c.t.Helper()
	var err error
	for key := range c.records() {
		if _, stays := to[key]; !stays {
			_, failed := c.c.Delete(c.t.Context(), key)
			err = errors.Join(err, failed)
		}
	}
	for key, value := range to {
		_, failed := c.c.Put(c.t.Context(), key, value)
		err = errors.Join(err, failed)
	}
	if err != nil {
		c.t.Fatal(err)
	}
}

// host writes to its own chunks in all volumes, through either gateway.
type host struct {
	t        *testing.T
	n        int
	rnd      *rand.Rand
	gateways [2]*gateway
	servers  *servers
	text     int
	// has holds the possible contents of each chunk: the last acknowledged write, and all unacknowledged ones since.
	has map[layout.ChunkID]map[string]bool
	// good counts the acknowledged writes, and moves counts the changes of gateway.
	good, moves int
}

// exported returns the volumes that a gateway exports.
func (g *gateway) exported() []uint64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	var out []uint64
	for id := range g.volumes {
		out = append(out, id)
	}
	return out
}

// run writes until ctx ends.
func (h *host) run(ctx context.Context) {
	last := map[uint64]int{}
	for ctx.Err() == nil && !h.t.Failed() {
		g := h.rnd.IntN(2)
		all := h.gateways[g].exported()
		if len(all) == 0 {
			time.Sleep(time.Millisecond)
			continue
		}
		id := all[h.rnd.IntN(len(all))]
		if h.rnd.IntN(4) > 0 {
			g = last[id]
		}
		if g != last[id] {
			h.moves++
		}
		last[id] = g
		if h.rnd.IntN(50) == 0 {
			h.gateways[g].forget(use{id, hostName(h.n)})
		}
		h.write(ctx, g, layout.ChunkID{Volume: layout.VolumeID(id), Index: uint32(h.n*chunks + h.rnd.IntN(chunks))})
	}
}

func (h *host) write(ctx context.Context, gateway int, c layout.ChunkID) {
	disk := h.gateways[gateway].open(use{uint64(c.Volume), hostName(h.n)})
	if disk == nil {
		return
	}
	h.text++
	text := fmt.Sprintf("%-512s", fmt.Sprintf("host %d write %d", h.n, h.text))
	if h.has[c] == nil {
		h.has[c] = map[string]bool{"": true}
	}
	h.has[c][text] = true
	attempt, cancel := context.WithTimeout(ctx, 300*time.Millisecond+time.Duration(h.rnd.IntN(3000))*time.Millisecond)
	err := disk.WriteAt(attempt, []byte(text), int64(c.Index)*chunkSize)
	cancel()
	if err != nil { // the host aborts the command, and waits for the abort
		done := make(chan struct{})
		disk.Fence(func() { close(done) })
		select {
		case <-done:
		case <-time.After(10 * time.Second):
			h.t.Errorf("host %d: a command of volume %d was not aborted", h.n, c.Volume)
		}
	}
	now := h.servers.holds(c)
	if err == nil {
		h.good++
		h.has[c] = map[string]bool{text: true}
	}
	if !h.has[c][now] {
		h.t.Errorf("host %d: chunk %v has %q, which the host has overwritten (%v)", h.n, c, strings.TrimSpace(now), err)
	}
}

// holds returns the data of a chunk, empty if it was never written.
func (s *servers) holds(c layout.ChunkID) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, g := range s.copysets {
		if text, ok := g.data[c]; ok {
			return text
		}
	}
	return ""
}

// deliver applies the requests that were delayed in transit.
func (g *gateway) deliver() {
	g.mu.Lock()
	late := g.late
	g.late = nil
	g.mu.Unlock()
	for _, r := range late {
		g.servers.apply(r.copyset, r.command)
	}
}

// administrator creates volumes and revokes access.
type administrator struct {
	t       *testing.T
	admin   metav1.AdminClient
	servers *servers
	made    map[uint64]bool
}

func (a *administrator) must(err error) {
	a.t.Helper()
	if err != nil {
		a.t.Fatal(err)
	}
}

// create creates a volume, and checks that its id and data were never used before.
func (a *administrator) create() {
	a.t.Helper()
	name := fmt.Sprint("v", len(a.made))
	ctx := a.t.Context()
	v, err := a.admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: name, Size: hosts * chunks * chunkSize, ChunkSize: chunkSize})
	a.must(err)
	if a.made[v.GetId()] {
		a.t.Fatalf("volume id %d was given twice", v.GetId())
	}
	a.made[v.GetId()] = true
	_, err = a.admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: target, Volume: name, Lun: uint32(len(a.made))})
	a.must(err)
}

func (a *administrator) allow(host int) {
	a.t.Helper()
	_, err := a.admin.AllowInitiator(a.t.Context(), &metav1.AllowInitiatorRequest{
		Iqn: target, Initiator: &metav1.Initiator{Name: hostName(host)}, ReplaceCredentials: true,
	})
	a.must(err)
}

// takeAway raises the access generations of all volumes by denying an idle host.
func (a *administrator) takeAway() {
	a.t.Helper()
	a.allow(hosts)
	_, err := a.admin.DenyInitiator(a.t.Context(), &metav1.DenyInitiatorRequest{Iqn: target, Initiator: hostName(hosts), Confirmed: new(true)})
	a.must(err)
}

// eventually waits for a condition.
var eventually = testenv.Poll{Limit: 30 * time.Second, Every: 20 * time.Millisecond}.Eventually

// TestSetBack repeatedly restores etcd to metadata of any age, including that of a history that was lost earlier, while hosts write
// through two gateways. No acknowledged write is lost, no aborted or late write takes effect, hosts continue, and no volume gets the
// id or the data of another.
func TestSetBack(t *testing.T) {
	restores := 6 // after eight in ten minutes, the metaserver assumes that two etcds are in use
	if testing.Short() {
		restores = 2
	}
	c := newCluster(t)
	c.start()
	t.Cleanup(func() { c.stop() })
	meta, err := metaclient.Dial([]string{c.cfg.Listen}, metaclient.Options{AttemptTimeout: 5 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = meta.Close() })
	ctx, cancel := context.WithCancel(context.Background())
	var wg, writers sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	for n := range c.servers.replicas {
		wg.Go(func() { c.servers.run(ctx, t, meta, n) })
	}
	a := &administrator{t: t, admin: meta.Admin(), servers: c.servers, made: map[uint64]bool{}}
	eventually(t, "the copysets lead", func() bool {
		r, err := a.admin.ListCopysets(ctx, &metav1.ListCopysetsRequest{})
		return err == nil && len(r.GetCopysets()) >= 4 && r.GetCopysets()[3].GetQuorum()
	})
	_, err = a.admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: target})
	a.must(err)
	for n := range hosts {
		a.allow(n)
	}
	a.create()
	gateways := [2]*gateway{newGateway(ctx, t, &wg, meta, c.servers, "one"), newGateway(ctx, t, &wg, meta, c.servers, "two")}
	hctx, rest := context.WithCancel(ctx)
	defer rest()
	var all [hosts]*host
	for n := range all {
		all[n] = &host{
			t: t, n: n, rnd: rand.New(rand.NewPCG(rand.Uint64(), 0)), gateways: gateways, servers: c.servers, has: map[layout.ChunkID]map[string]bool{},
		}
		writers.Go(func() { all[n].run(hctx) })
	}
	kept := []map[string]string{c.records()}
	for i := range restores {
		for range 3 {
			a.create()
			a.takeAway()
			time.Sleep(200 * time.Millisecond)
			gateways[rand.IntN(2)].deliver()
		}
		kept = append(kept, c.records())
		time.Sleep(time.Duration(rand.IntN(300)) * time.Millisecond) // a few epochs are lost
		c.stop()
		time.Sleep(time.Duration(rand.IntN(1000)) * time.Millisecond) // hosts keep writing
		to := len(kept) - 1
		if rand.IntN(2) == 0 {
			to = rand.IntN(len(kept))
		}
		_, before := c.servers.obeyed()
		c.setBack(kept[to])
		c.start()
		eventually(t, "the chunkservers obey again", func() bool { lowest, _ := c.servers.obeyed(); return lowest > before })
		t.Logf("restore %d: to the records of %d", i, to)
	}
	time.Sleep(time.Second)
	gateways[0].deliver()
	gateways[1].deliver()
	counts := func() (n int) {
		for _, h := range all {
			n += h.good
		}
		return n
	}
	rest()
	writers.Wait()
	if counts() < 100*restores {
		t.Errorf("%d writes were answered: hosts did not go on", counts())
	}
	for _, h := range all {
		t.Logf("host %d: %d writes answered, %d moves", h.n, h.good, h.moves)
	}
}
