package cli

import (
	"context"
	"io"
	"os"
	"os/signal"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
)

// stalledSnapshots takes a snapshot and never responds. Its volume is renamed meanwhile.
type stalledSnapshots struct {
	metav1.AdminClient
	taken, deleted string
	onCreate       func()
}

func (*stalledSnapshots) ShowVolume(context.Context, *metav1.ShowVolumeRequest, ...grpc.CallOption) (*metav1.Volume, error) {
	return &metav1.Volume{Naa: []byte("0123456789abcdef")}, nil
}

func (s *stalledSnapshots) CreateSnapshot(ctx context.Context, q *metav1.CreateSnapshotRequest, _ ...grpc.CallOption) (*metav1.CreateSnapshotReply, error) {
	s.taken = q.GetName()
	s.onCreate()
	<-ctx.Done()
	return nil, status.FromContextError(ctx.Err()).Err()
}

func (s *stalledSnapshots) DeleteSnapshot(ctx context.Context, q *metav1.DeleteSnapshotRequest, _ ...grpc.CallOption) (*metav1.DeleteSnapshotReply, error) {
	if q.GetVolumes()[0] != "naa:30313233343536373839616263646566" {
		return nil, status.Error(codes.NotFound, "there is no such volume")
	}
	if ctx.Err() == nil {
		s.deleted = q.GetName()
	}
	return &metav1.DeleteSnapshotReply{}, ctx.Err()
}

// export runs an export that must fail, and delete its snapshot.
func (s *stalledSnapshots) export(t *testing.T, timeout time.Duration) {
	t.Helper()
	ctx, stderr := startStatus(t.Context(), io.Discard, io.Discard, false)
	defer stderr.Stop()
	err := exportVolume(ctx, &invocation{Admin: s, Err: stderr, Timeout: timeout}, "v", "-", false, false)
	if err == nil || s.taken == "" || s.deleted != s.taken {
		t.Errorf("took %q, deleted %q: %v", s.taken, s.deleted, err)
	}
}

func TestExportSnapshotAfterTimeout(t *testing.T) {
	simnet.Test(t, func(t *testing.T) { (&stalledSnapshots{onCreate: func() {}}).export(t, time.Minute) })
}

// This test is not parallel, because the signal goes to the whole process.
func TestExportSnapshotAfterHangup(t *testing.T) {
	if signal.Ignored(syscall.SIGHUP) {
		t.Skip("the process runs under nohup")
	}
	hangUp := func() {
		if err := syscall.Kill(os.Getpid(), syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
	}
	(&stalledSnapshots{onCreate: hangUp}).export(t, time.Hour)
}
