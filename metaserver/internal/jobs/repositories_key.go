package jobs

import (
	"context"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/recoverykey"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// storesKey reports whether a repository gets its own key, sealed so that the cluster's recovery key opens it.
func (rs *Repositories) storesKey(r *repository) bool {
	return rs.e.level >= level.Safeguards && !r.ReadOnly && r.access != nil
}

// sealedKey returns what a worker stores in a repository, or nil. The current seal key alone seals it, because an earlier one may
// be in other hands.
func (rs *Repositories) sealedKey(r *repository) *metav1.SealedKey {
	if !rs.storesKey(r) {
		return nil
	}
	secret := recoverykey.RepositorySecretOf(rs.e.o.Sealer.Key())
	return &metav1.SealedKey{Id: secret.ID(), Content: secret.Seal(r.access.GetKey())}
}

// StoreKey makes sure that the recovery key opens a writable repository, and that the seal keys in retired no longer do.
func (rs *Repositories) StoreKey(ctx context.Context, name string, retired [][]byte) error {
	r, err := rs.find(name, true)
	if err != nil || !rs.storesKey(r) {
		return err
	}
	work := &metav1.OpenWork{SealedKey: rs.sealedKey(r)}
	for _, key := range retired {
		work.SealedKey.RetiredIds = append(work.SealedKey.RetiredIds, recoverykey.RepositorySecretOf(key).ID())
	}
	_, err = rs.e.Ask(ctx, name, &metav1.WorkSpec{Work: &metav1.WorkSpec_Open{Open: work}})
	return err
}

// recoverKey replaces the secrets of a recovery key in the settings of a repository that is not stored yet by the key that they open.
func (rs *Repositories) recoverKey(ctx context.Context, r *repository) error {
	if len(r.access.GetRecoverySecrets()) == 0 {
		return nil
	}
	probe := *r
	probe.ReadOnly = true
	opened, err := rs.open(ctx, &probe, &metav1.OpenWork{})
	if err != nil {
		return err
	}
	r.access = proto.CloneOf(r.access)
	r.access.RecoverySecrets = nil
	if key := opened.GetRepositoryKey(); key != nil { // a worker of the previous release has used the key beside the secrets
		r.access.Key = key
	}
	return nil
}
