//go:build e2e

package faults

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/freeport"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

// refusedMax is within what time a copy is refused, also when nobody can tell at first whether the original runs.
const refusedMax = 30 * time.Second

// TestFaultCopies: the directory of a chunkserver is copied while it runs. The copy is refused beside the original, which goes on; and it is
// refused in the place of the original, though another replica is away and another metaserver is active: what was written since is missing in it.
func TestFaultCopies(t *testing.T) {
	cl := e2e.StartCluster(t, cluster.Options{Metaservers: 2})
	e2e.AwaitHealthy(t, cl, 30*time.Second)
	s := staleHost{t, cl, "iqn.2026-11.dev.ashlar.test:copies"}
	h := s.login(0, 1)
	s.write(h, 0, 0xA1)
	dir := filepath.Join(cl.Dir(), "chunkserver-1")
	copied := dir + "-copy"
	e2e.Must(t, cl.Signal("chunkserver-1", syscall.SIGSTOP))
	e2e.Tool(t, time.Minute, "cp", "-a", dir, copied)
	e2e.Must(t, cl.Signal("chunkserver-1", syscall.SIGCONT))
	if !t.Run("beside the original", func(t *testing.T) { besideOriginal(t, cl, copied) }) {
		return
	}
	s.read("after the copy was refused", h, 0, 0xA1)
	inPlaceOfOriginal(s, h, dir, copied)
}

// besideOriginal starts a chunkserver with the copy of the directory of the first one, at other ports.
func besideOriginal(t *testing.T, cl *cluster.Cluster, copied string) {
	pid, err := cl.PID("chunkserver-1")
	e2e.Must(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), refusedMax)
	defer cancel()
	cmd := exec.CommandContext(ctx, e2e.Binary(t), "chunkserver", "--config", filepath.Join(cl.Dir(), "conf", "chunkserver-1.yaml"))
	cmd.Env = append(os.Environ(), "ASHLAR_DIR="+copied, "ASHLAR_LISTEN="+freeport.Address(t), "ASHLAR_ADMIN_LISTEN="+freeport.Address(t))
	out, err := cmd.CombinedOutput()
	if err == nil || ctx.Err() != nil || !strings.Contains(string(out), "with an empty") {
		t.Errorf("the copy: %v, after %v: %s", err, ctx.Err(), out)
	}
	time.Sleep(reportsFresh) // else its status is that of a moment ago
	if now, err := cl.PID("chunkserver-1"); err != nil || now != pid || !cluster.Running(pid) {
		t.Errorf("the original, process %d, ended: %v", pid, err)
	}
	e2e.AwaitHealthy(t, cl, 10*time.Second)
}

// copyWindow is for how long a copy may be as good as the newest directory.
const copyWindow = 2 * time.Second

// inPlaceOfOriginal puts the copy in the place of the directory after a write of which the third replica does not know.
func inPlaceOfOriginal(s staleHost, h *wire.Host, dir, copied string) {
	t, cl := s.t, s.cl
	e2e.Must(t, cl.Kill("chunkserver-3"))
	s.write(h, 0, 0xB2)
	time.Sleep(copyWindow)
	was := active(t, cl, takeOver)
	e2e.Must(t, cl.Kill(metaserver(was)))
	awaitOther(t, cl, was)
	e2e.Must(t, errors.Join(cl.Kill("chunkserver-1"), cl.Kill("chunkserver-2")))
	newest := dir + "-newest"
	e2e.Must(t, errors.Join(os.Rename(dir, newest), os.Rename(copied, dir)))
	// The metaserver may refuse the copy before the start is over.
	early := cl.StartRole(t.Context(), "chunkserver-1")
	if early != nil && !strings.Contains(early.Error(), "is an older copy") {
		t.Fatal(early)
	}
	e2e.Must(t, cl.StartRole(t.Context(), "chunkserver-3"))
	itt, err := h.Start(staleCDB(0x28, 0), staleLength, nil)
	e2e.Must(t, err)
	for end, refused := time.Now().Add(refusedMax), false; !refused; {
		if p, err := h.NextWithin(time.Second); !errors.Is(err, wire.ErrQuiet) {
			t.Fatalf("a read is answered by replicas of which none has what was written: opcode %#x, %v", p.Opcode(), err)
		}
		pid, err := cl.PID("chunkserver-1")
		refused = early != nil || err != nil || !cluster.Running(pid)
		if time.Now().After(end) {
			t.Fatal("the older copy runs")
		}
	}
	e2e.Must(t, errors.Join(os.Rename(dir, copied), os.Rename(newest, dir)))
	e2e.Must(t, cl.StartRole(t.Context(), "chunkserver-1"))
	r, err := h.Finish(itt, nil)
	e2e.Must(t, errors.Join(err, r.Err()))
	if len(r.Data) != staleLength || r.Data[0] != 0xB2 {
		t.Errorf("with the newest directory %d bytes of %#x are read", len(r.Data), r.Data[:min(len(r.Data), 1)])
	}
}

// TestFaultRestartAlone: all chunkservers die while the control plane is away. When they are back I/O goes on, without a metaserver.
func TestFaultRestartAlone(t *testing.T) {
	cl := e2e.StartCluster(t, cluster.Options{})
	e2e.AwaitHealthy(t, cl, 30*time.Second)
	s := staleHost{t, cl, "iqn.2026-11.dev.ashlar.test:alone"}
	h := s.login(0, 1)
	s.write(h, 0, 0xA1)
	e2e.Must(t, errors.Join(cl.Kill("metaserver-1"), cl.Kill("etcd-1")))
	s.write(h, 0, 0xB2)
	all := cl.Roles("chunkserver-")
	for _, role := range all {
		e2e.Must(t, cl.Kill(role))
	}
	for _, role := range all {
		e2e.Must(t, cl.StartRole(t.Context(), role))
	}
	began := time.Now()
	h.Timeout = refusedMax
	s.read("without a metaserver", h, 0, 0xB2)
	t.Logf("I/O goes on %v after the start", time.Since(began).Round(100*time.Millisecond))
	e2e.Must(t, errors.Join(cl.StartRole(t.Context(), "etcd-1"), cl.StartRole(t.Context(), "metaserver-1")))
	e2e.AwaitHealthy(t, cl, time.Minute)
	s.read("in the end", h, 0, 0xB2)
}
