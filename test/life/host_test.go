package life

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/transcript"
	"github.com/ashlar-storage/ashlar/scripts/e2e/initiator"
)

const (
	// foregroundMax is how long a step waits for its I/O.
	foregroundMax = time.Second
	// bindMax limits the wait for a binding.
	bindMax = 10 * time.Second
	// The sense keys of SPC-4 4.5.6.
	mediumError = 0x03
)

// host is the host of one volume.
type host struct {
	initiator *testcluster.Host // nil while the volume is not known to be bound
	path      int
	running   *operation
}

// operation is a read, a write or an unmap. Its goroutine sets the results, and then closes done.
type operation struct {
	kind         string
	first, count int
	change       *change // nil for a read
	start        time.Time
	stop         context.CancelFunc
	done         chan struct{}

	end  time.Time
	read []stamp
	err  error
}

// errBeyondEnd means that the volume has become smaller since the step was chosen.
var errBeyondEnd = errors.New("the range is beyond the end of the volume")

func (o *operation) String() string {
	return fmt.Sprintf("the %s of %d blocks at block %d", o.kind, o.count, o.first)
}

func contentOf(s stamp, first, count int) (data []byte) {
	for block := first; block < first+count; block++ {
		data = append(data, s.content(block)...)
	}
	return data
}

func (l *life) ioStep(c *transcript.Call) {
	v := l.named(c.Args[1])
	switch {
	case v.running != nil:
		l.note("skipped: %v is still running", v.running)
	case l.bind(v) != nil:
		l.note("skipped: the volume cannot be bound")
	case c.Args[0] == "path":
		v.path++
		v.initiator.Use(l.cluster.Gateways[v.path%len(l.cluster.Gateways)])
	case c.Args[0] == "burst":
		l.burst(v, number(c.Args[2]), number(c.Args[3]))
	default:
		l.startIO(v, c.Args[0], number(c.Args[2]), number(c.Args[3])).endsSoon()
	}
}

// endsSoon waits for an operation for up to foregroundMax, and reports whether it has ended.
func (o *operation) endsSoon() bool {
	select {
	case <-o.done:
		return true
	case <-time.After(foregroundMax):
		return false
	}
}

// bind gives a volume a host, unless it has one.
func (l *life) bind(v *volume) (err error) {
	if v.initiator == nil {
		v.initiator, err = l.attach(l.cluster, v.name())
	}
	return err
}

func (l *life) attach(c *testcluster.Cluster, name string) (*testcluster.Host, error) {
	ctx, cancel := l.within(bindMax)
	defer cancel()
	bound, err := c.Admin.BindVolume(ctx, &metav1.BindVolumeRequest{
		Volume: name, Host: "host-1", Initiator: "iqn.2026-01.example.test:host-1", Credentials: &metav1.BindingCredentials{},
	})
	if err != nil {
		return nil, err
	}
	return c.NewHost(initiator.Config{Target: bound.GetBinding().GetTarget(), Name: bound.GetBinding().GetInitiator()}), nil
}

// unbind shuts a volume's host down. The next I/O binds the volume again.
func (l *life) unbind(v *volume) {
	v.unusable = time.Now()
	if v.running != nil {
		v.running.stop()
		<-v.running.done
		l.collect(v)
	}
	if v.initiator != nil {
		v.initiator.Close()
		v.initiator = nil
	}
}

func (l *life) stopHosts() {
	for _, v := range l.volumes {
		if v.running != nil {
			v.running.stop()
			<-v.running.done
		}
	}
}

