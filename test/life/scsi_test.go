package life

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
)

// The kinds of operations. Steps use the same words.
const (
	opRead     = "read"
	opWrite    = "write"
	opUnmap    = "unmap"
	opExchange = "COMPARE AND WRITE"
	opReadKeys = "READ KEYS"
	opRegister = "register"
	opReserve  = "reserve"
	opPreempt  = "preempt"
	opAbort    = "preempt-and-abort"
)

// serviceActions has the operations that are a PERSISTENT RESERVE OUT (SPC-4 6.16.2).
var serviceActions = map[string]byte{opReserve: 1, opPreempt: 4, opAbort: 5, opRegister: 6}

// transferMax limits one command, in blocks.
const transferMax = 256

// operation is a command of a host, with all its retries.
type operation struct {
	kind         string
	first, count int
	// written is the new content, and expected the old one of a COMPARE AND WRITE.
	written, expected stamp

	// The host sets these before it adds the operation to the journal.
	volume *volume
	host   *host
	start  time.Time
	// portals has the gateway of each attempt.
	portals atomic.Pointer[[]string]
	// sent is the start of the attempt that is in flight, or nil.
	sent atomic.Pointer[time.Time]
	// split is the last time at which a read was divided into further commands, or nil.
	split atomic.Pointer[time.Time]
	// The host sets these before it closes done.
	end  time.Time
	read []stamp
	keys []uint64
	err  error
	done chan struct{}

	// change is the effect on the model, or nil.
	change *change
}

func newOperation(kind string, first, count int) *operation {
	o := &operation{kind: kind, first: first, count: count, done: make(chan struct{})}
	o.portals.Store(new([]string))
	return o
}

func (o *operation) String() string {
	what := fmt.Sprintf("the %s of %d blocks at block %d", o.kind, o.count, o.first)
	if o.count == 0 {
		what = "the command " + o.kind
	}
	return fmt.Sprintf("%s of %s by %s from %s", what, o.volume.name(), o.host.name, clock(o.start))
}

// isReservation reports whether an operation may change the reservation.
func (o *operation) isReservation() bool { return serviceActions[o.kind] != 0 }

func (o *operation) attempts() []string { return *o.portals.Load() }

func (o *operation) lastPortal() string {
	attempts := o.attempts()
	return attempts[len(attempts)-1]
}

func isClosed(done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	default:
		return false
	}
}

// journal passes the operations of all hosts to the test's goroutine, in the order of their starts.
type journal struct {
	writes atomic.Uint32

	mu      sync.Mutex
	started []*operation
}

func (j *journal) newStamp() stamp { return stamp(j.writes.Add(1)) }

func (j *journal) newWrite(first, count int) *operation {
	o := newOperation(opWrite, first, count)
	o.written = j.newStamp()
	return o
}

func (j *journal) add(o *operation) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.started = append(j.started, o)
}

func (j *journal) take() []*operation {
	j.mu.Lock()
	defer j.mu.Unlock()
	started := j.started
	j.started = nil
	return started
}

// errBeyondEnd means that the volume has become smaller since the range was chosen.
var errBeyondEnd = errors.New("the range is beyond the end of the volume")

// driver is the initiator of a host, which chooses a path and retries.
type driver interface {
	DoContext(ctx context.Context, command func(context.Context, *initiator.Session) error) error
	Close()
}

// scsiCommand sends a command whose range starts at lba, in logical blocks of the given size.
type scsiCommand func(ctx context.Context, s *initiator.Session, lba uint64, size int) error

// retry runs a command on a range. Like a real host, it retries the command until the target's response is final.
func (o *operation) retry(ctx context.Context, h driver, first, count int, command scsiCommand) error {
	var final error
	err := h.DoContext(ctx, func(ctx context.Context, s *initiator.Session) error {
		blocks, size, err := s.Capacity(ctx)
		if err != nil {
			return err
		}
		if uint64((first+count)*blockSize/size) > blocks {
			final = errBeyondEnd
			return nil
		}
		o.portals.Store(new(append(slices.Clone(o.attempts()), s.Portal())))
		o.sent.Store(new(time.Now()))
		err = command(ctx, s, uint64(first*blockSize/size), size)
		o.sent.Store(nil)
		if errors.Is(err, initiator.ErrMiscompare) {
			final = err
			return nil
		}
		return err
	})
	return errors.Join(err, final)
}

