package san

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"sync/atomic"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/fill"
	"github.com/ashlar-storage/ashlar/internal/control/sanurl"
)

const (
	// volumeBlock is the unit of a fill, in bytes.
	volumeBlock = 4096
	// The fingerprint covers so many bytes at the start of a LUN, and one part at its end.
	fingerprintHead = 64 << 20
	fingerprintPart = 1 << 20
)

var (
	errUnreserved  = errors.New("the LUN has lost its reservation, and is read again once its content is found unchanged")
	errUnconfirmed = errors.New("the reservation or the identity of the LUN has changed during a read")
)

// Source is a LUN as the source of a fill.
type Source struct {
	client *Client
	pool   *pool
	url    sanurl.URL
	want   *metav1.LunSource
	size   int64

	// doubts counts the events after which all logins check the LUN again.
	doubts atomic.Int64
	// checks has the last successful check of each slot. It belongs to the slot's owner.
	checks [loginsMax]check
	// falseHoles means that the LUN has returned data from a deallocated block.
	falseHoles atomic.Bool
}

var _ fill.Mutable = (*Source)(nil)

// check is the result of a check of the LUN. It is valid while the login and both counters stay the same.
type check struct {
	login   *login
	changes int
	doubts  int64
	disk    disk
}

// Open returns the source for a LUN. It does not connect yet. The caller must not modify lun afterwards.
func (c *Client) Open(lun *metav1.LunSource) (*Source, error) {
	u, err := sanurl.Parse(lun.GetAccess().GetUrl())
	if err != nil {
		return nil, err
	}
	size, block := int64(lun.GetSize()), int64(lun.GetLogicalBlock())
	if !u.HasLUN || block != 512 && block != 4096 || size <= 0 || size%block != 0 {
		return nil, fmt.Errorf("%s, with %d bytes in blocks of %d, is not a LUN that can be read", u, size, block)
	}
	return &Source{client: c, pool: c.join(newEndpoint(u, lun.GetAccess())), url: u, want: lun, size: size}, nil
}

// Close implements fill.Source. The reservation stays.
func (s *Source) Close() { s.client.leave(s.pool) }

// inspect compares the LUN with what it was at the start. reserved is as in Reserved.
func (s *Source) inspect(ctx context.Context, u unit) (d disk, reserved bool, err error) {
	d, err = u.describe(ctx)
	switch {
	case errors.Is(err, errNoDisk):
		return d, false, fmt.Errorf("%w: %w", fill.ErrChanged, err)
	case err != nil:
		return d, false, err
	case !sameIdentity(d.identity, s.want.GetIdentity()):
		return d, false, fmt.Errorf("%w: the LUN at this address has another serial number or designator", fill.ErrChanged)
	case d.size != s.size || d.block != int64(s.want.GetLogicalBlock()):
		return d, false, fmt.Errorf("%w: the LUN has %d bytes in blocks of %d, and had %d in blocks of %d",
			fill.ErrChanged, d.size, d.block, s.size, s.want.GetLogicalBlock())
	case s.want.GetNoReservation():
		return d, true, nil
	}
	r, err := u.reservation(ctx, s.want.GetAccess().GetKey())
	if err == nil && r.foreign() != "" {
		err = fmt.Errorf("%w: %s", fill.ErrChanged, r.foreign())
	}
	return d, r.held, err
}

// admit checks the LUN and registers the key, unless the slot's login has done so. If it returns errUnreserved, all else is
// in order.
func (s *Source) admit(ctx context.Context, at *slot) (disk, error) {
	last := &s.checks[at.index]
	now := check{login: at.login, changes: at.login.changes, doubts: s.doubts.Load()}
	if last.login == now.login && last.changes == now.changes && last.doubts == now.doubts {
		return last.disk, nil
	}
	u := unit{at.login, s.url.LUN}
	d, reserved, err := s.inspect(ctx, u)
	switch {
	case err != nil:
	case !reserved:
		err = errUnreserved
	case !s.want.GetNoReservation():
		err = u.register(ctx, s.want.GetAccess().GetKey())
	}
	if err == nil {
		now.disk = d
		*last = now
	}
	return d, err
}

// confirm checks, with few commands, that the LUN is still the one that was admitted.
func (s *Source) confirm(ctx context.Context, u unit) (err error) {
	var same bool
	if s.want.GetNoReservation() {
		var id *metav1.DiskIdentity
		id, err = u.identity(ctx)
		same = sameIdentity(id, s.want.GetIdentity())
	} else {
		_, same, err = u.holder(ctx, s.want.GetAccess().GetKey())
	}
	if err == nil && !same {
		return errUnconfirmed
	}
	return err
}

