package diskid

import (
	"bytes"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// Identity is the stored form of metav1.DiskIdentity. A nil *Identity means none. It is never modified.
type Identity struct {
	Serial      []byte   `json:"serial,omitempty"`
	Designators [][]byte `json:"designators,omitempty"`
}

// Stored converts a message, which may be nil.
func Stored(m *metav1.DiskIdentity) *Identity {
	if m == nil {
		return nil
	}
	return &Identity{m.GetSerial(), m.GetDesignators()}
}

// Message is the inverse of Stored.
func (id *Identity) Message() *metav1.DiskIdentity {
	if id == nil {
		return nil
	}
	return &metav1.DiskIdentity{Serial: id.Serial, Designators: id.Designators}
}

// Has reports whether one of the identity's descriptors has a designator.
func (id *Identity) Has(designator []byte) bool {
	return id != nil && slices.ContainsFunc(id.Designators, func(d []byte) bool {
		return len(d) > header && bytes.Equal(d[header:], designator)
	})
}

// Collides reports whether two identities share a designator. Hosts differ in which one they go by.
func (id *Identity) Collides(other *Identity) bool {
	return id != nil && slices.ContainsFunc(id.Designators, func(d []byte) bool {
		return len(d) > header && other.Has(d[header:])
	})
}