// send runs any operation but a read.
func (o *operation) send(ctx context.Context, h driver) error {
	return o.retry(ctx, h, o.first, o.count, func(ctx context.Context, s *initiator.Session, lba uint64, size int) error {
		switch o.kind {
		case opWrite:
			return s.Write(ctx, lba, size, contentOf(o.written, o.first, o.count))
		case opUnmap:
			return s.Unmap(ctx, lba, uint32(o.count*blockSize/size))
		case opReadKeys:
			return o.readKeys(ctx, s)
		case opExchange:
			return s.CompareAndWrite(ctx, lba, o.expected.content(o.first)[:size], o.written.content(o.first)[:size])
		}
		_, err := s.Do(ctx, o.reserveOut())
		return err
	})
}

// readKeys sends PERSISTENT RESERVE IN (SPC-4 6.15.2).
func (o *operation) readKeys(ctx context.Context, s *initiator.Session) error {
	c := &initiator.Command{CDB: [16]byte{0x5E, 7: 1}, In: make([]byte, 256)}
	_, err := s.Do(ctx, c)
	for key := range slices.Chunk(c.In[8:], 8) {
		o.keys = append(o.keys, binary.BigEndian.Uint64(key))
	}
	return err
}

// reserveOut returns a command for a reservation that lets only registered hosts write. A host registers all its paths.
func (o *operation) reserveOut() *initiator.Command {
	const persistentReserveOut, writeExclusiveRegistrantsOnly, allTargetPorts = 0x5F, 5, 0x04
	c := &initiator.Command{Out: make([]byte, 24)}
	copy(c.CDB[:], []byte{persistentReserveOut, serviceActions[o.kind], writeExclusiveRegistrantsOnly, 8: 24})
	subject := o.volume.other(o.host)
	if o.kind == opRegister {
		subject = o.host
		c.Out[20] = allTargetPorts
	}
	binary.BigEndian.PutUint64(c.Out, o.host.key())
	binary.BigEndian.PutUint64(c.Out[8:], subject.key())
	return c
}

// readBlocks reads a range, and finds the blocks in it that are unreadable.
func (o *operation) readBlocks(ctx context.Context, h driver, first, count int) ([]stamp, error) {
	if count <= transferMax {
		data := make([]byte, count*blockSize)
		err := o.retry(ctx, h, first, count, func(ctx context.Context, s *initiator.Session, lba uint64, size int) error {
			return s.Read(ctx, lba, size, data)
		})
		switch {
		case err == nil:
			return stampsOf(data, first), nil
		case !isMediumError(err):
			return nil, err
		case count == 1:
			return []stamp{unreadable}, nil
		}
		o.split.Store(new(time.Now()))
	}
	left, err := o.readBlocks(ctx, h, first, count/2)
	if err != nil {
		return nil, err
	}
	right, err := o.readBlocks(ctx, h, first+count/2, count-count/2)
	return slices.Concat(left, right), err
}

// refusal returns the response with which a command has failed for good. It is zero if the host has only given up waiting.
func refusal(err error) initiator.StatusError {
	status, ok := errors.AsType[*initiator.StatusError](err)
	if !ok || initiator.Retryable(err) || initiator.Aborted(err) {
		return initiator.StatusError{}
	}
	return *status
}

func isRefusal(err error) bool { return refusal(err) != initiator.StatusError{} }

func isMediumError(err error) bool { return refusal(err).Key == 0x03 }

func isConflict(err error) bool { return refusal(err).Status == initiator.StatusReservationConflict }

func isNoSpace(err error) bool {
	return refusal(err) == initiator.StatusError{Status: initiator.StatusCheckCondition, Key: 0x07, ASC: 0x27, ASCQ: 0x07}
}
