package bucket_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/testsupport/buckettest"
)

func TestS3RandomFaults(t *testing.T) {
	p := buckettest.StartProxy(t, buckettest.StartServer(t))
	p.SetTimeout(time.Millisecond)
	p.SetHook(buckettest.Random(1, 0.3))
	b := open(t, p.NewConfig())
	var names []string
	for i := range 100 {
		name := fmt.Sprintf("d/%02d", i)
		data := randomBytes(1000 + i)
		must(t, b.Put(t.Context(), name, data))
		wantObject(t, b, name, data)
		names = append(names, name)
	}
	wantList(t, b, "d/", true, names...)
	if actions := p.Actions(); len(actions) != 7 {
		t.Errorf("not all faults occurred: %v", actions)
	}
}

func TestS3LastingFaults(t *testing.T) {
	ctx := t.Context()
	p := buckettest.StartProxy(t, buckettest.StartServer(t))
	p.SetTimeout(time.Millisecond)
	b := open(t, p.NewConfig())
	data := randomBytes(1000)
	must(t, b.Put(ctx, "x", data))
	put := func() error { return b.Put(ctx, "new", data) }
	get := func() error { _, err := b.Get(ctx, nil, "x", 0, 1000); return err }
	for _, c := range []struct {
		action   buckettest.Action
		call     func() error
		kind     error
		text     string
		requests int
	}{
		{buckettest.SlowDown, put, nil, "overloaded (HTTP 503 SlowDown", 8},
		{buckettest.FlipUpload, put, nil, "damaged", 8},
		{buckettest.Full, put, bucket.ErrFull, "quota", 1},
		{buckettest.Truncate, get, nil, "before the reply was complete", 8},
		{buckettest.Truncate, func() error { return b.List(ctx, "", true, nil) }, nil, "before the reply was complete", 8},
		{buckettest.DenyDelete, func() error { return b.Delete(ctx, "x") }, bucket.ErrDenied, "permissions", 1},
		{buckettest.Late, put, nil, "closed the connection", 8},
	} {
		p.ResetCounters()
		p.SetHook(buckettest.Always(c.action))
		wantError(t, c.call(), c.kind, c.text)
		if n := p.Counters().Calls(); n != c.requests {
			t.Errorf("%s: %d requests, want %d", c.action, n, c.requests)
		}
	}
	p.SetHook(buckettest.Always(buckettest.FlipDownload))
	if got, err := b.Get(ctx, nil, "x", 0, 1000); err != nil || bytes.Equal(got, data) {
		t.Errorf("no bit was flipped: %v", err)
	}
	wantList(t, b, "", true, "x")
	if n := p.LandLate(); n != 8 {
		t.Errorf("%d late requests, want 8", n)
	}
	p.SetHook(nil)
	wantObject(t, b, "new", data)

	var created atomic.Bool
	p.SetAfter(func(r buckettest.Request, status int) {
		created.Store(created.Load() || r.Op == buckettest.Create && status == 200)
	})
	p.SetHook(func(r buckettest.Request) buckettest.Action {
		return map[buckettest.Op]buckettest.Action{buckettest.Create: buckettest.LoseReply}[r.Op]
	})
	wantError(t, b.Create(ctx, "reply-lost", data), bucket.ErrExists, "")
	if !created.Load() {
		t.Error("the second hook did not see the reply")
	}
}

func TestS3WrongSettings(t *testing.T) {
	t.Setenv(buckettest.ServerVariable, "") // other servers accept any region, or create missing buckets
	server := buckettest.StartServer(t)
	for _, c := range []struct {
		change func(*bucket.Config)
		kind   error
		text   string
	}{
		{func(c *bucket.Config) { c.AccessKeyID = "other" }, bucket.ErrDenied, "does not know the access key"},
		{func(c *bucket.Config) { c.AccessKeySecret += "x" }, bucket.ErrDenied, "secret does not match"},
		{func(c *bucket.Config) { c.Region = "eu-west-1" }, bucket.ErrDenied, "in the region us-east-1, not eu-west-1"},
		{func(c *bucket.Config) { c.URL = "s3://missing" }, bucket.ErrNoBucket, "create it"},
		{func(c *bucket.Config) { c.Endpoint = strings.Replace(c.Endpoint, "http", "https", 1) }, bucket.ErrDenied, "does not use HTTPS"},
	} {
		t.Run(c.text, func(t *testing.T) {
			config := server.NewConfig()
			c.change(&config)
			b := open(t, config)
			_, err := b.Get(t.Context(), nil, "x", 0, 1)
			for _, err := range []error{err, b.Create(t.Context(), "x", nil), b.List(t.Context(), "", true, nil), b.Put(t.Context(), "x", make([]byte, 1000))} {
				wantError(t, err, c.kind, c.text)
				if text := err.Error(); len(text) > 200 || strings.Contains(text, server.AccessKeySecret) || strings.Contains(text, "operation error") {
					t.Errorf("not for a user: %s", text)
				}
			}
		})
	}
}

func TestMemoryFaults(t *testing.T) {
	m := buckettest.NewMemory()
	broken := errors.New("broken")
	faults := map[string]buckettest.Fault{
		"before": {Err: broken}, "after": {Err: broken, After: true}, "late": {Err: broken, Late: true}, "slow": {Delay: time.Hour},
	}
	m.SetHook(func(c buckettest.Call) buckettest.Fault { return faults[c.Name] })
	for _, name := range []string{"before", "after", "late"} {
		wantError(t, m.Put(t.Context(), name, []byte("xy")), broken, name)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	wantError(t, m.Put(ctx, "slow", nil), context.DeadlineExceeded, "")
	wantList(t, m, "", true, "after")
	m.LandLate()
	wantList(t, m, "", true, "after", "late")
	if got := m.Counters(); got != (buckettest.Counters{Puts: 4, Lists: 2, BytesWritten: 4}) {
		t.Errorf("counters: %+v", got)
	}
}
