package volume

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// slowAttacher is a metaserver on a slow etcd.
type slowAttacher struct {
	Attacher
	calls atomic.Int64
}

func (a *slowAttacher) Attach(ctx context.Context, _ layout.VolumeID, _ string, _, _ layout.Epoch) (Attachment, error) {
	a.calls.Add(1)
	select {
	case <-time.After(10 * optionalTimeout):
		return Attachment{}, nil
	case <-ctx.Done():
		return Attachment{}, ctx.Err()
	}
}

// TestOwedCallToSlowMetaserver: the call is made once, and does not delay the end of the client.
func TestOwedCallToSlowMetaserver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := &slowAttacher{}
		c := New(nil, a, 1, nil)
		c.owe(attachCall{})
		time.Sleep(time.Hour)
		if n := a.calls.Load(); n != 1 || c.outage.lasts.Load() {
			t.Errorf("%d calls; the outage lasts: %v", n, c.outage.lasts.Load())
		}
		c.owe(attachCall{})
		synctest.Wait()
		began := time.Now()
		c.Wait()
		if took := time.Since(began); took > 0 {
			t.Errorf("closing took %v", took)
		}
	})
}
