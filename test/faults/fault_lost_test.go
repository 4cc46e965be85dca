//go:build e2e

package faults

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
	"github.com/ashlar-storage/ashlar/storage/linearizability"
)

// copyMax is how long a change may take to reach the copies of the records.
const copyMax = 40 * time.Second

// TestFaultRecordsLost loses all of etcd under load, and restores the copy that a chunkserver has. I/O goes on all the time. Hosts move between the
// gateways before, while nothing is on record, and after the restore: no answered write is missing, and every history is linearizable.
func TestFaultRecordsLost(t *testing.T) {
	cl := e2e.StartCluster(t, cluster.Options{Gateways: 2, Metaservers: 2})
	e2e.AwaitHealthy(t, cl, 30*time.Second)
	u := e2e.CreateUnit(t, cl, "256MiB")
	since := time.Now()
	r := e2e.StartLoadOn(t, load.NewClient(initiator.Config{Target: u.Target, LUN: u.LUN, Name: "iqn.2026-11.dev.ashlar.test:lost"}, cl.Portals...), e2e.MixedLoad)
	r.Aborts = true
	m := startMovers(t, cl)
	m.move()
	m.move() // each host is known at both gateways now
	file := copyOf(t, cl, "chunkserver-2", since)
	volumes := volumesOf(t, cl)

	e2e.Must(t, cl.Kill("etcd-1"))
	e2e.Must(t, os.RemoveAll(filepath.Join(cl.Dir(), "etcd-1")))
	e2e.Must(t, cl.StartRole(t.Context(), "etcd-1"))
	r.Check("before the loss", 0)
	r.Flow(50)
	m.move()
	if _, err := cl.Admin(t.Context(), "volume", "list", "--timeout", "8s"); err == nil || !strings.Contains(err.Error(), "ashlar recover") {
		t.Errorf("administration without records: %v", err)
	}
	r.Check("while there are no records", controlPause)

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	start := time.Now()
	out, err := cl.AdminUntil(ctx, "recover", "--yes", "--metadata-file", file)
	e2e.Must(t, err)
	t.Logf("restored in %v:\n%s", time.Since(start).Round(100*time.Millisecond), out)
	if now := strings.Join(e2e.Problems(t, cl), "\n"); strings.Contains(now, "cannot take over") {
		t.Errorf("after the restore: %s", now)
	}
	if now := volumesOf(t, cl); !slices.Equal(now, volumes) {
		t.Errorf("volumes %v, before the loss %v", now, volumes)
	}
	for range 4 {
		m.move()
		r.Client.Use(cl.Portals[1])
		r.Flow(50)
		r.Client.Use(cl.Portals[0])
	}
	e2e.AwaitHealthy(t, cl, 30*time.Second)
	m.stop()
	r.Stop()
	r.Verify("after the restore")
}

// TestFaultRecordsSetBack puts an older copy of etcd's files back, under load, and then has hosts move between the gateways: the records do not know the
// epochs that were issued since. No answered write is missing, and every history is linearizable.
func TestFaultRecordsSetBack(t *testing.T) {
	cl := e2e.StartCluster(t, cluster.Options{Gateways: 2, Metaservers: 2})
	e2e.AwaitHealthy(t, cl, 30*time.Second)
	u := e2e.CreateUnit(t, cl, "256MiB")
	r := e2e.StartLoadOn(t, load.NewClient(initiator.Config{Target: u.Target, LUN: u.LUN, Name: "iqn.2026-11.dev.ashlar.test:back"}, cl.Portals...), e2e.MixedLoad)
	r.Aborts = true
	m := startMovers(t, cl)
	m.move()
	files, old := filepath.Join(cl.Dir(), "etcd-1"), filepath.Join(t.TempDir(), "etcd-1")
	e2e.Must(t, cl.Kill("etcd-1"))
	e2e.Must(t, os.RemoveAll(filepath.Join(files, "run"))) // CopyFS takes no socket
	e2e.Must(t, os.CopyFS(old, os.DirFS(files)))
	e2e.Must(t, cl.StartRole(t.Context(), "etcd-1"))
	e2e.AwaitHealthy(t, cl, 30*time.Second)
	for range 3 { // the copy does not know these
		m.move()
	}
	e2e.Must(t, cl.Kill("etcd-1"))
	e2e.Must(t, os.RemoveAll(files))
	e2e.Must(t, os.CopyFS(files, os.DirFS(old)))
	e2e.Must(t, cl.StartRole(t.Context(), "etcd-1"))
	for range 6 {
		m.move()
		r.Client.Use(cl.Portals[m.at%2])
		r.Flow(50)
	}
	e2e.AwaitHealthy(t, cl, 30*time.Second)
	m.stop()
	r.Stop()
	r.Verify("after the restore")
}

