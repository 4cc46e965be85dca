package salvage_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/metaserver/internal/storetest"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
)

const (
	// copysetsPerDisk is also the number of copysets if each of them has a replica on each disk.
	copysetsPerDisk = 3
	// chunks is the number of chunks of a volume, enough for one in each copyset.
	chunks    = 4
	chunkSize = 16 << 20
	// patience limits each wait.
	patience = 3 * time.Minute
)

// cluster is an open cluster with one metaserver and one gateway, which never rebuilds a disk that is only down.
type cluster struct {
	*testcluster.Cluster
	t    *testing.T
	ctx  context.Context
	etcd *clientv3.Client
	// db is the host of the volume db.
	db *testcluster.Host
}

// newCluster returns a cluster with the volume db, which has the content "first".
func newCluster(t *testing.T, disks, replicas int) *cluster {
	t.Helper()
	c := startCluster(t, disks, replicas)
	c.db = c.create("db")
	return c
}

// startCluster returns a cluster without volumes.
func startCluster(t *testing.T, disks, replicas int) *cluster {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*patience)
	t.Cleanup(cancel)
	c := &cluster{t: t, ctx: ctx}
	c.Cluster = testcluster.New(t, testcluster.Config{
		Metaservers: 1, Chunkservers: disks, Gateways: 1, Open: true, DiskSize: 4 << 30,
		Metaserver: func(m *metaserver.Config) {
			m.Replicas = replicas
			m.CopysetsPerChunkserver = copysetsPerDisk
			m.RecoverAfter = 0
		},
	})
	c.etcd = c.Etcd.Client()
	if disks > 0 {
		c.awaitCopysets()
	}
	return c
}

// awaitCopysets waits until there are copysets, and the metaserver has stored the membership of each.
func (c *cluster) awaitCopysets() {
	c.t.Helper()
	c.AwaitStatus("the copysets", patience, func(s *metav1.ClusterStatusReply) bool {
		sets := c.copysets()
		return len(sets) > 0 && s.GetCopysetsDegraded() == 0 && !slices.ContainsFunc(sets, func(set *metav1.Copyset) bool { return set.GetConfVersion() == 0 })
	})
}

// test runs f in virtual time, in parallel with other tests.
func test(t *testing.T, f func(t *testing.T)) {
	t.Helper()
	t.Parallel()
	simnet.Test(t, f)
}

