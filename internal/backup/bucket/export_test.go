package bucket

import (
	"context"
	"net"
	"net/http"
	"os"
	"time"
)

// Hurry shortens the waits of an S3 bucket and the pages of its listings.
func Hurry(b Bucket, stall time.Duration) {
	s := b.(*s3Bucket)
	s.limits.backoff = time.Millisecond
	s.limits.backoffMax = 2 * time.Millisecond
	s.limits.stall = stall
	s.pageSize = 3
}

// SetDial replaces the network of an S3 bucket.
func SetDial(b Bucket, dial func(ctx context.Context, network, address string) (net.Conn, error)) {
	b.(*s3Bucket).transport.(*http.Transport).DialContext = dial
}

// SetSystem makes a directory read fstab and the mount table below root.
func SetSystem(b Bucket, root string) { b.(*directory).system.Root = root }

// RefuseMoves makes the first ways in which a directory creates an object fail.
func RefuseMoves(b Bucket, errs ...error) {
	for i, err := range errs {
		b.(*directory).exclusiveMoves[i] = func(*os.Root, string, string) error { return err }
	}
}

// FailReads makes a directory fail the reads of all files.
func FailReads(b Bucket, err error) {
	b.(*directory).readAt = func(f *os.File, _ []byte, _ int64) (int, error) {
		return 0, &os.PathError{Op: "read", Path: f.Name(), Err: err}
	}
}
