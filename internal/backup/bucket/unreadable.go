package bucket

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"syscall"

	"golang.org/x/sys/unix"
)

// ErrUnreadable means that the storage has responded to a Get with a failure. That is how storage with checksums reports
// damaged data, but also how a failing disk or server looks, so the error alone says nothing about the object. A timeout,
// a failure to connect and a request to slow down are never ErrUnreadable.
var ErrUnreadable = errors.New("the storage cannot read the data")

type singleReadKey struct{}

// WithoutReadRetries returns a context in which a Get returns ErrUnreadable after one attempt.
func WithoutReadRetries(ctx context.Context) context.Context {
	return context.WithValue(ctx, singleReadKey{}, true)
}

func retriesReads(ctx context.Context) bool { return ctx.Value(singleReadKey{}) == nil }

// explainFileRead returns ErrUnreadable for the errors with which disks and file systems report damage, and otherwise err.
func explainFileRead(err error) error {
	errno, _ := errors.AsType[unix.Errno](err)
	switch errno {
	case unix.EIO, unix.EBADMSG, unix.EUCLEAN, unix.EILSEQ, unix.ENODATA:
		return fmt.Errorf("%w: %s", ErrUnreadable, errno.Error())
	default:
		return err
	}
}

// explainRead returns ErrUnreadable if the server has failed a GET or ended its reply early, and otherwise err.
func (b *s3Bucket) explainRead(err error) error {
	failed := isClosed(err) && connectError(err) == nil
	if r, ok := errors.AsType[*reply](err); ok {
		// MinIO reports an object with too many bad shards as 503 SlowDownRead, and overload as SlowDown.
		failed = r.status >= 500 && r.status != http.StatusGatewayTimeout && r.code != "SlowDown" && !r.fromProxy
	}
	if !failed {
		return err
	}

	f := b.explain(err)
	if f.retry {
		f.kind = ErrUnreadable
	}
	return f
}

// isClosed reports whether the peer has closed the connection.
func isClosed(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}