func (c *cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func errorOf[T any](_ T, err error) error { return err }

func lacks(got any, want ...string) error {
	for _, text := range want {
		if !strings.Contains(fmt.Sprint(got), text) {
			return fmt.Errorf("no %q in: %v", text, got)
		}
	}
	return nil
}

func (c *cluster) says(got any, want ...string) {
	c.t.Helper()
	if err := lacks(got, want...); err != nil {
		c.t.Error(err)
	}
}

// create creates a volume with the content "first", and returns its host.
func (c *cluster) create(name string) *testcluster.Host {
	c.t.Helper()
	c.createEmpty(name)
	host := c.Attach(name)
	c.write(host, "first")
	return host
}

func (c *cluster) createEmpty(name string) {
	c.t.Helper()
	c.must(errorOf(c.Admin.CreateVolume(c.ctx, &metav1.CreateVolumeRequest{Name: name, Size: chunks * chunkSize, ChunkSize: chunkSize, StripeCount: 1})))
}

func block(text string) []byte {
	data := make([]byte, layout.BlockSize)
	copy(data, text)
	return data
}

// write writes a text to each chunk, and waits until the replicas that are up have it.
func (c *cluster) write(host *testcluster.Host, text string) {
	c.t.Helper()
	for n := range int64(chunks) {
		c.must(errorOf(host.WriteAt(block(text), n*chunkSize)))
	}
	time.Sleep(time.Millisecond) // the network and the disks take no time
}

// reads checks that each chunk has a text.
func (c *cluster) reads(host *testcluster.Host, text string) {
	c.t.Helper()
	got := block("")
	for n := range int64(chunks) {
		c.must(errorOf(host.ReadAt(got, n*chunkSize)))
		if !bytes.Equal(got, block(text)) {
			c.t.Errorf("chunk %d has %q, want %q", n, bytes.TrimRight(got, "\x00"), text)
		}
	}
}

// unreadable checks that the gateway rejects a read of each chunk.
func (c *cluster) unreadable(host *testcluster.Host) {
	c.t.Helper()
	defer func(before time.Duration) { host.Patience = before }(host.Patience)
	host.Patience = 0
	for n := range int64(chunks) {
		if _, err := host.ReadAt(block(""), n*chunkSize); err == nil {
			c.t.Errorf("chunk %d can be read", n)
		}
	}
}

func (c *cluster) volume(name string) *metav1.Volume {
	c.t.Helper()
	v, err := c.Admin.ShowVolume(c.ctx, &metav1.ShowVolumeRequest{Name: name})
	c.must(err)
	return v
}

func (c *cluster) accept(name string) error {
	return errorOf(c.Admin.AcceptVolume(c.ctx, &metav1.AcceptVolumeRequest{Name: name}))
}

func (c *cluster) unbind(name string) {
	c.t.Helper()
	c.must(errorOf(c.Admin.UnbindVolume(c.ctx, &metav1.UnbindVolumeRequest{Volume: name, Host: "host-1", Confirmed: new(true)})))
}

func (c *cluster) delete(name string, now bool) {
	c.t.Helper()
	c.must(errorOf(c.Admin.DeleteVolume(c.ctx, &metav1.DeleteVolumeRequest{Name: name, Now: now})))
}

// disk returns the chunkserver that was the nth to start. Its id is n until its disk is replaced.
func (c *cluster) disk(n uint64) *testcluster.Chunkserver { return c.Chunkservers[n-1] }

// kill kills chunkservers, and waits until they count as down.
func (c *cluster) kill(ids ...uint64) {
	c.t.Helper()
	for _, id := range ids {
		c.disk(id).Kill()
	}
	c.AwaitStatus("chunkservers to be down", patience, func(s *metav1.ClusterStatusReply) bool {
		return !slices.ContainsFunc(s.GetChunkservers(), func(m *metav1.Chunkserver) bool {
			return slices.Contains(ids, m.GetId()) && (m.GetState() == metav1.ChunkserverState_CHUNKSERVER_STATE_UP || m.GetSilent())
		})
	})
}

// start starts chunkservers, and waits for their first reports.
func (c *cluster) start(ids ...uint64) {
	c.t.Helper()
	for _, id := range ids {
		c.disk(id).Start()
		c.disk(id).AwaitReady()
	}
	time.Sleep(time.Second)
}

// replace starts a chunkserver with a new disk, and returns the old disk.
func (c *cluster) replace(n uint64) *testcluster.Disk {
	c.t.Helper()
	old := c.disk(n).LoseDisk()
	c.start(n)
	return old
}

// refused starts a chunkserver that was declared lost, and checks that it learns so.
func (c *cluster) refused(n uint64) {
	c.t.Helper()
	c.disk(n).Start()
	c.Await("the refusal", patience, func() error { return lacks(c.disk(n).Log(), "declared lost", "empty directory") })
	c.disk(n).Kill()
}

// replicasOn returns the number of replicas that a running chunkserver has on its disk.
func (c *cluster) replicasOn(n uint64) int {
	c.t.Helper()
	families, err := c.disk(n).Metrics().Gather()
	c.must(err)
	for _, f := range families {
		if f.GetName() == "ashlar_chunkserver_copysets" {
			return int(f.GetMetric()[0].GetGauge().GetValue())
		}
	}
	c.t.Fatal("the chunkserver has no metric for its replicas")
	return 0
}

func (c *cluster) copysets() []*metav1.Copyset {
	c.t.Helper()
	reply, err := c.Admin.ListCopysets(c.ctx, &metav1.ListCopysetsRequest{})
	c.must(err)
	return reply.GetCopysets()
}

// allocated returns the bytes of data in all copysets.
func (c *cluster) allocated() (sum uint64) {
	c.t.Helper()
	for _, set := range c.copysets() {
		sum += set.GetAllocated()
	}
	return sum
}

// ledBy checks that each copyset has its leader on one chunkserver.
func (c *cluster) ledBy(id uint64) {
	c.t.Helper()
	for _, set := range c.copysets() {
		if set.GetLeader() != id {
			c.t.Errorf("chunkserver %d does not lead %v", id, set)
		}
	}
}

// failover begins a new term.
func (c *cluster) failover() {
	c.t.Helper()
	c.Metaservers[0].Kill()
	c.Metaservers[0].Start()
	c.Active()
}

// pause keeps the metaserver's requests from the copysets until Heal. Heartbeats and their orders still pass.
func (c *cluster) pause() {
	for _, s := range c.Chunkservers {
		simnet.Current().Firewall(c.Metaservers[0].Node, s.Node)
	}
}

// backUp returns a function that restores the current metadata.
func (c *cluster) backUp() (restore func()) {
	c.t.Helper()
	stream, err := c.Admin.Backup(c.ctx, &metav1.BackupRequest{})
	c.must(err)
	var file []byte
	for {
		piece, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			break
		}
		c.must(err)
		file = append(file, piece.GetData()...)
	}
	return func() {
		c.t.Helper()
		c.Metaservers[0].Kill()
		c.must(errorOf(c.etcd.Delete(c.ctx, storetest.Prefix, clientv3.WithPrefix())))
		c.Metaservers[0].Start()
		c.Await("the restore", patience, func() error { return c.restore(file) })
		c.Active()
	}
}

