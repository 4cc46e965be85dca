package setup

import (
	"errors"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// beginRemoval starts the drain of the last chunkserver's disk, as BeginDiskRemoval does on its machine.
func beginRemoval(t *testing.T, c *testcluster.Cluster) *DiskRemoval {
	t.Helper()
	s := c.Chunkservers[len(c.Chunkservers)-1]
	cfg := machine.Default()
	cfg.Dir = t.TempDir()
	cfg.IdentityDir = t.TempDir()
	cfg.Disks = []machine.Disk{{Number: 1, Dir: s.Config.Dir, Overrides: map[string]any{"advertise": s.Address}}}
	r := &DiskRemoval{Disk: cfg.Disks[0], cfg: cfg, cluster: Cluster{Admin: c.Admin, Timeout: 15 * time.Second}}
	if err := r.beginDrain(t.Context()); err != nil {
		t.Fatal(err)
	}
	if !r.Draining() || r.Chunkserver.GetAddress() != s.Address {
		t.Fatalf("draining: %v, chunkserver %v", r.Draining(), r.Chunkserver)
	}
	return r
}

// advanceToEnd calls Advance until the drain has ended. Like the command, it retries while no metaserver responds.
func advanceToEnd(t *testing.T, r *DiskRemoval) error {
	t.Helper()
	deadline := time.Now().Add(30 * time.Minute)
	return wait.Until(t.Context(), diskPoll, func() (bool, error) {
		if time.Now().After(deadline) {
			return false, errors.New("the drain does not end")
		}
		_, err := r.Advance(t.Context())
		if code := status.Code(err); code == codes.Unavailable || code == codes.DeadlineExceeded {
			err = nil
		}
		return !r.Draining(), err
	})
}

func TestDiskRemovalSurvivesFailoverAndInterruption(t *testing.T) {
	testcluster.Test(t, testcluster.Default(), func(t *testing.T, c *testcluster.Cluster) {
		beginRemoval(t, c) // interrupted
		r := beginRemoval(t, c)
		c.Active().Kill()
		if err := advanceToEnd(t, r); err != nil {
			t.Fatal(err)
		}
		if !r.Chunkserver.GetRemoving() || r.Chunkserver.GetCopysets() != 0 {
			t.Errorf("the chunkserver may stop, but is %v", r.Chunkserver)
		}
	})
}

func TestCanceledDrainKeepsDisk(t *testing.T) {
	testcluster.Test(t, testcluster.Default(), func(t *testing.T, c *testcluster.Cluster) {
		r := beginRemoval(t, c)
		cancel := &metav1.DrainChunkserverRequest{Id: r.Chunkserver.GetId(), Cancel: true}
		if _, err := c.Admin.DrainChunkserver(t.Context(), cancel); err != nil {
			t.Fatal(err)
		}
		if err := advanceToEnd(t, r); !errors.Is(err, ErrDrainCanceled) {
			t.Errorf("the drain ended with %v", err)
		}
		if _, err := r.Finish(t.Context()); err == nil || !r.Draining() {
			t.Errorf("the disk is removed without a drain: %v", err)
		}
	})
}
