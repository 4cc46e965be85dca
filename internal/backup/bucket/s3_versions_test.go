package bucket_test

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/testsupport/buckettest"
)

// TestVersions reads objects that were deleted or overwritten, from a real server and in pages of three versions.
func TestVersions(t *testing.T) {
	if testing.Short() {
		t.Skip("long test: run make test-long")
	}
	ctx := t.Context()
	b := open(t, buckettest.StartLockedServer(t).NewConfig())
	names := []string{"d/x-1", "d/x-10", "d/x-2", "d/gone/y"}
	for _, name := range names {
		must(t, b.Put(ctx, name, []byte("replaced in time")))
		for range 2 { // versitygw dates a version by when it is replaced
			must(t, b.Put(ctx, name, []byte(name)))
		}
	}
	before := time.Now().Truncate(time.Second).Add(time.Second)
	time.Sleep(time.Until(before) + 100*time.Millisecond)
	for i := range 4 {
		must(t, b.Put(ctx, "d/x-1", []byte("overwritten")))
		must(t, b.Put(ctx, "d/later", fmt.Append(nil, i)))
	}
	for _, name := range names {
		must(t, b.Delete(ctx, name))
	}
	wantList(t, b, "d/", true, "d/later")

	view, err := bucket.OpenVersions(ctx, b, before)
	must(t, err)
	wantList(t, view, "d/", true, "d/gone/y", "d/later", "d/x-1", "d/x-10", "d/x-2")
	wantList(t, view, "d/", false, "d/gone/", "d/later", "d/x-1", "d/x-10", "d/x-2")
	for _, name := range names {
		wantObject(t, view, name, []byte(name))
	}
	wantObject(t, view, "d/later", []byte("0"))
	if _, err := view.Get(ctx, nil, "d/x", 0, 1); !errors.Is(err, bucket.ErrNotFound) {
		t.Errorf("an object that never existed: %v", err)
	}
	history, err := view.History(ctx, "d/x-1", 20, 5)
	if got := fmt.Sprintf("%s", history); err != nil || got != "[overw overw overw overw d/x-1 d/x-1 repla]" {
		t.Errorf("the history is %s: %v", got, err)
	}
}

// TestVersionsWithoutIDs: Google Cloud Storage has Generation in place of VersionId. Without an id, a view would read the current object.
func TestVersionsWithoutIDs(t *testing.T) {
	for tag, want := range map[string]error{"Generation": bucket.ErrNoVersions, "VersionId": nil} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, "<ListBucketResult><Name>bucket</Name><IsTruncated>false</IsTruncated>"+
				"<Version><Key>a</Key><%s>1</%[1]s><IsLatest>true</IsLatest></Version></ListBucketResult>", tag)
		}))
		t.Cleanup(server.Close)
		view, err := bucket.OpenVersions(t.Context(), open(t, configFor(server.URL)), time.Now())
		if !errors.Is(err, want) || (view == nil) != (want != nil) {
			t.Errorf("%s: got %v, want %v", tag, err, want)
		}
	}
}
