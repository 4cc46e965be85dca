package bucket_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/testsupport/buckettest"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// wantError checks the kind of an error, if kind is not nil, and its text.
func wantError(t *testing.T, err, kind error, text string) {
	t.Helper()
	if err == nil || kind != nil && !errors.Is(err, kind) || !strings.Contains(err.Error(), text) {
		t.Fatalf("got %v, want %v with %q", err, kind, text)
	}
}

func open(t testing.TB, c bucket.Config) bucket.Bucket {
	t.Helper()
	b, err := bucket.Open(c)
	must(t, err)
	if !c.IsDirectory() {
		bucket.Hurry(b, time.Minute)
	}
	return b
}

func randomBytes(n int) []byte {
	data := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{byte(n)}).Read(data)
	return data
}

func wantObject(t *testing.T, b bucket.Bucket, name string, want []byte) {
	t.Helper()
	got, err := b.Get(t.Context(), nil, name, 0, math.MaxInt64)
	if err != nil || !bytes.Equal(got, want) {
		t.Fatalf("%s: got %d bytes and %v, want %d other bytes", name, len(got), err, len(want))
	}
}

func wantList(t *testing.T, b bucket.Bucket, dir string, recursive bool, want ...string) {
	t.Helper()
	var got []string
	must(t, b.List(t.Context(), dir, recursive, func(o bucket.Object) error {
		got = append(got, o.Name)
		return nil
	}))
	slices.Sort(got)
	if !slices.Equal(got, want) {
		t.Fatalf("list %q: got %q, want %q", dir, got, want)
	}
}

func TestConformance(t *testing.T) {
	for kind, newBucket := range map[string]func(*testing.T) bucket.Bucket{
		"memory": func(*testing.T) bucket.Bucket { return buckettest.NewMemory() },
		"directory": func(t *testing.T) bucket.Bucket {
			return open(t, bucket.Config{URL: filepath.Join(t.TempDir(), "new")})
		},
		"s3": func(t *testing.T) bucket.Bucket { return open(t, buckettest.StartServer(t).NewConfig()) },
		"proxy": func(t *testing.T) bucket.Bucket {
			return open(t, buckettest.StartProxy(t, buckettest.StartServer(t)).NewConfig())
		},
	} {
		for name, test := range map[string]func(*testing.T, bucket.Bucket){
			"objects": testObjects, "ranges": testRanges, "create": testCreate, "list": testList, "arguments": testArguments,
		} {
			t.Run(kind+"/"+name, func(t *testing.T) {
				if kind == "proxy" && testing.Short() {
					t.Skip("the fault tests use the proxy too")
				}
				b := newBucket(t)
				must(t, b.Create(t.Context(), "first", []byte("1")))
				test(t, b)
			})
		}
	}
}

func testObjects(t *testing.T, b bucket.Bucket) {
	ctx := t.Context()
	for _, size := range []int{0, 1, 256 << 10, 3<<20 + 1} {
		const name = "a b/ü+%20=&?#/x"
		data := randomBytes(size)
		must(t, b.Put(ctx, name, data))
		wantObject(t, b, name, data)
		wantList(t, b, "a b/", true, name)
	}
	for _, name := range []string{"missing", "no/such/object", "a b", "first/below"} {
		_, err := b.Get(ctx, nil, name, 0, 1)
		wantError(t, err, bucket.ErrNotFound, name)
	}
	must(t, b.Put(ctx, "d/e", nil))
	must(t, b.Delete(ctx, "d/e"))
	must(t, b.Delete(ctx, "d/e"))
	_, err := b.Get(ctx, nil, "d/e", 0, 0)
	wantError(t, err, bucket.ErrNotFound, "")
}

