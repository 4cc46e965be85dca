package daemon

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

var fixture = flag.String("handover.fixture", "", "write the state of a handover to this `file`; see gateway/testdata")

// TestHandover runs its parts in order, on one cluster.
func TestHandover(t *testing.T) {
	testenv.Slow(t)
	r := newRig(t)
	for _, part := range []struct {
		name string
		run  func(*testing.T, *rig)
	}{
		{"repeated", repeatedHandovers},
		{"broken binaries", brokenBinaries},
		{"hanging check", hangingCheck},
		{"SIGTERM", stopDuringHandover},
		{"changes in the pause", changesInThePause},
		{"without a metaserver", withoutMetaserver},
	} {
		t.Run(part.name, func(t *testing.T) {
			r.t = t
			part.run(t, r)
		})
	}
}

func rounds(short, long int) int {
	if testing.Short() {
		return short
	}
	return long
}

// repeatedHandovers: a host with one connection notices nothing, the process stays the same, and the metaserver sees only
// the version change. Extra signals do no harm at any instant.
func repeatedHandovers(t *testing.T, r *rig) {
	r.start("1m")
	stop := r.login(r.cfg, "a").load(t)
	name := r.proc("comm")
	open := len(r.descriptors())
	n := rounds(3, 100)
	for i := range n {
		from := []string{"first", "second"}[i%2]
		to := []string{"second", "first"}[i%2]
		r.install(to)
		s, err := r.handOver()
		must(t, err)
		if want := (HandoverStatus{Version: to, Attempts: i + 1, State: HandoverDone, From: from, PauseMs: s.PauseMs, Sessions: 1}); s != want {
			t.Fatalf("got %+v, want %+v", s, want)
		}
	}
	t.Logf("the longest write and read of %d handovers took %v", n, stop())
	r.install("third")
	waitUntil(t, "a flood of SIGHUP causes two handovers", func() error {
		for range 200 {
			must(t, syscall.Kill(r.pid, syscall.SIGHUP))
			time.Sleep(100 * time.Microsecond)
		}
		if bytes.Count(r.log(), []byte("handover done")) < n+2 {
			return errors.New("not yet")
		}
		return nil
	})
	must(t, errorOf(r.handOver()))
	waitUntil(t, "the metaserver has the new version", func() error {
		list, err := r.admin.ListGateways(t.Context(), &metav1.ListGatewaysRequest{})
		if g := list.GetGateways(); err == nil && (len(g) != 1 || g[0].GetVersion() != "third" || !g[0].GetUp()) {
			err = errors.New(list.String())
		}
		return err
	})
	r.awaitDescriptors(open)
	if now := r.proc("comm"); now != name {
		t.Errorf("the name of the process has changed from %q to %q", name, now)
	}
	if strings.Contains(string(r.log())+r.proc("environ"), rigSecret) {
		t.Error("the log or the environment has a secret")
	}
	r.orphan()
	r.awaitExit("its parent")
}

