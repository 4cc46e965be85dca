package auth

import (
	"bytes"
	"context"
	"crypto/sha256"
	"reflect"
	"slices"

	"github.com/ashlar-storage/ashlar/internal/control/recoverykey"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// The disk key is replaced after each replacement of the seal key, in these steps:
//
//  1. The first term with the new seal key draws a disk key, and keeps the others as earlier keys (replaceExposedDiskKey).
//  2. An administrator saves a recovery key file, and verifies it with a separate command (DiskKeysSaved).
//  3. Each disk agent gives its disks the new key, and removes the earlier ones (disks.Host.Rekey).
//
// The invariant is that the cluster's keys and the last saved recovery key file each open every disk, at every moment:
//
//   - No usable key is forgotten. A disk that was off, unplugged or moved opens with an earlier key, and then takes step 3.
//   - No disk gets a key that has replaced another one before step 2, neither in step 3 nor when it is formatted.
//   - A restore merges the keys in the metadata with those on the machine's disk, and never makes a replaced key the current one.
//     If the cluster still lacks a disk's key, that disk is not changed, and the file brings the key back (CreateDiskKey).

const (
	diskKeyTable         = "diskkey"
	diskKeyRecord        = "key"
	diskKeyPlace         = "disk key"
	earlierDiskKeysPlace = "earlier disk keys"
)

// DiskKey is the record of the cluster's disk keys. It is immutable.
type DiskKey struct {
	// Sum is the SHA-256 of the current key, which identifies it even if the seal key is lost.
	Sum    []byte `json:"sum"`
	Sealed []byte `json:"sealed"`
	// Earlier has the keys that were replaced, sealed, or is nil.
	Earlier []byte `json:"earlier,omitempty"`
	// Unsaved means that no recovery key file is known to have all keys.
	Unsaved bool `json:"unsaved,omitempty"`
	// Unverified means that the key was restored from a file without a check line, while no disk could confirm it.
	Unverified bool `json:"unverified,omitempty"`
}

// ErrDiskKeyMissing rejects a call that needs the key of the existing encrypted disks.
var ErrDiskKeyMissing = apierr.New(apierr.Precondition, "the cluster has lost the key of its encrypted disks: "+
	"restore it from the recovery key file with ashlar metadata restore-disk-key FILE")

var errOtherDiskKey = apierr.New(apierr.Exists, "the cluster's disks are encrypted with another disk key: "+
	"use the newest recovery key file, and compare a typed copy with its original")

func (c *Credentials) storedDiskKey() *DiskKey {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.mu.diskKey
}

// DiskKeys returns the disk keys, or nil if there are none or they cannot be unsealed. It also reports whether they are unsaved.
func (c *Credentials) DiskKeys() (keys recoverykey.DiskKeys, unsaved bool) {
	k := c.storedDiskKey()
	keys = c.unseal(k)
	return keys, keys != nil && k.Unsaved
}

// unseal returns the keys in a record, or nil. k may be nil.
func (c *Credentials) unseal(k *DiskKey) recoverykey.DiskKeys {
	if k == nil || c.o.Sealer == nil {
		return nil
	}
	key, err := c.o.Sealer.Open(k.Sealed, diskKeyPlace)
	if err != nil {
		return nil
	}
	earlier, _ := c.o.Sealer.Open(k.Earlier, earlierDiskKeysPlace) // empty before the first replacement
	return recoverykey.SplitDiskKeys([]byte(key + earlier))
}

// sealDiskKeys returns the record of keys that are unsaved.
func (c *Credentials) sealDiskKeys(keys recoverykey.DiskKeys) *DiskKey {
	k := &DiskKey{Sum: sumOf(keys[0]), Sealed: c.o.Sealer.Seal(string(keys[0]), diskKeyPlace), Unsaved: true}
	if len(keys) > 1 {
		k.Earlier = c.o.Sealer.Seal(string(keys.Earlier().Bytes()), earlierDiskKeysPlace)
	}
	return k
}

func sumOf(key []byte) []byte {
	sum := sha256.Sum256(key)
	return sum[:]
}

// DiskKeyRequest asks for a disk key. See metav1.CreateDiskKeyRequest.
type DiskKeyRequest struct {
	// Keys is nil for a random key.
	Keys              recoverykey.DiskKeys
	Verified, Unsaved bool
	// InUse is true if encrypted disks are known to depend on a disk key, and Disks are those that machines report.
	InUse bool
	Disks ReportedKeys
}

// ReportedKeys has the ids of the passphrases that open the mounted disks, by LUKS UUID.
type ReportedKeys map[string]string

// Opened returns the number of disks that one of the keys opens.
func (r ReportedKeys) Opened(keys recoverykey.DiskKeys) (n int) {
	for uuid, id := range r {
		if slices.ContainsFunc(keys.Passphrases(uuid), func(p string) bool { return recoverykey.PassphraseID(p) == id }) {
			n++
		}
	}
	return n
}

// CreateDiskKey adds the given keys to those of the cluster or, without any, draws one unless the cluster has a usable one. It
// returns the new record, or nil if nothing has changed.
func (c *Credentials) CreateDiskKey(ctx context.Context, q DiskKeyRequest) (k *DiskKey, err error) {
	for _, key := range q.Keys {
		if len(key) != recoverykey.DiskKeySize {
			return nil, apierr.New(apierr.Invalid, "a disk key has %d bytes, but this one has %d", recoverykey.DiskKeySize, len(key))
		}
	}
	err = c.update(ctx, func(x *metastore.Tx) (err error) {
		if c.State().Access == AccessOpen {
			return errOpen
		}
		if _, err := c.ClusterKey(); err != nil {
			return err
		}
		old := c.storedDiskKey()
		switch {
		case q.Keys != nil:
			k, err = c.withDiskKeys(old, q)
		case c.unseal(old) != nil:
		case q.InUse:
			err = ErrDiskKeyMissing
		default:
			k = c.sealDiskKeys(recoverykey.DiskKeys{recoverykey.NewDiskKey()})
		}
		if k != nil {
			c.putDiskKey(x, k)
			c.copyToState(x, k)
		}
		return err
	})
	return k, err
}

// withDiskKeys returns a record with the keys of old, which may be nil, and those of a request. It returns nil if none is new.
func (c *Credentials) withDiskKeys(old *DiskKey, q DiskKeyRequest) (k *DiskKey, err error) {
	have := c.unseal(old)
	all := have.Merge(q.Keys)
	if all.Equal(have) {
		return nil, nil
	}
	opens := q.Disks.Opened(q.Keys) > 0
	recorded := old != nil && bytes.Equal(old.Sum, sumOf(q.Keys[0]))
	verified := q.Verified || len(q.Keys) > 1 || opens || recorded // only a file with a check line has several keys
	// A reinstalled machine needs the key before it can report a disk, so a key that nothing contradicts is accepted.
	contradicted := len(q.Disks) > 0 || old != nil && !old.Unverified && (have != nil || q.InUse)
	if !verified && contradicted {
		return nil, errOtherDiskKey
	}
	if len(have) == 1 && q.Disks.Opened(have) == 0 && (opens || verified && old.Unverified) { // the cluster's key was mistyped
		all = q.Keys.Merge(have)
	}
	k = c.sealDiskKeys(all)
	k.Unsaved = q.Unsaved || len(all) > 1 // disks would drop the earlier keys, and this file may be a temporary copy
	k.Unverified = !verified && q.InUse
	return k, nil
}

// DiskKeysSaved notes that a recovery key file has the keys, unless the cluster has others by now.
func (c *Credentials) DiskKeysSaved(ctx context.Context, keys recoverykey.DiskKeys) error {
	return c.update(ctx, func(x *metastore.Tx) error {
		if have, unsaved := c.DiskKeys(); unsaved && have.Equal(keys) {
			k := *c.storedDiskKey()
			k.Unsaved = false
			c.putDiskKey(x, &k)
		}
		return nil
	})
}

// replaceExposedDiskKey takes step 1 if an earlier seal key has sealed the disk key.
func (c *Credentials) replaceExposedDiskKey(ctx context.Context) error {
	return c.update(ctx, func(x *metastore.Tx) error {
		keys, _ := c.DiskKeys()
		if keys == nil || !c.o.Sealer.Exposed(string(keys[0])) {
			return nil
		}
		k := c.sealDiskKeys(recoverykey.DiskKeys{recoverykey.NewDiskKey()}.Merge(keys))
		c.o.Log.Warn("replacing the disk key: the disks get the new one when a recovery key file has been verified")
		c.putDiskKey(x, k)
		c.copyToState(x, k)
		return nil
	})
}

func (c *Credentials) putDiskKey(x *metastore.Tx, k *DiskKey) {
	x.Put(diskKeyTable, diskKeyRecord, k)
	x.Apply(func() { c.mu.diskKey = k })
}

// copyToState makes the State carry the keys to the metaservers' disks.
func (c *Credentials) copyToState(x *metastore.Tx, k *DiskKey) {
	s := c.State().next(c.o.Now())
	copied := &DiskKey{Sum: k.Sum, Sealed: k.Sealed, Earlier: k.Earlier}
	if !reflect.DeepEqual(s.DiskKey, copied) {
		s.DiskKey = copied
		c.put(x, s)
	}
}

// adoptDiskKey adds the keys on this machine's disk if the metadata is older than they are.
func (c *Credentials) adoptDiskKey(ctx context.Context, kept *State) error {
	return c.update(ctx, func(x *metastore.Tx) error {
		old := c.storedDiskKey()
		if kept.DiskKey == nil || old != nil && kept.Revision <= c.State().Revision {
			return nil
		}
		have := c.unseal(old)
		all := c.unseal(kept.DiskKey).Merge(have) // perhaps with an earlier seal key
		var k DiskKey
		switch {
		case all == nil && (old == nil || !bytes.Equal(old.Sum, kept.DiskKey.Sum)):
			k = *kept.DiskKey
			k.Unsaved = true
		case all.Equal(have):
			return nil
		default:
			k = *c.sealDiskKeys(all)
		}
		c.o.Log.Warn("the metadata is older than the disk key: adopting this machine's copy")
		c.putDiskKey(x, &k)
		return nil
	})
}

// publishDiskKey updates the copy in the State. It is outdated after the seal key was replaced, and missing in an old
// State.
func (c *Credentials) publishDiskKey(ctx context.Context) error {
	return c.update(ctx, func(x *metastore.Tx) error {
		if k := c.storedDiskKey(); k != nil {
			c.copyToState(x, k)
		}
		return nil
	})
}
