package site

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// Cluster is a connection to a cluster. It lists each kind of object once, so it serves one Show or one Plan.
type Cluster struct {
	Admin metav1.AdminClient
	Trust metav1.TrustClient
	// Timeout bounds the listing of one kind.
	Timeout time.Duration
	// Note receives remarks for the user.
	Note func(format string, args ...any)
	// Pending receives the gateways and copysets that a change has not reached yet. Run may call it concurrently.
	Pending func(gateways []string, copysets []uint64)

	state object
}

// load returns the cluster's objects of a kind.
func (c *Cluster) load(ctx context.Context, k *kind) (*section, error) {
	if s := c.state.sections[k.section]; s != nil {
		return s, nil
	}
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	s := c.state.open(k)
	if err := k.list(ctx, c, s); err != nil {
		delete(c.state.sections, k.section)
		return nil, err
	}
	return s, nil
}

// mayNotList reports whether the caller lacks a right. In a cluster that is not closed, the caller may have no credentials.
func mayNotList(err error) bool {
	return status.Code(err) == codes.PermissionDenied || status.Code(err) == codes.Unauthenticated
}

// call is what a table needs to make one change.
type call struct {
	*Cluster
	// object is that of the file, or of the cluster for a removal.
	*object
	file *File
	// have is the object in the cluster, or nil.
	have *object
	// changed has the keys that differ from the cluster, or from their initial values.
	changed   map[string]bool
	confirmed bool
}

// ifChanged returns a pointer to the value of a key that has changed, or nil.
func ifChanged[T any](c *call, key string, value T) *T {
	if !c.changed[key] {
		return nil
	}
	return &value
}

// pending passes on what the reply to a change of a target says is pending.
func (c *call) pending(t *metav1.Target, err error) error {
	c.Pending(t.GetPendingGateways(), t.GetPendingCopysets())
	return err
}

// errOf drops the reply of a call.
func errOf[T any](_ T, err error) error { return err }
