package auth

import (
	"bytes"
	"context"
	"crypto/sha256"
	"reflect"

	"github.com/ashlar-storage/ashlar/internal/control/recoverykey"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

const (
	diskKeyTable  = "diskkey"
	diskKeyRecord = "key"
	diskKeyPlace  = "disk key"
)

// DiskKey is the record of the cluster's disk key. It is immutable.
type DiskKey struct {
	// Sum is the SHA-256 of the key, which identifies it even if the seal key is lost.
	Sum    []byte `json:"sum"`
	Sealed []byte `json:"sealed"`
	// Unsaved means that no recovery key file is known to have the key.
	Unsaved bool `json:"unsaved,omitempty"`
}

// ErrDiskKeyMissing rejects a call that needs the key of the existing encrypted disks.
var ErrDiskKeyMissing = apierr.New(apierr.Precondition, "the cluster has lost the key of its encrypted disks: "+
	"restore it from the recovery key file with ashlar metadata restore-disk-key FILE")

func (c *Credentials) storedDiskKey() *DiskKey {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.mu.diskKey
}

// DiskKey returns the disk key, or nil if there is none or it cannot be unsealed.
func (c *Credentials) DiskKey() []byte { return c.unseal(c.storedDiskKey()) }

// unseal returns the key in a record, or nil. k may be nil.
func (c *Credentials) unseal(k *DiskKey) []byte {
	if k == nil || c.o.Sealer == nil {
		return nil
	}
	key, err := c.o.Sealer.Open(k.Sealed, diskKeyPlace)
	if err != nil {
		return nil
	}
	return []byte(key)
}

func (c *Credentials) sealDiskKey(key []byte) *DiskKey {
	sum := sha256.Sum256(key)
	return &DiskKey{Sum: sum[:], Sealed: c.o.Sealer.Seal(string(key), diskKeyPlace)}
}

// CreateDiskKey stores the given key, or a random one if it is empty, unless the cluster has a usable one. inUse is true if
// encrypted disks are known to depend on a disk key.
func (c *Credentials) CreateDiskKey(ctx context.Context, given []byte, inUse bool) (created bool, err error) {
	if len(given) != 0 && len(given) != recoverykey.DiskKeySize {
		return false, apierr.New(apierr.Invalid, "a disk key has %d bytes, but this one has %d", recoverykey.DiskKeySize, len(given))
	}
	sum := sha256.Sum256(given)
	err = c.update(ctx, func(x *metastore.Tx) error {
		if c.State().Access == AccessOpen {
			return errOpen
		}
		if _, err := c.ClusterKey(); err != nil {
			return err
		}
		old := c.storedDiskKey()
		usable := c.unseal(old) != nil
		differs := len(given) > 0 && old != nil && !bytes.Equal(old.Sum, sum[:])
		var k *DiskKey
		switch {
		case differs && (usable || inUse):
			return apierr.New(apierr.Exists, "the cluster's disks are encrypted with another disk key: use the newest recovery key file")
		case usable:
			return nil
		case len(given) > 0:
			k = c.sealDiskKey(given)
		case inUse:
			return ErrDiskKeyMissing
		default:
			k = c.sealDiskKey(recoverykey.NewDiskKey())
			k.Unsaved = true
		}
		c.putDiskKey(x, k)
		c.copyToState(x, k)
		created = true
		return nil
	})
	return created, err
}

// DiskKeyUnsaved reports whether the cluster has a usable disk key that no recovery key file is known to have.
func (c *Credentials) DiskKeyUnsaved() bool {
	k := c.storedDiskKey()
	return k != nil && k.Unsaved && c.unseal(k) != nil
}

// ExportDiskKey returns the disk key for a recovery key file, or nil if there is no usable one.
func (c *Credentials) ExportDiskKey(ctx context.Context) (key []byte, err error) {
	err = c.update(ctx, func(x *metastore.Tx) error {
		k := c.storedDiskKey()
		key = c.unseal(k)
		if key != nil && k.Unsaved {
			c.putDiskKey(x, &DiskKey{Sum: k.Sum, Sealed: k.Sealed})
		}
		return nil
	})
	return key, err
}

func (c *Credentials) putDiskKey(x *metastore.Tx, k *DiskKey) {
	x.Put(diskKeyTable, diskKeyRecord, k)
	x.Apply(func() { c.mu.diskKey = k })
}

// copyToState makes the State carry the key to the metaservers' disks.
func (c *Credentials) copyToState(x *metastore.Tx, k *DiskKey) {
	s := c.State().next(c.o.Now())
	copied := &DiskKey{Sum: k.Sum, Sealed: k.Sealed}
	if !reflect.DeepEqual(s.DiskKey, copied) {
		s.DiskKey = copied
		c.put(x, s)
	}
}

// publishDiskKey updates the copy in the State. It is outdated after the seal key was replaced, and missing if an earlier
// release has written the State.
func (c *Credentials) publishDiskKey(ctx context.Context) error {
	return c.update(ctx, func(x *metastore.Tx) error {
		if k := c.storedDiskKey(); k != nil {
			c.copyToState(x, k)
		}
		return nil
	})
}

// adoptDiskKey stores the key on this machine's disk if the metadata is older than that key.
func (c *Credentials) adoptDiskKey(ctx context.Context, kept *State) error {
	return c.update(ctx, func(x *metastore.Tx) error {
		old := c.storedDiskKey()
		if kept.DiskKey == nil || old != nil && (kept.Revision <= c.State().Revision || bytes.Equal(old.Sum, kept.DiskKey.Sum)) {
			return nil
		}
		k := *kept.DiskKey
		if key := c.unseal(&k); key != nil { // perhaps with an earlier seal key
			k = *c.sealDiskKey(key)
		}
		k.Unsaved = true
		c.o.Log.Warn("the metadata is older than the disk key: adopting this machine's copy")
		c.putDiskKey(x, &k)
		return nil
	})
}
