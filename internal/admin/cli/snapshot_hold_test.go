package cli

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// holdLog has the time of the last call for each hold that is not released. A cluster does not reveal that.
type holdLog struct {
	metav1.AdminClient
	sync.Mutex
	last map[string]time.Time
}

func (l *holdLog) ReadSnapshot(ctx context.Context, q *metav1.ReadSnapshotRequest, _ ...grpc.CallOption) (*metav1.ReadSnapshotReply, error) {
	l.Lock()
	defer l.Unlock()
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	l.last[q.GetHold()] = time.Now()
	if q.GetRelease() {
		delete(l.last, q.GetHold())
	}
	return &metav1.ReadSnapshotReply{}, nil
}

// TestStalledExportRenewsItsHold: the hold is renewed without any read, reads name it, and an interrupted export releases it.
func TestStalledExportRenewsItsHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &holdLog{last: map[string]time.Time{}}
		inv := &invocation{Admin: l, Timeout: time.Minute}
		ctx, interrupt := context.WithCancel(t.Context())
		defer interrupt()
		release, err := keepHold(ctx, inv, &metav1.Snapshot{VolumeId: 1, Cut: 2})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := inv.Admin.ReadSnapshot(ctx, &metav1.ReadSnapshotRequest{}); err != nil {
			t.Error(err)
		}
		time.Sleep(time.Hour)
		l.Lock()
		for name, at := range l.last {
			if name == "" || time.Since(at) > holdRenewEvery {
				t.Errorf("the hold %q was renewed %v ago", name, time.Since(at))
			}
		}
		held := len(l.last)
		l.Unlock()
		interrupt()
		release()
		if held != 1 || len(l.last) != 0 {
			t.Errorf("%d holds during the export, %d after it", held, len(l.last))
		}
	})
}
