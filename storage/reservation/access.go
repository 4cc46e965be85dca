package reservation

import "context"

// accessKey is the context key of WithAccess.
type accessKey struct{}

// bound is a context created by WithAccess.
type bound struct {
	context.Context
	access uint64
}

// Value implements context.Context.
func (b *bound) Value(key any) any {
	if key == (accessKey{}) {
		return b
	}
	return b.Context.Value(key)
}

// WithAccess binds all I/O under the context to the access generation of the state that permitted it. The I/O is never
// sent under a higher generation. It fails instead, so that the caller checks it again. access must not be 0.
func WithAccess(ctx context.Context, access uint64) context.Context {
	return &bound{ctx, access}
}

// AccessOf returns the access generation that a context is bound to, 0 when it is not bound.
func AccessOf(ctx context.Context) uint64 {
	if b, ok := ctx.Value(accessKey{}).(*bound); ok {
		return b.access
	}
	return 0
}

// Exempt unbinds a context, for I/O that no reservation of the logical unit can block.
func Exempt(ctx context.Context) context.Context { return &bound{ctx, 0} }

// Unbound unbinds a context, for I/O on another logical unit, which is checked against that unit's state.
func Unbound(ctx context.Context) context.Context { return &bound{ctx, 0} }