// purpose says whether a call needs the reservation.
type purpose bool

const (
	toCopy  purpose = false
	toWatch purpose = true // it also works while the reservation is missing
)

// use calls f with a login that has checked the LUN. It may call f several times.
func (s *Source) use(ctx context.Context, p fill.Priority, why purpose, f func(context.Context, unit, disk) error) error {
	err := s.pool.with(ctx, p, func(ctx context.Context, at *slot) error {
		attempt := func() error {
			u := unit{at.login, s.url.LUN}
			d, err := s.admit(ctx, at)
			if err == nil || why == toWatch && errors.Is(err, errUnreserved) {
				err = f(ctx, u, d)
			}
			if why == toCopy && (err == nil || errors.Is(err, fill.ErrUnreadable)) {
				err = cmp.Or(s.confirm(ctx, u), err)
			}
			if err != nil && !errors.Is(err, fill.ErrUnreadable) {
				s.checks[at.index] = check{}
			}
			if errors.Is(err, fill.ErrChanged) || errors.Is(err, errUnreserved) || errors.Is(err, errNoUnit) {
				s.doubts.Add(1)
			}
			return err
		}
		err := persist(ctx, attempt)
		if conflicts(err) || errors.Is(err, errUnconfirmed) { // a full check registers the login again, or finds the cause
			err = persist(ctx, attempt)
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("%s: %w", s.url, err)
	}
	return nil
}

// Read implements fill.Source.
func (s *Source) Read(ctx context.Context, offset int64, data []byte, p fill.Priority) error {
	return s.read(ctx, offset, data, p, toCopy)
}

func (s *Source) read(ctx context.Context, offset int64, data []byte, p fill.Priority, why purpose) error {
	length := int64(len(data))
	if offset < 0 || (offset|length)%volumeBlock != 0 || length > roundUp(s.size)-offset {
		return fmt.Errorf("%s: a read of %d bytes at offset %d is unaligned or beyond the end", s.url, length, offset)
	}
	length = max(0, min(length, s.size-offset))
	clear(data[length:])
	return s.use(ctx, p, why, func(ctx context.Context, u unit, d disk) error {
		for done := int64(0); done < length; done += d.transfer {
			err := u.read(ctx, offset+done, data[done:min(done+d.transfer, length)], d.block)
			if sense := statusOf(err).Sense; sense.Key == mediumError && sense.ASC != ascFormatCorrupted {
				return fmt.Errorf("%w: %w", fill.ErrUnreadable, err)
			} else if err != nil {
				return err
			}
		}
		return nil
	})
}

func roundUp(n int64) int64 { return (n + volumeBlock - 1) &^ (volumeBlock - 1) }

// Fingerprint implements fill.Mutable. Its parts are each of the first 64 MiB, and the last MiB. Each has the start of its
// SHA-256. Fills store the result, so it must stay the same in later releases.
func (s *Source) Fingerprint(ctx context.Context) (sums []byte, err error) {
	buffer, end := make([]byte, fingerprintPart), roundUp(s.size)
	for offset := int64(0); offset < end; offset += fingerprintPart {
		if offset == fingerprintHead {
			offset = max(offset, end-fingerprintPart)
		}
		data := buffer[:min(fingerprintPart, end-offset)]
		var sum [sha256.Size]byte
		switch err := s.read(ctx, offset, data, fill.Background, toWatch); {
		case err == nil:
			sum = sha256.Sum256(data)
		case !errors.Is(err, fill.ErrUnreadable):
			return nil, err
		}
		sums = append(sums, sum[:fill.PartSumSize]...)
	}
	return sums, nil
}

// Reserved implements fill.Mutable. It also checks the identity and the size, because not every SAN reports their change.
func (s *Source) Reserved(ctx context.Context) (reserved bool, err error) {
	err = s.use(ctx, fill.Background, toWatch, func(ctx context.Context, u unit, _ disk) (err error) {
		if _, reserved, err = s.inspect(ctx, u); err == nil && !reserved {
			s.doubts.Add(1)
		}
		return err
	})
	return reserved && err == nil, err
}

// Reserve implements fill.Mutable.
func (s *Source) Reserve(ctx context.Context) error {
	return s.use(ctx, fill.Background, toWatch, func(ctx context.Context, u unit, _ disk) error {
		if _, reserved, err := s.inspect(ctx, u); err != nil || reserved {
			return err
		}
		return u.reserve(ctx, s.want.GetAccess().GetKey())
	})
}
