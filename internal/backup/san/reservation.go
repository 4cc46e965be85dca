package san

import (
	"context"
	"errors"
	"fmt"
	"slices"
)

// exclusiveRegistrants is the type Exclusive Access, Registrants Only.
const exclusiveRegistrants = 6

// keyListSizes are the allocation lengths of READ KEYS. tgt keeps the registration of each past login, so its list can be long.
var keyListSizes = []int{1 << 10, 1<<16 - 8}

// reservation is the state of a LUN's persistent reservation, as the owner of a key sees it.
type reservation struct {
	// unsupported means that the LUN has no persistent reservations.
	unsupported bool
	// registered means that some login has registered the key, and held that the key has the reservation.
	registered, held bool
	// foreignKeys are the other keys, in order. foreignHolder means that there is another reservation, of any kind.
	foreignKeys   []uint64
	foreignHolder bool
}

// foreign describes the keys or the reservation of others, or returns "".
func (r reservation) foreign() string {
	switch {
	case len(r.foreignKeys) > 0:
		return fmt.Sprintf("another initiator has registered the reservation key %#x", r.foreignKeys[0])
	case r.foreignHolder:
		return "another initiator has reserved it"
	}
	return ""
}

func (u unit) reservation(ctx context.Context, key uint64) (r reservation, err error) {
	var keys []byte
	for _, size := range keyListSizes {
		keys, err = u.reserveIn(ctx, readKeys, size)
		switch {
		case unsupported(err):
			return reservation{unsupported: true}, nil
		case conflicts(err): // with RESERVE (6)
			return reservation{foreignHolder: true}, nil
		case err != nil:
			return r, err
		}
		if int64(be.Uint32(keys[4:])) <= int64(len(keys)-8) {
			break
		}
	}
	length := int64(be.Uint32(keys[4:]))
	if length > int64(len(keys)-8) {
		return r, fmt.Errorf("the LUN lists only %d of its %d reservation keys; clear them at the SAN", len(keys)/8-1, length/8)
	}
	for entry := range slices.Chunk(keys[8:8+length&^7], 8) {
		if k := be.Uint64(entry); k == key {
			r.registered = true
		} else {
			r.foreignKeys = append(r.foreignKeys, k)
		}
	}
	slices.Sort(r.foreignKeys)
	r.foreignKeys = slices.Compact(r.foreignKeys)
	taken, held, err := u.holder(ctx, key)
	r.held, r.foreignHolder = held, taken && !held
	return r, err
}

// holder reports whether the LUN has a persistent reservation, and whether that is the one of the key.
func (u unit) holder(ctx context.Context, key uint64) (taken, held bool, err error) {
	data, err := u.reserveIn(ctx, readReservation, 24)
	if err != nil || be.Uint32(data[4:]) == 0 {
		return false, false, err
	}
	return true, len(data) >= 22 && be.Uint64(data[8:]) == key && data[21] == exclusiveRegistrants, nil
}

// register registers the key for this login, so that it survives a power loss if the LUN can do that.
func (u unit) register(ctx context.Context, key uint64) error {
	err := u.reserveOut(ctx, actionRegisterAndIgnore, 0, 0, key, true)
	if unsupported(err) {
		err = u.reserveOut(ctx, actionRegisterAndIgnore, 0, 0, key, false)
	}
	return err
}

// reserve takes the reservation. It succeeds if another login with the key has been faster.
func (u unit) reserve(ctx context.Context, key uint64) error {
	if err := u.register(ctx, key); err != nil {
		return err
	}
	if err := u.reserveOut(ctx, actionReserve, exclusiveRegistrants, key, 0, false); err != nil && !conflicts(err) {
		return err
	}
	switch r, err := u.reservation(ctx, key); {
	case err != nil:
		return err
	case r.foreign() != "":
		return errors.New(r.foreign())
	case !r.held:
		return errors.New("the LUN accepts a reservation, but does not report it")
	}
	return nil
}

// release removes the reservation and the registrations of all logins with the key. That takes CLEAR, so it refuses if there
// are other keys.
func (u unit) release(ctx context.Context, key uint64) error {
	switch r, err := u.reservation(ctx, key); {
	case err != nil || !r.registered:
		return err
	case r.foreign() != "":
		return errors.New(r.foreign())
	}
	if err := u.register(ctx, key); err != nil {
		return err
	}
	return u.reserveOut(ctx, actionClear, 0, key, 0, false)
}
