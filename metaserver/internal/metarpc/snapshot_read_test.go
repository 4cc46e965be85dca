package metarpc

import (
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// TestOneEntryForAReader: calls that begin at once get one entry of the audit log. No call reads without an entry.
func TestOneEntryForAReader(t *testing.T) {
	var rs auditedReaders
	r := auditedReader{"user ann", 1, 2}
	down := errors.New("etcd is down")
	if err := rs.note(r, func() error { return down }); !errors.Is(err, down) {
		t.Fatalf("a read without an entry: %v", err)
	}
	var entries atomic.Int32
	store := func() error {
		time.Sleep(10 * time.Millisecond)
		entries.Add(1)
		return nil
	}
	var calls sync.WaitGroup
	for range 4 {
		calls.Go(func() {
			if err := rs.note(r, store); err != nil || entries.Load() != 1 {
				t.Errorf("%d entries: %v", entries.Load(), err)
			}
		})
	}
	calls.Wait()
	if err := rs.note(auditedReader{"user bob", 1, 2}, store); err != nil || entries.Load() != 2 {
		t.Errorf("%d entries for two readers: %v", entries.Load(), err)
	}
	rs.noted[r] = time.Now().Add(-auditedReaderTTL - time.Second)
	if err := rs.note(r, store); err != nil || entries.Load() != 3 {
		t.Errorf("%d entries after an hour: %v", entries.Load(), err)
	}
}
