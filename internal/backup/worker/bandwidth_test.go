package worker

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ashlar-storage/ashlar/internal/testsupport/buckettest"
)

func TestBandwidthLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 1000
		newLink := func() *link {
			return &link{rate: size, bytes: prometheus.NewCounter(prometheus.CounterOpts{Name: "n"})}
		}
		b := &meteredBucket{Bucket: buckettest.NewMemory(), up: newLink(), down: newLink(), limited: true, progress: &progress{}}
		takes := func(want time.Duration, n int, call func(name string) error) {
			t.Helper()
			began := time.Now()
			var wg sync.WaitGroup
			for i := range n {
				wg.Go(func() {
					if err := call(fmt.Sprint(i)); err != nil {
						t.Error(err)
					}
				})
			}
			wg.Wait()
			if time.Since(began) != want {
				t.Errorf("%d calls took %v, want %v", n, time.Since(began), want)
			}
		}
		put := func(name string) error { return b.Put(t.Context(), name, make([]byte, size)) }
		takes(4*time.Second, 5, put)
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		if b.Put(canceled, "large", make([]byte, 100*size)) == nil {
			t.Error("a canceled call succeeded")
		}
		takes(time.Second, 1, put)
		takes(2*time.Second, 3, func(name string) error {
			_, err := b.Get(t.Context(), make([]byte, 7), name, 0, 1<<30)
			return err
		})
		b.limited = false
		takes(0, 5, put)
		if got := b.progress.transferred.Load(); got != 14*size {
			t.Errorf("counted %d bytes", got)
		}
	})
}
