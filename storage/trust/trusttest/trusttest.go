// Package trusttest creates cluster machines for tests.
package trusttest

import (
	"crypto/rand"
	"fmt"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Cluster is a certificate authority and the initial state of its machines.
type Cluster struct {
	ID        [16]byte
	Authority *trust.Authority
	State     *metav1.TrustState
	// Former are the predecessors of Authority, the newest first.
	Former   [][]byte
	machines int
}

// New creates a cluster with the given access mode.
func New(t testing.TB, access metav1.Access) *Cluster {
	t.Helper()
	c := &Cluster{}
	_, _ = rand.Read(c.ID[:]) // it never fails
	var err error
	if c.Authority, err = trust.NewAuthority(c.ID, nil, time.Now()); err != nil {
		t.Fatal(err)
	}
	c.State = &metav1.TrustState{Revision: 1, ClusterId: c.ID[:], Access: access, Authorities: [][]byte{c.Authority.Certificate.Raw}}
	return c
}

// Closed creates a closed cluster.
func Closed(t testing.TB) *Cluster { return New(t, metav1.Access_ACCESS_CLOSED) }

// Dir creates a machine whose certificate was signed at the given time, and returns the directory of its Identity.
func (c *Cluster) Dir(t testing.TB, at time.Time, roles ...trust.Role) string {
	t.Helper()
	c.machines++
	name := fmt.Sprintf("machine-%d", c.machines)
	r, err := trust.NewRequest(name)
	if err != nil {
		t.Fatal(err)
	}
	der, err := c.Authority.Sign(r.GetRequest(), trust.Machine{ID: trust.NewID(), Name: name, Roles: roles}, c.ID, at)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := r.Save(dir, &metav1.JoinReply{Certificate: der, Trust: c.State, Lineage: append([][]byte{c.Authority.Certificate.Raw}, c.Former...)}); err != nil {
		t.Fatal(err)
	}
	return dir
}

// Machine creates a machine and opens its Identity.
func (c *Cluster) Machine(t testing.TB, roles ...trust.Role) *trust.Identity {
	t.Helper()
	i, err := trust.Open(c.Dir(t, time.Now(), roles...), roles[0], nil)
	if err != nil {
		t.Fatal(err)
	}
	return i
}