func (c *cluster) restore(file []byte) error {
	stream, err := c.Admin.Restore(c.ctx)
	if err != nil {
		return err
	}
	_ = stream.Send(&metav1.RestoreRequest{Data: file, Older: true}) // Recv has the error
	_ = stream.CloseSend()
	for err == nil {
		_, err = stream.Recv()
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// remedies returns the remedy of each alarm.
func (c *cluster) remedies() map[string]string {
	c.t.Helper()
	s, err := c.Status()
	c.must(err)
	out := map[string]string{}
	for _, a := range s.GetAlarms() {
		out[a.GetId()] = a.GetRemedy()
	}
	return out
}

// awaitRemedy waits for an alarm whose remedy has some texts.
func (c *cluster) awaitRemedy(alarm string, want ...string) {
	c.t.Helper()
	c.Await("the remedy of "+alarm, patience, func() error {
		all := c.remedies()
		if lacks(all[alarm], want...) != nil {
			return fmt.Errorf("want %q, got %q", want, all)
		}
		return nil
	})
}

// plan returns a plan, once the term is old enough for one.
func (c *cluster) plan(lost ...uint64) (p *metav1.SalvagePlan) {
	c.t.Helper()
	c.Await("a plan", patience, func() (err error) {
		p, err = c.Admin.PlanSalvage(c.ctx, &metav1.PlanSalvageRequest{Lost: lost})
		if p.GetRetry() {
			return fmt.Errorf("%q", p.GetObstacles())
		}
		return err
	})
	return p
}

// apply applies a plan, and agrees to all that it loses.
func (c *cluster) apply(lost ...uint64) {
	c.t.Helper()
	request := &metav1.SalvageRequest{Lost: lost}
	for _, set := range c.plan(lost...).GetCopysets() {
		if set.GetWithoutSurvivor() {
			request.WithoutSurvivor = append(request.WithoutSurvivor, set.GetId())
		}
	}
	c.must(errorOf(c.Admin.Salvage(c.ctx, request)))
}

// refuses checks that a salvage is rejected.
func (c *cluster) refuses(why string, lost ...uint64) {
	c.t.Helper()
	c.says(errorOf(c.Admin.Salvage(c.ctx, &metav1.SalvageRequest{Lost: lost})), why)
}

func (c *cluster) awaitEnd() {
	c.t.Helper()
	c.Await("the end of the salvage", patience, func() error {
		reply, err := c.Admin.ListTasks(c.ctx, &metav1.ListTasksRequest{})
		for _, task := range reply.GetTasks() {
			if task.GetKind() == "salvage" {
				return fmt.Errorf("%v", task)
			}
		}
		return err
	})
}

// steps returns the steps of salvages in the audit log.
func (c *cluster) steps() (calls []string) {
	c.t.Helper()
	reply, err := c.Client.Trust().ListAudit(c.ctx, &metav1.ListAuditRequest{Caller: "metaserver"})
	c.must(err)
	for _, e := range reply.GetEntries() {
		if step, ok := strings.CutPrefix(e.GetCall(), "Salvage: "); ok {
			calls = append(calls, step)
		}
	}
	return calls
}

// awaitClosed waits until the survivors lead their copysets, which pause keeps closed.
func (c *cluster) awaitClosed() {
	c.t.Helper()
	c.awaitRemedy("salvage-stuck", "keeps retrying", "ashlar cluster tasks")
	c.Await("the error of the salvage", patience, func() error {
		reply, err := c.Admin.ListTasks(c.ctx, &metav1.ListTasksRequest{})
		if tasks := reply.GetTasks(); err == nil && (len(tasks) == 0 || !strings.Contains(tasks[0].GetError(), "cannot be opened")) {
			return fmt.Errorf("the tasks are %v", tasks)
		}
		return err
	})
}

// failReplicas replaces a chunkserver by its heartbeats, in which each replica has an error, and a log that is ahead of
// those in the plan by some entries. A real chunkserver cannot be made to fail its replicas while its disk works.
func (c *cluster) failReplicas(id uint64, why string, plan *metav1.SalvagePlan, ahead uint64) (stop func()) {
	c.t.Helper()
	beat := &metav1.ChunkserverHeartbeatRequest{Id: id, Level: uint32(level.Newest), Capacity: 4 << 30}
	for _, set := range c.copysets() {
		report := &metav1.CopysetReport{Copyset: set.GetId(), Error: why, LeaderlessMs: 60_000}
		for _, p := range set.GetPeers() {
			if p.GetChunkserver() == id {
				report.Peer = p.GetId()
			}
		}
		at := slices.IndexFunc(plan.GetCopysets(), func(p *metav1.SalvageOfCopyset) bool { return p.GetId() == set.GetId() })
		best := plan.GetCopysets()[at].GetSurvivors()[0]
		report.LastTerm = best.GetLastTerm()
		report.LastIndex = best.GetLastIndex() + ahead
		beat.Copysets = append(beat.Copysets, report)
	}
	c.disk(id).Kill()
	ctx, cancel := context.WithCancel(c.ctx)
	go func() {
		for ; ctx.Err() == nil; time.Sleep(time.Second) {
			_, _ = c.Client.Node().ChunkserverHeartbeat(ctx, beat) // the test checks the effect
		}
	}()
	return cancel
}