// TestFaultEpochTwice sets etcd back by one move of a host. Then the host moves to a third gateway. By the records that gateway
// gets the epoch of the second one. Under that epoch a chunkserver would take its first write for a repetition, and drop it.
func TestFaultEpochTwice(t *testing.T) {
	cl := e2e.StartCluster(t, cluster.Options{Gateways: 3})
	e2e.AwaitHealthy(t, cl, 30*time.Second)
	files, old := filepath.Join(cl.Dir(), "etcd-1"), filepath.Join(t.TempDir(), "etcd-1")
	copyEtcd := func(to, from string) {
		e2e.Must(t, cl.Kill("metaserver-1"))
		e2e.Must(t, cl.Kill("etcd-1"))
		e2e.Must(t, os.RemoveAll(to))
		e2e.Must(t, os.RemoveAll(filepath.Join(from, "run"))) // CopyFS takes no socket
		e2e.Must(t, os.CopyFS(to, os.DirFS(from)))
		e2e.Must(t, cl.StartRole(t.Context(), "etcd-1"))
		e2e.Must(t, cl.StartRole(t.Context(), "metaserver-1"))
		e2e.AwaitHealthy(t, cl, time.Minute)
	}
	s := staleHost{t, cl, "iqn.2026-11.dev.ashlar.test:twice"}
	s.write(s.login(0, 1), 0, 0xA1)
	copyEtcd(old, files)
	s.write(s.login(1, 2), 0, 0xB2)
	copyEtcd(files, old)
	h := s.login(2, 3)
	s.write(h, 0, 0xC3)
	s.read("after an answered write", h, 0, 0xC3)
}

// copyOf waits until a chunkserver has a copy of the records that was made after a time.
func copyOf(t *testing.T, cl *cluster.Cluster, role string, after time.Time) string {
	t.Helper()
	for deadline := time.Now().Add(copyMax); time.Now().Before(deadline); time.Sleep(200 * time.Millisecond) {
		files, err := filepath.Glob(filepath.Join(cl.Dir(), role, "records", "records-*.gz"))
		e2e.Must(t, err)
		for _, f := range files {
			if info, err := os.Stat(f); err == nil && info.ModTime().After(after.Add(time.Second)) {
				return f
			}
		}
	}
	t.Fatalf("%s has no copy of the records after %v", role, copyMax)
	return ""
}

// volumesOf returns names, sizes and identities.
func volumesOf(t *testing.T, cl *cluster.Cluster) (out []string) {
	t.Helper()
	var list []struct {
		Name, NAA string
		SizeBytes uint64 `json:"size_bytes"`
	}
	e2e.Must(t, json.Unmarshal([]byte(e2e.Admin(t, cl, "volume", "list", "-o", "json")), &list))
	for _, v := range list {
		out = append(out, fmt.Sprint(v))
	}
	return out
}

// movers are hosts that share blocks and move between two gateways together.
type movers struct {
	t       *testing.T
	cl      *cluster.Cluster
	h       *history
	clients []*load.Client
	at      int
	cancel  context.CancelFunc
	wg      sync.WaitGroup
}

func startMovers(t *testing.T, cl *cluster.Cluster) *movers {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	m := &movers{t: t, cl: cl, h: newHistory(), cancel: cancel}
	for i := range historyClients {
		c := e2e.DemoClient(cl, fmt.Sprintf("mover-%d", i), cl.Portals[i%2])
		m.clients = append(m.clients, c)
		m.wg.Go(func() { m.h.run(ctx, i, c, cl.Portals) })
	}
	t.Cleanup(func() { cancel(); m.wg.Wait() })
	return m
}

// move sends each host to the gateway where it is not, and waits until all of them have done something there.
func (m *movers) move() {
	m.t.Helper()
	m.at++
	for i, c := range m.clients {
		c.Use(m.cl.Portals[(i+m.at)%2])
	}
	seen := m.done()
	for deadline := time.Now().Add(30 * time.Second); ; time.Sleep(20 * time.Millisecond) {
		now := m.done()
		all := true
		for i := range now {
			all = all && now[i] >= seen[i]+10
		}
		if all {
			return
		}
		if time.Now().After(deadline) {
			m.h.mu.Lock()
			failed := slices.Clone(m.h.errors)
			m.h.mu.Unlock()
			m.t.Fatalf("a host is stuck after a move: %v operations, %v before; I/O errors: %q", now, seen, failed)
		}
	}
}

// done counts the operations of each host that have an answer.
func (m *movers) done() (out [historyClients]int) {
	m.h.mu.Lock()
	defer m.h.mu.Unlock()
	for i := range out {
		out[i] = m.h.done[i]
	}
	return out
}

// stop ends the hosts and judges what they saw.
func (m *movers) stop() {
	m.t.Helper()
	m.cancel()
	m.wg.Wait()
	for _, e := range m.h.errors {
		m.t.Errorf("I/O error: %s", e)
	}
	m.t.Logf("%d operations in %d moves", len(m.h.ops), m.at)
	if err := linearizability.Check(m.h.ops, time.Minute); err != nil {
		m.t.Error(err)
	}
}
