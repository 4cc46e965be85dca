package bucket_test

import (
	"errors"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/testsupport/buckettest"
)

func TestDirectoryUnreadable(t *testing.T) {
	b, _ := newDirectory(t)
	must(t, b.Put(t.Context(), "x", []byte("data")))
	for errno, want := range map[unix.Errno]bool{unix.EIO: true, unix.EBADMSG: true, unix.ETIMEDOUT: false, unix.ENOTCONN: false, unix.ENOMEM: false} {
		bucket.FailReads(b, errno)
		_, err := b.Get(t.Context(), nil, "x", 0, 4)
		wantError(t, err, nil, errno.Error())
		if errors.Is(err, bucket.ErrUnreadable) != want {
			t.Errorf("%v: got %v", errno, err)
		}
	}
}

func TestS3Unreadable(t *testing.T) {
	p := buckettest.StartProxy(t, buckettest.StartServer(t))
	p.SetTimeout(time.Millisecond)
	b := open(t, p.NewConfig())
	must(t, b.Put(t.Context(), "x", randomBytes(1000)))
	for action, want := range map[buckettest.Action]bool{
		buckettest.Truncate: true, buckettest.InternalError: true, buckettest.SlowDown: false, buckettest.Deny: false, buckettest.NoBucket: false,
	} {
		p.SetHook(buckettest.Always(action))
		_, err := b.Get(t.Context(), nil, "x", 0, 1000)
		if err == nil || errors.Is(err, bucket.ErrUnreadable) != want {
			t.Errorf("%s: got %v", action, err)
		}
	}

	p.SetHook(buckettest.Always(buckettest.InternalError))
	if err := b.Create(t.Context(), "y", nil); err == nil || errors.Is(err, bucket.ErrUnreadable) {
		t.Errorf("a write fails with %v", err)
	}
	p.ResetCounters()
	_, err := b.Get(bucket.WithoutReadRetries(t.Context()), nil, "x", 0, 1000)
	wantError(t, err, bucket.ErrUnreadable, "HTTP 500")
	if n := p.Counters().Calls(); n != 1 {
		t.Errorf("%d requests without retries", n)
	}
}
