// Package bucket stores named, immutable objects in an S3 bucket or a directory.
package bucket

import (
	"context"
	"errors"
	"time"
)

// Bucket is a set of objects. Names are relative to the configured prefix, with "/" between their parts. An object
// appears completely or not at all, and is durable when the call returns. All methods retry temporary failures for a
// bounded time, and are safe for concurrent use. A call that fails may still take effect, even later.
type Bucket interface {
	// Put stores an object. data is borrowed until the call returns.
	Put(ctx context.Context, name string, data []byte) error
	// Create is like Put, but returns ErrExists if the object exists, even from an earlier attempt of the same call.
	Create(ctx context.Context, name string, data []byte) error
	// Get appends up to length bytes from offset to dst. It returns fewer only at the end of the object.
	Get(ctx context.Context, dst []byte, name string, offset, length int64) ([]byte, error)
	// List calls f for each object below dir, which is empty or ends in "/". Unless recursive is set, it reports a
	// subdirectory as one Object whose name ends in "/". Names are complete, and in no particular order.
	List(ctx context.Context, dir string, recursive bool, f func(Object) error) error
	// ListAfter calls f for each object directly in dir whose name sorts after dir+after, in no particular order. In S3,
	// the objects before that cost nothing.
	ListAfter(ctx context.Context, dir, after string, f func(Object) error) error
	// Delete deletes an object. A missing object is not an error.
	Delete(ctx context.Context, name string) error
}

// Object is an entry of a listing.
type Object struct {
	Name     string
	Size     int64
	Modified time.Time
}

// The errors that a retry does not fix. They are wrapped in a text that names the cause. Any other error is temporary.
var (
	ErrNotFound = errors.New("the object does not exist")
	ErrExists   = errors.New("the object exists already")
	ErrNoBucket = errors.New("the bucket does not exist")
	ErrDenied   = errors.New("access denied")
	ErrFull     = errors.New("no space left")
)
