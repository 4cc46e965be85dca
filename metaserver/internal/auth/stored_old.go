package auth

import (
	"context"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// sealPasswords seals the hashes that an earlier release has stored.
func (us *Users) sealPasswords(ctx context.Context) error {
	if us.c.o.Sealer == nil {
		return nil
	}
	unsealed := slices.DeleteFunc(us.List(), func(u *User) bool { return u.Unsealed == nil })
	for batch := range slices.Chunk(unsealed, usersPerBatch) {
		err := us.c.update(ctx, func(x *metastore.Tx) error {
			for _, old := range batch {
				u := *old
				if err := us.setHash(&u, old.Unsealed, true); err != nil {
					return err
				}
				us.store(x, old, &u)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// track adds the tokens and passwords that an earlier release has stored to the State.
func (us *Users) track(ctx context.Context) error {
	var ids []uint64
	for _, u := range us.List() {
		ids = append(ids, u.ids()...)
	}
	return us.c.update(ctx, func(x *metastore.Tx) error {
		s := us.c.State().next(us.c.o.Now())
		if s.Access != AccessOpen && (s.Valid == nil || slices.ContainsFunc(ids, s.Valid.revoked)) {
			s.Valid = s.Valid.with(ids, nil)
			us.c.put(x, s)
		}
		return nil
	})
}
