package repository

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/control/recoverykey"
)

const (
	// sealedKeyDir is the directory of a cluster that has the repository's key, once for each of its seal keys.
	sealedKeyDir = "/key/"
	sealedKeyMax = 1 << 10
)

// ParseAnyKey reads a key file, or a recovery key file. It returns the key of the former, or the secrets of the latter for
// KeyOf.
func ParseAnyKey(text []byte) (key []byte, secrets [][]byte, err error) {
	own, err := ParseKey(text)
	if err == nil {
		return own[:], nil, nil
	}
	switch recovery, recoveryErr := recoverykey.Parse(text); {
	case recoveryErr == nil && recovery.Cluster != [16]byte{}:
		return nil, recovery.RepositorySecrets(), nil
	case recoveryErr != nil && !errors.Is(recoveryErr, recoverykey.ErrNotAKey):
		return nil, nil, recoveryErr
	}
	return nil, nil, err
}

// StoreSealedKey stores the repository's key as a cluster has sealed it, unless it is there. It then deletes the ones with the
// ids in retired, where the bucket allows it.
func (r *Repository) StoreSealedKey(ctx context.Context, cluster, id string, sealed []byte, retired []string) error {
	if err := checkNames([]string{cluster, id}); err != nil {
		return err
	}
	dir := cluster + sealedKeyDir
	stored, err := r.bucket.Get(ctx, nil, dir+id, 0, sealedKeyMax)
	if err != nil && !errors.Is(err, bucket.ErrNotFound) && !errors.Is(err, bucket.ErrUnreadable) {
		return err
	}
	if !bytes.Equal(stored, sealed) {
		if err := r.bucket.Put(ctx, dir+id, sealed); err != nil {
			return err
		}
	}
	if len(retired) == 0 {
		return nil
	}
	ids, err := r.listNames(ctx, dir)
	if err != nil {
		return err
	}
	return r.deleteIfAllowed(ctx, dir, slices.DeleteFunc(ids, func(other string) bool { return other == id || !slices.Contains(retired, other) }))
}

var errNoSealedKey = fmt.Errorf("%w: the location has no key that this recovery key opens. Check the location, and use the newest recovery key file "+
	"of a cluster that has written to the repository since release 0.7.0, or the repository's own key file", ErrWrongKey)

// KeyOf returns the key of the repository in a bucket: the one that the secrets of a recovery key open or, without any, the given
// one. If the sealed key was deleted or overwritten, it tries the versions of the bucket.
func KeyOf(ctx context.Context, b bucket.Bucket, given []byte, secrets [][]byte) (Key, error) {
	if len(secrets) == 0 {
		return KeyFromBytes(given)
	}
	key, err := findSealedKey(ctx, b, secrets)
	if !errors.Is(err, errNoSealedKey) {
		return key, err
	}
	versions, _ := bucket.OpenVersions(ctx, b, time.Time{}) // many access keys may not list them
	if versions == nil {
		return key, err
	}
	return findSealedKey(ctx, versions, secrets)
}

func findSealedKey(ctx context.Context, b bucket.Bucket, secrets [][]byte) (Key, error) {
	clusters, err := (&Repository{bucket: b}).hexDirs(ctx, "")
	if err != nil {
		return Key{}, err
	}
	for _, cluster := range clusters {
		for _, secret := range secrets {
			s := recoverykey.RepositorySecret(secret)
			sealed, err := b.Get(ctx, nil, cluster+sealedKeyDir+s.ID(), 0, sealedKeyMax)
			if err != nil && !errors.Is(err, bucket.ErrNotFound) {
				return Key{}, err
			}
			if key, err := s.Open(sealed); err == nil {
				return KeyFromBytes(key)
			}
		}
	}
	return Key{}, errNoSealedKey
}
