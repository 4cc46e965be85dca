package etcdmember

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"go.uber.org/zap"
	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/testsupport/freeport"
)

// TestEtcdGivesUp: etcd that can not go on is an error of its daemon. By itself it ends the process, or panics.
func TestEtcdGivesUp(t *testing.T) {
	address := freeport.Address(t)
	o := Options{Dir: filepath.Join(t.TempDir(), "etcd"), Listen: address, Advertise: address, Log: zap.NewNop()}
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		t.Fatal(err)
	}
	few := limit
	few.Cur = 149 // etcd wants 150
	if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &few); err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
			t.Error(err)
		}
	}()
	if err := RunSingle(t.Context(), o, "127.0.0.1:2380", func() {}); !errors.Is(err, ErrFatal) || !strings.Contains(err.Error(), "file descriptor limit") {
		t.Errorf("got %v", err)
	}
}

// TestLastWords: the reason stays an error that can be told apart, and the first one counts.
func TestLastWords(t *testing.T) {
	w := make(fatalHook, 1)
	log := zap.NewNop().WithOptions(zap.WithFatalHook(w), zap.WithPanicHook(w))
	for _, f := range []func(){
		func() { log.Panic("failed to create WAL", zap.Error(unix.ENOSPC)) },
		func() { log.Fatal("failed to commit", zap.Error(unix.EIO)) },
	} {
		done := make(chan struct{})
		go func() {
			defer close(done)
			f()
			t.Error("etcd went on")
		}()
		<-done
	}
	if err := <-w; !errors.Is(err, unix.ENOSPC) || !strings.Contains(err.Error(), "failed to create WAL") {
		t.Errorf("got %v", err)
	}
}