// startIO starts an operation on a volume that has an idle host.
func (l *life) startIO(v *volume, kind string, first, count int) *operation {
	time.Sleep(tick)
	ctx, stop := context.WithCancel(context.Background())
	o := &operation{kind: kind, first: first, count: count, start: time.Now(), stop: stop, done: make(chan struct{})}
	written := zeros
	if kind == "write" {
		l.writes++
		written = l.writes
		l.note("%v", written)
	}
	if kind != "read" {
		o.change = v.begin(first, count, imageOf(written, blocksMax))
	}
	v.running = o
	h := v.initiator
	go func() {
		defer close(o.done)
		defer stop()
		if kind == "read" {
			o.read, o.err = readBlocks(ctx, h, first, count)
		} else {
			o.err = transfer(ctx, h, kind, first, contentOf(written, first, count))
		}
		o.end = time.Now()
	}()
	return o
}

// transfer runs one command. Like a real host, it retries a command that the target has aborted.
func transfer(ctx context.Context, h *testcluster.Host, kind string, first int, data []byte) error {
	beyondEnd := false
	err := h.DoContext(ctx, func(ctx context.Context, s *initiator.Session) error {
		sectors, sectorSize, err := s.Capacity(ctx)
		if err != nil {
			return err
		}
		lba := uint64(first * blockSize / sectorSize)
		beyondEnd = lba+uint64(len(data)/sectorSize) > sectors
		switch {
		case beyondEnd:
			return nil
		case kind == "read":
			return s.Read(ctx, lba, sectorSize, data)
		case kind == "unmap":
			return s.Unmap(ctx, lba, uint32(len(data)/sectorSize))
		}
		return s.Write(ctx, lba, sectorSize, data)
	})
	if err == nil && beyondEnd {
		return errBeyondEnd
	}
	return err
}

// readBlocks reads a range, and finds the blocks in it that are unreadable.
func readBlocks(ctx context.Context, h *testcluster.Host, first, count int) ([]stamp, error) {
	data := make([]byte, count*blockSize)
	err := transfer(ctx, h, "read", first, data)
	var status *initiator.StatusError
	switch {
	case err == nil:
		return stampsOf(data, first), nil
	case !errors.As(err, &status) || status.Key != mediumError:
		return nil, err
	case count == 1:
		return []stamp{unreadable}, nil
	}
	left, err := readBlocks(ctx, h, first, count/2)
	if err != nil {
		return nil, err
	}
	right, err := readBlocks(ctx, h, first+count/2, count-count/2)
	return slices.Concat(left, right), err
}

// collectIO checks the operations that have ended.
func (l *life) collectIO() {
	for _, v := range l.volumes {
		if v.running == nil {
			continue
		}
		select {
		case <-v.running.done:
			l.collect(v)
		default:
		}
	}
}

func (l *life) collect(v *volume) {
	o := v.running
	v.running = nil
	if o.change != nil {
		o.change.end = o.end
		o.change.certain = o.err == nil
	}
	if o.err != nil || o.end.Sub(o.start) > foregroundMax {
		l.note("%v of %s from %s ended at %s with the error %v", o, v.name(), clock(o.start), clock(o.end), o.err)
	}
	l.truth.update() // a step may have waited for I/O during a fault that still lasts
	excused := o.start.Before(l.hampered.Add(noticeMax)) || o.start.Before(v.unusable.Add(noticeMax))
	switch {
	case o.err == nil && o.kind == "read":
		l.compare("volume "+v.name(), o.first, o.read, v.during(o.start, o.end, never))
	case o.err != nil && !errors.Is(o.err, errBeyondEnd) && !excused:
		violated("data", "%v of %s has failed, although the faults are tolerable: %v\n%s", o, v.name(), o.err, l.describe())
	}
}

// finishIO waits for a volume's running operation, if there is one.
func (l *life) finishIO(v *volume) {
	if v.running != nil {
		<-v.running.done
		l.collect(v)
	}
}

// completeIO runs an operation to its end. The operation is nil if the volume cannot be bound.
func (l *life) completeIO(v *volume, kind string, first, count int) (*operation, error) {
	l.finishIO(v)
	if err := l.bind(v); err != nil {
		return nil, err
	}
	o := l.startIO(v, kind, first, count)
	l.finishIO(v)
	return o, o.err
}
