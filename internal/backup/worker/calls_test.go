package worker

import (
	"context"
	"errors"
	"os"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"golang.org/x/sys/unix"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// TestHungCallIsReportedUntilItReturns uses a FIFO, whose opening blocks like a hung mount.
func TestHungCallIsReportedUntilItReturns(t *testing.T) {
	dir := t.TempDir()
	fifo := dir + "/ashlar.json"
	if err := unix.Mkfifo(fifo, 0o600); err != nil {
		t.Fatal(err)
	}
	node := &fakeNode{}
	w := newWorker(Config{Name: "w"}, Options{Log: zap.NewNop(), Registry: prometheus.NewRegistry()}, node)
	w.step = newExecutor(nil, 0, w.metrics).execute
	await := func(what string, f func(waitingMs map[string]uint64) bool) {
		t.Helper()
		testenv.Poll{Limit: 20 * time.Second}.Eventually(t, what, func() bool { return w.report(t.Context()) == nil && f(node.last.GetWaitingMs()) })
	}

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	ended := make(chan error, 1)
	go func() {
		_, err := w.runStep(ctx, &claim{}, &metav1.Assignment{Access: &metav1.RepositoryAccess{Url: dir, Key: make([]byte, 32)}})
		ended <- err
	}()
	await("the call is reported", func(ms map[string]uint64) bool { return ms[dir] >= 10 })
	cancel()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Fatalf("the step has ended with %v", err)
	}
	age := node.last.GetWaitingMs()[dir]
	await("the call outlives its step", func(ms map[string]uint64) bool { return ms[dir] >= age+10 })

	f, err := os.OpenFile(fifo, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	await("the call has returned", func(ms map[string]uint64) bool { return len(ms) == 0 })
}
