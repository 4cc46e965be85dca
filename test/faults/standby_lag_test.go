//go:build e2e

package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
)

const (
	// lagMax is how old the data of the standby may become.
	lagMax = 3 * time.Minute
	// lagBlock is the size and alignment of a scattered write, and lagDepth the number of them that may be in flight.
	lagBlock, lagDepth = 4 << 10, 32
	// lagRateShare is the part of the requested writes that the host must have made, for the result to mean anything.
	lagRateShare = 0.95
)

// scatterer writes incompressible blocks at random positions, at a fixed rate.
type scatterer struct {
	session      *initiator.Session
	blocks, rate int
	// started counts the writes that have been given a time, and acked those that are acknowledged.
	started, acked atomic.Int64
}

// run writes until ctx is done. A write that is late is made up for.
func (s *scatterer) run(ctx context.Context) error {
	began := time.Now()
	errs := make([]error, lagDepth)
	var wg sync.WaitGroup
	for i := range errs {
		wg.Go(func() {
			random := rand.NewChaCha8([32]byte{1, byte(i)})
			data := make([]byte, lagBlock)
			for errs[i] == nil {
				due := began.Add(time.Duration(s.started.Add(1)) * time.Second / time.Duration(s.rate))
				select {
				case <-ctx.Done():
					return
				case <-time.After(time.Until(due)):
				}
				_, _ = random.Read(data) // never fails
				lba := random.Uint64() % uint64(s.blocks) * (lagBlock / 512)
				err := e2e.Retry(func() error { return s.session.Write(ctx, lba, 512, data) })
				if err == nil {
					s.acked.Add(1)
				} else if ctx.Err() == nil {
					errs[i] = err
				}
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// fillRandomly writes incompressible data to a whole volume, so that no backup profits from holes.
func fillRandomly(t *testing.T, session *initiator.Session, size int) {
	random := rand.NewChaCha8([32]byte{})
	data := make([]byte, e2e.MiB)
	for offset := 0; offset < size; offset += e2e.MiB {
		_, _ = random.Read(data) // never fails
		e2e.Must(t, e2e.Retry(func() error { return session.Write(t.Context(), uint64(offset/512), 512, data) }))
	}
}

// TestStandbyLag gives a full volume of E2E_MIB scattered writes at E2E_RATE a second, with a backup every minute. For E2E_SECONDS,
// the data of the standby must never be older than lagMax. E2E_FORMAT is the format of the repository.
func TestStandbyLag(t *testing.T) {
	if os.Getenv("E2E_RATE") == "" {
		t.Skip("takes five minutes: set E2E_RATE to run it")
	}
	rate := e2e.Number(t, "E2E_RATE", 0)
	size := e2e.Number(t, "E2E_MIB", 1024) * e2e.MiB
	duration := e2e.Seconds(t, 300)
	if rate <= 0 || size <= 0 {
		t.Fatal("E2E_RATE and E2E_MIB must be positive")
	}
	var flags []string
	if format := e2e.Number(t, "E2E_FORMAT", 0); format != 0 {
		flags = []string{fmt.Sprint("--format ", format)}
	}
	bucket := newSharedBucket(t)
	first := bucket.newSite(t, flags...)
	second := bucket.newSite(t)
	first.run("volume create data --size %d", size)
	first.run("target create %s", drillTarget)
	first.run("target allow %s --initiator *", drillTarget)
	first.run("target map %s --lun 0 --volume data", drillTarget)
	session, _, err := e2e.Login(t, first.cl.Portals[0], drillTarget, drillTarget+"-host", 0)
	e2e.Must(t, err)
	defer session.Close()
	fillRandomly(t, session, size)
	first.run("backup create data --wait")
	second.run("standby create --volumes data --wait")
	scheduled := time.Now()
	first.run("volume snapshot schedule data --every 1m --keep 10 --backup offsite --keep-backups 60")
	e2e.Eventually(t, "the standby has applied a scheduled backup", func() bool { return second.standby().AppliedUnixMs >= scheduled.UnixMilli() })
	first.proxy.ResetCounters()
	second.proxy.ResetCounters()

	load := &scatterer{session: session, blocks: size / lagBlock, rate: rate}
	ctx, cancel := context.WithTimeout(t.Context(), duration)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	wg.Go(func() {
		if err := load.run(ctx); err != nil {
			t.Error(err)
		}
	})
	worst := second.watchLag(ctx)
	wg.Wait()

	achieved := float64(load.acked.Load()) / duration.Seconds()
	t.Logf("%.0f writes a second to %d MiB for %v: the largest lag was %v; %d MiB written, %d MiB uploaded, %d MiB downloaded",
		achieved, size/e2e.MiB, duration, worst.Round(time.Second),
		load.acked.Load()*lagBlock/e2e.MiB, first.proxy.Counters().BytesWritten/e2e.MiB, second.proxy.Counters().BytesRead/e2e.MiB)
	if achieved < lagRateShare*float64(rate) {
		t.Errorf("the host has not reached %d writes a second, so this machine cannot test that rate", rate)
	}
	if worst > lagMax {
		t.Errorf("the standby was %v behind, and the limit is %v", worst.Round(time.Second), lagMax)
	}
}

// watchLag returns the largest age of the standby's data until ctx is done. It logs the age before and after each backup.
func (s *drillSite) watchLag(ctx context.Context) (worst time.Duration) {
	last := s.standby()
	for ctx.Err() == nil {
		time.Sleep(time.Second)
		next := s.standby()
		lag := time.Since(time.UnixMilli(last.AppliedUnixMs)) // next may have been applied only just now
		worst = max(worst, lag)
		if next.Applied != last.Applied {
			s.t.Logf("backup %s takes the lag from %v to %v", next.Applied, lag.Round(time.Second), time.Since(time.UnixMilli(next.AppliedUnixMs)).Round(time.Second))
		}
		last = next
	}
	return worst
}
