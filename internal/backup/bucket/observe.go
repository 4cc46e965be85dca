package bucket

import "context"

type observerKey struct{}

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
