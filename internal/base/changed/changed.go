// Package changed carries, in a context, whether calls have changed the cluster's metadata. The store notes it for the metaserver,
// which sends it to its caller under Key, and clients note it for the command that has made the calls.
package changed

import (
	"context"
	"strconv"
	"sync/atomic"
)

// Key is the gRPC trailer, and the HTTP header, with "true" or "false".
const Key = "ashlar-changed"

// Tracker collects the outcomes of calls. It is safe for concurrent use.
type Tracker struct{ known, changed atomic.Bool }

type trackerKey struct{}

// Track returns a context whose outcomes go to a new Tracker.
func Track(ctx context.Context) (context.Context, *Tracker) {
	t := &Tracker{}
	return context.WithValue(ctx, trackerKey{}, t), t
}

// Of returns the Tracker of a context, or nil.
func Of(ctx context.Context) *Tracker {
	t, _ := ctx.Value(trackerKey{}).(*Tracker)
	return t
}

// Note adds an outcome. t may be nil.
func (t *Tracker) Note(changed bool) {
	if t == nil {
		return
	}
	if changed {
		t.changed.Store(true)
	}
	t.known.Store(true)
}

// Read adds the outcomes in the values of Key. t may be nil.
func (t *Tracker) Read(values []string) {
	for _, v := range values {
		t.Note(v != "false")
	}
}

// Result reports whether any outcome was a change, and whether there was an outcome at all. t may be nil.
func (t *Tracker) Result() (changed, known bool) {
	if t == nil {
		return false, false
	}
	return t.changed.Load(), t.known.Load()
}

// Values returns the result as values of Key, which are none if it is not known.
func (t *Tracker) Values() []string {
	if changed, known := t.Result(); known {
		return []string{strconv.FormatBool(changed)}
	}
	return nil
}
