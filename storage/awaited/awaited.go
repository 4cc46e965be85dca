// Package awaited tracks what a call is waiting for, so that it can be shown to the user.
//
//	caller   ctx, call := awaited.Watch(ctx) … call.Now(ctx, 0) ──► "etcd"
//	callee   defer awaited.On(ctx, awaited.Named("etcd"))()
//
// A wait is reported from the call to On until its end function is called. On does nothing if the context does not come
// from Watch.
package awaited

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
)

// Name describes a wait by completing the sentence "waiting for …", or returns "" if nothing is known. It may query
// other daemons until ctx is done.
type Name func(ctx context.Context) string

// Named returns a constant Name.
func Named(name string) Name { return func(context.Context) string { return name } }

// listedMax is the maximum number of items that List names.
const listedMax = 5

// List formats items of one kind: "gateway a", "gateways a, b". It returns "" if there are none.
func List[T any](kind string, things []T, name func(T) string) string {
	if len(things) == 0 {
		return ""
	}
	var names []string
	for _, t := range things[:min(len(things), listedMax)] {
		names = append(names, name(t))
	}
	if len(things) > 1 {
		kind += "s"
	}
	text := kind + " " + strings.Join(names, ", ")
	if n := len(things) - listedMax; n > 0 {
		text += fmt.Sprintf(" and %d more", n)
	}
	return text
}

// Call tracks the waits of one call. It is safe for concurrent use.
type Call struct {
	mu     sync.Mutex
	things []*thing // oldest first
}

type thing struct {
	name  Name
	since time.Time
}

type callKey struct{}

// Watch returns a context under which On reports to the returned Call.
func Watch(ctx context.Context) (context.Context, *Call) {
	c := &Call{}
	return context.WithValue(ctx, callKey{}, c), c
}

// On records a wait, which lasts until end is called.
func On(ctx context.Context, name Name) (end func()) {
	c, _ := ctx.Value(callKey{}).(*Call)
	if c == nil {
		return func() {}
	}
	t := &thing{name: name, since: time.Now()}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.things = append(c.things, t)
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if i := slices.Index(c.things, t); i >= 0 {
			c.things = slices.Delete(c.things, i, i+1)
		}
	}
}

// Now describes the most recent wait that has lasted at least the given duration, or returns "" if there is none.
func (c *Call) Now(ctx context.Context, least time.Duration) string {
	if t := c.last(time.Now().Add(-least)); t != nil {
		return t.name(ctx)
	}
	return ""
}

func (c *Call) last(before time.Time) *thing {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, t := range slices.Backward(c.things) {
		if !t.since.After(before) {
			return t
		}
	}
	return nil
}
