package san

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
)

var be = binary.BigEndian

// These are sense keys (SPC-4 section 4.5.6).
const (
	recoveredError = 0x1
	notReady       = 0x2
	mediumError    = 0x3
	illegalRequest = 0x5
	unitAttention  = 0x6
	abortedCommand = 0xb
)

// These are additional sense codes.
const (
	ascNotReady        = 0x04
	ascNoUnit          = 0x25
	ascFormatCorrupted = 0x31
	ascTargetChanged   = 0x3f
)

const (
	// attemptsMax limits the attempts of commands that the target asks to send again, and busyPause separates them.
	attemptsMax = 16
	busyPause   = 50 * time.Millisecond
)

var errNoUnit = errors.New("the target has no such LUN for this initiator; check the number and the SAN's LUN mapping")

// commandError is a status other than GOOD.
type commandError struct {
	command string
	wire.StatusError
}

func (e *commandError) Error() string {
	text := e.command + " failed with " + e.StatusError.Error()
	switch {
	case e.Status == wire.ReservationConflict:
		return e.command + " failed, because another initiator has reserved the LUN"
	case e.Sense.Key == notReady && e.Sense.ASC == ascNotReady && (e.Sense.ASCQ == 0x0b || e.Sense.ASCQ == 0x0c):
		return "the LUN is not active at this portal; use the address of another controller (" + text + ")"
	case e.Sense.Key == notReady:
		return "the LUN is not ready; bring it online at the SAN (" + text + ")"
	}
	return text
}

// statusOf returns the status in an error, or the zero value.
func statusOf(err error) wire.StatusError {
	if e, ok := errors.AsType[*commandError](err); ok {
		return e.StatusError
	}
	return wire.StatusError{}
}

func unsupported(err error) bool { return statusOf(err).Sense.Key == illegalRequest }
func conflicts(err error) bool   { return statusOf(err).Status == wire.ReservationConflict }

// persist calls f again after a unit attention, or while the target is busy. It retries all of f, because a unit attention
// can invalidate the results of earlier commands.
func persist(ctx context.Context, f func() error) error {
	for attempt := 1; ; attempt++ {
		err := f()
		switch s := statusOf(err); {
		case attempt == attemptsMax:
			return err
		case s.Sense.Key == unitAttention:
		case s.Status == wire.Busy, s.Status == wire.TaskSetFull, s.Status == wire.TaskAborted, s.Sense.Key == abortedCommand:
			if wait.Sleep(ctx, busyPause) != nil {
				return err
			}
		default:
			return err
		}
	}
}

// unit is a LUN as one login reaches it.
type unit struct {
	login *login
	lun   uint16
}

// send runs a command that receives into in, or sends out. It returns the received part of in.
func (u unit) send(ctx context.Context, name string, cdb, in, out []byte) ([]byte, error) {
	var r wire.Result
	h := u.login.host
	err := u.login.exchange(ctx, func() (err error) {
		if h.LUN = wire.LUN(u.lun); out != nil {
			r, err = h.Do(cdb, 0, out)
		} else {
			r, err = h.DoInto(cdb, in)
		}
		return err
	})
	switch {
	case err != nil:
		return nil, err
	case r.Status == wire.Good, r.Status == wire.CheckCondition && r.Sense.Key == recoveredError:
		// Some targets send a whole buffer, and count the invalid part as the residual.
		return r.Data[:max(0, min(len(r.Data), len(in)-r.Residual))], nil
	case r.Sense.Key == illegalRequest && r.Sense.ASC == ascNoUnit:
		return nil, errNoUnit
	case r.Sense.Key == unitAttention && r.Sense.ASC == ascTargetChanged:
		u.login.changes++
	}
	return nil, &commandError{name, wire.StatusError{Status: r.Status, Sense: r.Sense}}
}

// query runs a command whose response has from least to most bytes.
func (u unit) query(ctx context.Context, name string, cdb []byte, least, most int) ([]byte, error) {
	data, err := u.send(ctx, name, cdb, make([]byte, most), nil)
	if err == nil && len(data) < least {
		return nil, fmt.Errorf("the response to %s has only %d bytes", name, len(data))
	}
	return data, err
}

func (u unit) testReady(ctx context.Context) error {
	_, err := u.send(ctx, "TEST UNIT READY", make([]byte, 6), nil, nil)
	return err
}

func (u unit) inquiry(ctx context.Context) ([]byte, error) {
	return u.query(ctx, "INQUIRY", []byte{0x12, 0, 0, 0, 36, 0}, 36, 36)
}

func (u unit) inquiryPage(ctx context.Context, page byte, length int) ([]byte, error) {
	return u.query(ctx, "INQUIRY", []byte{0x12, 1, page, byte(length >> 8), byte(length), 0}, 4, length)
}

func (u unit) reportLUNs(ctx context.Context, length int) ([]byte, error) {
	cdb := []byte{0xa0, 11: 0}
	be.PutUint32(cdb[6:], uint32(length))
	return u.query(ctx, "REPORT LUNS", cdb, 8, length)
}

func (u unit) readCapacity10(ctx context.Context) ([]byte, error) {
	return u.query(ctx, "READ CAPACITY", []byte{0x25, 9: 0}, 8, 8)
}

func (u unit) readCapacity16(ctx context.Context) ([]byte, error) {
	return u.query(ctx, "READ CAPACITY", []byte{0x9e, 0x10, 13: 32, 15: 0}, 16, 32)
}

func (u unit) getLBAStatus(ctx context.Context, lba int64, length int) ([]byte, error) {
	cdb := []byte{0x9e, 0x12, 15: 0}
	be.PutUint64(cdb[2:], uint64(lba))
	be.PutUint32(cdb[10:], uint32(length))
	return u.query(ctx, "GET LBA STATUS", cdb, 0, length)
}

// read fills data, of at most transferMax bytes, from a byte offset.
func (u unit) read(ctx context.Context, offset int64, data []byte, block int64) error {
	lba, blocks := offset/block, int64(len(data))/block
	var cdb []byte
	if lba+blocks <= math.MaxUint32 { // old targets lack READ (16)
		cdb = []byte{0x28, 9: 0}
		be.PutUint32(cdb[2:], uint32(lba))
		be.PutUint16(cdb[7:], uint16(blocks))
	} else {
		cdb = []byte{0x88, 15: 0}
		be.PutUint64(cdb[2:], uint64(lba))
		be.PutUint32(cdb[10:], uint32(blocks))
	}
	got, err := u.send(ctx, "READ", cdb, data, nil)
	if err == nil && len(got) != len(data) {
		return fmt.Errorf("READ returned %d of %d bytes at offset %d", len(got), len(data), offset)
	}
	return err
}

// These are service actions of PERSISTENT RESERVE IN and OUT.
const (
	readKeys        = 0
	readReservation = 1

	actionReserve           = 1
	actionClear             = 3
	actionRegisterAndIgnore = 6
)

func (u unit) reserveIn(ctx context.Context, action byte, length int) ([]byte, error) {
	return u.query(ctx, "PERSISTENT RESERVE IN", []byte{0x5e, action, 7: byte(length >> 8), byte(length), 0}, 8, length)
}

func (u unit) reserveOut(ctx context.Context, action, kind byte, key, newKey uint64, aptpl bool) error {
	list := make([]byte, 24)
	be.PutUint64(list, key)
	be.PutUint64(list[8:], newKey)
	if aptpl {
		list[20] = 1
	}
	_, err := u.send(ctx, "PERSISTENT RESERVE OUT", []byte{0x5f, action, kind, 8: byte(len(list)), 0}, nil, list)
	return err
}