// brokenBinaries: after each refusal, the first build still serves the host's connection.
func brokenBinaries(t *testing.T, r *rig) {
	self, err := os.ReadFile(r.path("first"))
	must(t, err)
	must(t, errors.Join(
		os.WriteFile(r.path("empty"), nil, 0o700), os.WriteFile(r.path("truncated"), self[:1<<20], 0o700),
		os.WriteFile(r.path("script"), []byte("#!/bin/sh\n"), 0o700), os.WriteFile(r.path("loses-permission"), self, 0o700),
		os.Symlink("nowhere", r.path("missing")), os.Symlink("/bin/true", r.path("true")), os.Symlink("/bin/false", r.path("false")),
		os.Mkdir(r.path("directory"), 0o700), syscall.Mkfifo(r.path("fifo"), 0o700),
	))
	r.start("1m")
	stop := r.login(r.cfg, "a").load(t)
	open := len(r.descriptors())
	refused := func(binary, reason string) {
		t.Helper()
		r.install(binary)
		s, err := r.handOver()
		if err == nil || s.State != HandoverRefused || s.Version != "first" || s.DroppedSessions != 0 || !strings.Contains(s.Reason, reason) {
			t.Errorf("%s: got %+v, %v; want the reason %q", binary, s, err, reason)
		}
		r.configure(r.cfg)
	}
	for _, c := range [][2]string{
		{"missing", "no such file"},
		{"empty", "not an ELF file"},
		{"truncated", "truncated"},
		{"script", "not an ELF file"},
		{"directory", "not a regular file"},
		{"fifo", "not a regular file"},
		{"true", "is not ashlar"},
		{"false", "exit status 1"},
		{"crashes", "panic: a bug"},
		{"no-handover", "a release without handover"},
		{"format-99", "reads the state formats [99]"},
		{"lower-level", "supports feature level"},
		{"overwritten", "has changed since its check"},
		{"loses-permission", "exec: permission denied"},
		{"loses-permission", "cannot run"},
		{"panics", "version panics could not take over: panic: a bug"},
		{"configuration-breaks", `could not take over: ` + r.path("gateway.yaml")},
	} {
		refused(c[0], c[1])
	}
	must(t, os.WriteFile(r.path("gateway.yaml"), []byte("nonsense: 1"), 0o600))
	refused("second", `unknown key "nonsense"`)
	changed := *r.cfg
	changed.Portals = []string{"127.0.0.1:1"}
	r.configure(&changed)
	refused("second", `key "portals" has changed`)
	changed = *r.cfg
	changed.Announce = new(false)
	r.configure(&changed)
	refused("second", `key "announce" has changed`)
	for _, binary := range []string{"formats-1-99", "replaced"} {
		r.install(binary)
		if s, err := r.handOver(); err != nil || s.Version != binary {
			t.Errorf("%s: got %+v, %v", binary, s, err)
		}
	}
	stop()
	r.awaitDescriptors(open)
}

func hangingCheck(t *testing.T, r *rig) {
	r.start("200ms")
	defer r.login(r.cfg, "a").load(t)()
	r.install("hangs")
	if s, err := r.handOver(); err == nil || !strings.Contains(s.Reason, "did not finish") {
		t.Errorf("got %+v, %v", s, err)
	}
}

// stopDuringHandover: SIGTERM ends the gateway at any instant of a handover.
func stopDuringHandover(t *testing.T, r *rig) {
	r.start("1m")
	began := time.Now()
	must(t, errorOf(r.handOver()))
	took := time.Since(began)
	for i := range rounds(2, 50) {
		if i > 0 {
			r.start("1m")
		}
		must(t, syscall.Kill(r.pid, syscall.SIGHUP))
		time.Sleep(rand.N(took))
		must(t, syscall.Kill(r.pid, syscall.SIGTERM))
		r.awaitExit("SIGTERM")
	}
}

