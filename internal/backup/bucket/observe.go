package bucket

import "context"

type (
	observerKey     struct{}
	callObserverKey struct{}
)

// WithRetryObserver returns a context whose calls pass the error of each attempt that they retry to f. Calls to f may be
// concurrent.
func WithRetryObserver(ctx context.Context, f func(error)) context.Context {
	return context.WithValue(ctx, observerKey{}, f)
}

func observeRetry(ctx context.Context, err error) {
	if f, ok := ctx.Value(observerKey{}).(func(error)); ok {
		f(err)
	}
}

// WithCallObserver returns a context whose calls of a directory call begin, and its result when the file system has
// responded. On a hung mount, that is after the call has failed, or never. Calls to both may be concurrent.
func WithCallObserver(ctx context.Context, begin func() (end func())) context.Context {
	return context.WithValue(ctx, callObserverKey{}, begin)
}

func observeCall(ctx context.Context) (end func()) {
	if begin, ok := ctx.Value(callObserverKey{}).(func() func()); ok {
		return begin()
	}
	return func() {}
}