func testRanges(t *testing.T, b bucket.Bucket) {
	for _, size := range []int64{0, 1000} {
		data := randomBytes(int(size))
		must(t, b.Put(t.Context(), "x", data))
		for _, r := range [][2]int64{{0, 0}, {0, 1}, {7, 0}, {7, 100}, {0, 1000}, {999, 1}, {990, 100}, {1000, 1}, {5000, 1}, {5, math.MaxInt64}} {
			want := data[min(r[0], size):]
			want = append([]byte("kept"), want[:min(r[1], int64(len(want)))]...)
			got, err := b.Get(t.Context(), append(make([]byte, 0, 50), "kept"...), "x", r[0], r[1])
			if err != nil || !bytes.Equal(got, want) {
				t.Errorf("size %d, range %v: got %d bytes and %v, want %d", size, r, len(got), err, len(want))
			}
		}
	}
}

func testCreate(t *testing.T, b bucket.Bucket) {
	wantError(t, b.Create(t.Context(), "first", []byte("2")), bucket.ErrExists, "")
	wantObject(t, b, "first", []byte("1"))
	must(t, b.Create(t.Context(), "empty", nil))
	wantError(t, b.Create(t.Context(), "empty", nil), bucket.ErrExists, "")
	var wg sync.WaitGroup
	var winners, winner atomic.Int32
	for i := range 8 {
		wg.Go(func() {
			if err := b.Create(t.Context(), "d/race", []byte{byte(i)}); err == nil {
				winners.Add(1)
				winner.Store(int32(i))
			} else if !errors.Is(err, bucket.ErrExists) {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	if winners.Load() != 1 {
		t.Fatalf("%d calls created the object", winners.Load())
	}
	wantObject(t, b, "d/race", []byte{byte(winner.Load())})
}

func testList(t *testing.T, b bucket.Bucket) {
	ctx := t.Context()
	var names []string
	for i := range 7 {
		names = append(names, fmt.Sprintf("a/%d/x", i))
	}
	names = append(names, "a/y", "a/z/deep/x")
	for _, name := range append(names, "ab") {
		must(t, b.Put(ctx, name, []byte(name)))
	}
	wantList(t, b, "", false, "a/", "ab", "first")
	wantList(t, b, "a/", false, "a/0/", "a/1/", "a/2/", "a/3/", "a/4/", "a/5/", "a/6/", "a/y", "a/z/")
	wantList(t, b, "a/", true, names...)
	wantList(t, b, "missing/", true)
	wantList(t, b, "ab/", false)
	for after, want := range map[string][]string{"": {"a/y"}, "3": {"a/y"}, "y": nil} {
		var got []string
		must(t, b.ListAfter(ctx, "a/", after, func(o bucket.Object) error {
			got = append(got, o.Name)
			return nil
		}))
		if !slices.Equal(got, want) {
			t.Errorf("list after %q: got %q, want %q", after, got, want)
		}
	}
	stop := errors.New("stop")
	wantError(t, b.List(ctx, "", true, func(bucket.Object) error { return stop }), stop, "")
	must(t, b.List(ctx, "a/", true, func(o bucket.Object) error {
		if o.Size != int64(len(o.Name)) || time.Since(o.Modified).Abs() > time.Hour {
			t.Errorf("wrong size or time: %+v", o)
		}
		return b.Delete(ctx, o.Name)
	}))
	wantList(t, b, "", true, "ab", "first")
}

func testArguments(t *testing.T, b bucket.Bucket) {
	ctx := t.Context()
	for _, name := range []string{"", "/a", "a/", "a//b", "../a", "a/../b", ".tmp/a", "a\x00", `a\b`, "\xff", strings.Repeat("a/", 300) + "a"} {
		_, err := b.Get(ctx, nil, name, 0, 1)
		for _, err := range []error{err, b.Put(ctx, name, nil), b.Create(ctx, name, nil), b.Delete(ctx, name), b.List(ctx, name+"/", true, nil)} {
			wantError(t, err, nil, "not a valid")
		}
	}
	_, err := b.Get(ctx, nil, "first", -1, 1)
	wantError(t, err, nil, "invalid range")
	canceled, cancel := context.WithCancel(ctx)
	cancel()
	wantError(t, b.Put(canceled, "x", nil), context.Canceled, "")
	wantList(t, b, "", true, "first")
}
