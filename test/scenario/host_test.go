package scenario

import (
	"context"
	"errors"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
)

const (
	targetPrefix = "iqn.2026-11.dev.ashlar.test:"
	hostName     = "iqn.2026-11.dev.ashlar.test:host"
)

// volume creates a volume as soon as there are copysets, and exports it. The size may be followed by flags.
func (r *rack) volume(name, size string) *load.Client {
	r.t.Helper()
	r.script.Must("%swait ashlar volume create %s --size %s", r.on, name, size)
	return r.export(name)
}

// export maps a volume to a target of its own, and returns a client.
func (r *rack) export(name string) *load.Client {
	r.t.Helper()
	r.run("target create %s", targetPrefix+name)
	r.run("target map %s --lun 0 --volume %s", targetPrefix+name, name)
	r.run("target allow %s --no-chap --initiator %s", targetPrefix+name, hostName)
	c := load.NewClient(initiator.Config{Target: targetPrefix + name, Name: hostName}, r.Gateways[0].Address)
	r.t.Cleanup(c.Close)
	return c
}

// unexport removes a volume from the target of export.
func (r *rack) unexport(name string) {
	r.t.Helper()
	r.run("target unmap --yes %s --lun 0", targetPrefix+name)
}

// session returns the client's session, and logs in if necessary.
func session(t *testing.T, c *load.Client) *initiator.Session {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	s, err := c.Session(ctx)
	must(t, err)
	return s
}

// again repeats a command while it ends with a unit attention, or the target is busy. It gives up after waitMax.
func again(t *testing.T, command func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(t.Context(), waitMax)
	defer cancel()
	err := command(ctx)
	for initiator.Retryable(err) && ctx.Err() == nil {
		time.Sleep(10 * time.Millisecond)
		err = command(ctx)
	}
	return err
}

// command sends one command, and returns at most n bytes of its data.
func command(t *testing.T, s *initiator.Session, n int, cdb ...byte) ([]byte, error) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	c := &initiator.Command{}
	if n > 0 {
		c.In = make([]byte, n)
	}
	copy(c.CDB[:], cdb)
	rest, err := s.Do(ctx, c)
	return c.In[:max(n-rest, 0)], err
}

// refusedWith reports whether a command has ended with the given sense code.
func refusedWith(err error, key, asc, ascq byte) bool {
	var s *initiator.StatusError
	return errors.As(err, &s) && s.Key == key && s.ASC == asc && s.ASCQ == ascq
}

// loadVolume is the size of a volume for startLoad. It has more chunks than the tests have copysets.
const loadVolume = "8MiB --chunk-size 256KiB"

// loadChunk is the chunk size of loadVolume.
const loadChunk = 256 << 10

// loaded is a verified load that runs beside a test.
type loaded struct {
	*load.Load
	t    *testing.T
	stop func()
	// multipath allows aborted commands, because the path moves between gateways.
	multipath bool
}

// startLoad starts reads, writes and unmaps on a whole volume, and waits until they flow.
func startLoad(t *testing.T, c *load.Client) *loaded {
	t.Helper()
	return startPausingLoad(t, c, 100*time.Millisecond)
}

// startPausingLoad is startLoad with a pause between the operations of each worker. An operation takes no virtual time, so
// that decides the cost of the test.
func startPausingLoad(t *testing.T, c *load.Client, pause time.Duration) *loaded {
	t.Helper()
	blocks, err := c.Capacity(t.Context())
	must(t, err)
	l := &loaded{t: t, Load: load.New(c, load.Config{
		Blocks: blocks, Depth: 4, MaxBlocks: 16, ReadPct: 35, UnmapPct: 5, Seed: rand.Uint64(),
		ChunkBlocks: loadChunk / load.BlockLen,
		Pause:       pause,
	})}
	t.Cleanup(func() { l.stop() })
	l.start()
	l.flow(50)
	return l
}

func (l *loaded) start() {
	ctx, cancel := context.WithCancel(l.t.Context())
	done := make(chan struct{})
	l.stop = func() {
		cancel()
		<-done
	}
	go func() {
		defer close(done)
		l.Run(ctx)
	}()
}

// flow waits until n more operations have completed.
func (l *loaded) flow(n int64) {
	l.t.Helper()
	goal := l.Done() + n
	for began := time.Now(); l.Done() < goal; time.Sleep(20 * time.Millisecond) {
		if time.Since(began) > time.Minute {
			l.t.Fatalf("the load does not flow: %d of %d operations are missing", goal-l.Done(), n)
		}
	}
}

// check returns the report since the last one. It must have no errors, aborted commands or wrong data.
func (l *loaded) check(phase string) load.Report {
	l.t.Helper()
	report := l.Report()
	if len(report.Errors) > 0 || report.Aborted > 0 && !l.multipath || len(report.Violations) > 0 {
		l.t.Errorf("%s: %s\n%q\n%q", phase, &report, report.Errors, report.Violations)
	}
	return report
}

// verify stops the load, reads all its blocks, and calls check.
func (l *loaded) verify(phase string) {
	l.t.Helper()
	l.stop()
	ctx, cancel := context.WithTimeout(l.t.Context(), waitMax)
	defer cancel()
	if err := l.Verify(ctx); err != nil {
		l.t.Errorf("%s: %v", phase, err)
	}
	l.check(phase)
}