// changesInThePause: a write waits in the socket while the cluster changes. The successor starts with outdated exports.
func changesInThePause(t *testing.T, r *rig) {
	r.start("1m")
	second := r.secondGateway()
	r.awaitTwoPaths(r.cfg)
	r.awaitTwoPaths(second)
	a := r.login(r.cfg, "a")
	elsewhere := r.login(second, "a")
	b := r.login(second, "b")
	// inPause returns the result of a write of n by a, which is sent before change.
	inPause := func(n uint64, change func()) wire.Result {
		t.Helper()
		var tag uint32
		var err error
		r.pause(func() {
			tag, err = a.Start(writeBlock, 0, block(n))
			must(t, err)
			change()
		})
		result, err := a.Finish(tag, block(n))
		if err != nil && strings.HasPrefix(err.Error(), "opcode 0x32 ") {
			result, err = a.Finish(tag, block(n)) // the asynchronous event for a changed LUN list may precede the response
		}
		must(t, err)
		return result
	}
	must(t, a.verify(1))

	// The path moves. The host still wants the write, so it takes the path back.
	result := inPause(3, func() { must(t, elsewhere.verify(2)) })
	must(t, errors.Join(result.Err(), b.holds(3)))

	// The host gives up its connection, and writes through the other gateway.
	r.pause(func() {
		must(t, errorOf(a.Start(writeBlock, 0, block(4))))
		a.Close()
		must(t, elsewhere.verify(5))
	})
	a = r.login(r.cfg, "a")
	must(t, a.holds(5))

	// The host loses its reservation.
	must(t, errors.Join(a.reserveOut(registerKey, 0, 1), a.reserveOut(reserve, 1, 0), b.reserveOut(registerKey, 0, 2), a.verify(6)))
	result = inPause(7, func() {
		r.saveFixture()
		must(t, b.reserveOut(preempt, 2, 1))
	})
	if result.Err() == nil {
		t.Error("the write of a preempted host succeeds")
	}
	must(t, errors.Join(b.holds(6), b.reserveOut(registerKey, 2, 0), a.Ready(), a.verify(8)))

	// The volume is unmapped.
	result = inPause(9, func() {
		must(t, errorOf(r.admin.UnmapLUN(t.Context(), &metav1.UnmapLUNRequest{Iqn: rigTarget, Confirmed: new(true)})))
	})
	if result.Err() == nil {
		t.Error("a write to an unmapped volume succeeds")
	}
	must(t, errorOf(r.admin.MapLUN(t.Context(), &metav1.MapLUNRequest{Iqn: rigTarget, Volume: "v"})))
	must(t, r.login(second, "c").holds(8))
}

// saveFixture writes the state of a paused handover to the file of the flag.
func (r *rig) saveFixture() {
	for path, file := range r.descriptors() {
		if *fixture != "" && strings.HasPrefix(file, "/memfd:") {
			state, err := os.ReadFile(path)
			must(r.t, errors.Join(err, os.WriteFile(*fixture, state, 0o600)))
		}
	}
}

// withoutMetaserver: writes, reservations and new logins work after handovers during an outage.
func withoutMetaserver(t *testing.T, r *rig) {
	r.start("1m")
	a, b := r.login(r.cfg, "a"), r.login(r.cfg, "b")
	must(t, errors.Join(b.verify(1), a.reserveOut(registerKey, 0, 1), a.reserveOut(reserve, 1, 0), a.verify(2)))
	must(t, b.holds(2)) // its backend learns the new access generation
	r.stopMeta()
	for n := range uint64(2) {
		must(t, errorOf(r.handOver()))
		must(t, a.verify(3+n))
	}
	if result, err := b.Do(writeBlock, 0, block(9)); err != nil || result.Status != wire.ReservationConflict {
		t.Errorf("a write of another host: %v, %v", result.Err(), err)
	}
	must(t, r.login(r.cfg, "b").holds(4))
	metrics := r.get("/metrics")
	for _, want := range []string{`ashlar_gateway_handovers_total{result="done"} 2`, "ashlar_gateway_handover_dropped_sessions_total 0"} {
		if !strings.Contains(metrics, want+"\n") {
			t.Errorf("the metrics lack %s", want)
		}
	}
}

func (r *rig) get(path string) string {
	req, err := http.NewRequestWithContext(r.t.Context(), http.MethodGet, "http://"+r.cfg.AdminListen+path, http.NoBody)
	must(r.t, err)
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	must(r.t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	must(r.t, err)
	return string(body)
}

// TestNoSignalWithoutHandover: a gateway of an earlier release would die of SIGHUP. This process stands in for it.
func TestNoSignalWithoutHandover(t *testing.T) {
	earlier := httptest.NewServer(http.NotFoundHandler())
	defer earlier.Close()
	if _, err := HandOver(context.Background(), os.Getpid(), earlier.Listener.Addr().String()); !errors.Is(err, ErrNoHandover) {
		t.Errorf("got %v", err)
	}
}
