package buckettest

import (
	"bytes"
	"encoding/xml"
	"errors"
	"fmt"
	"math"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
)

// ServeDirectory runs a minimal S3 server until the test ends, also in virtual time. Its bucket is an existing directory,
// which can be used as a repository too. It checks no signatures and no checksums.
func ServeDirectory(t testing.TB, dir string) *Server {
	t.Helper()
	objects, err := bucket.Open(bucket.Config{URL: dir})
	if err != nil {
		t.Fatal(err)
	}
	endpoint := serve(t, directoryServer{dir, objects})
	return &Server{Endpoint: endpoint, Region: "us-east-1", Bucket: "backups", AccessKeyID: "test", AccessKeySecret: "not-a-secret"}
}

type directoryServer struct {
	dir     string
	objects bucket.Bucket
}

func (s directoryServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	err := s.handle(w, r)
	switch {
	case err == nil:
	case errors.Is(err, bucket.ErrNotFound):
		refuse(w, http.StatusNotFound, "NoSuchKey")
	case errors.Is(err, bucket.ErrNoBucket):
		refuse(w, http.StatusNotFound, "NoSuchBucket")
	case errors.Is(err, bucket.ErrExists):
		refuse(w, http.StatusPreconditionFailed, "PreconditionFailed")
	default:
		refuse(w, http.StatusInternalServerError, "InternalError")
	}
}

func refuse(w http.ResponseWriter, status int, code string) {
	w.WriteHeader(status)
	fmt.Fprintf(w, "<Error><Code>%s</Code></Error>", code)
}

func (s directoryServer) handle(w http.ResponseWriter, r *http.Request) error {
	body, err := readBody(r.Body, r.ContentLength)
	if err != nil {
		return err
	}
	call := describe(r, len(body))
	switch call.Op {
	case Put:
		return s.objects.Put(r.Context(), call.Name, body)
	case Create:
		return s.objects.Create(r.Context(), call.Name, body)
	case Delete:
		return s.objects.Delete(r.Context(), call.Name)
	case List:
		return s.list(w, r, call.Name)
	}

	data, err := s.objects.Get(r.Context(), nil, call.Name, 0, math.MaxInt32)
	if errors.Is(err, bucket.ErrNoBucket) && s.isEmpty() {
		return bucket.ErrNotFound
	}
	if err != nil {
		return err
	}
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(data))
	return nil
}

// isEmpty reports whether the directory exists, but has no objects yet. Package bucket takes that for a share that is not
// mounted.
func (s directoryServer) isEmpty() bool {
	entries, err := os.ReadDir(s.dir)
	return err == nil && len(entries) == 0
}

// listing is the reply to ListObjectsV2. It always has one page.
type listing struct {
	XMLName        xml.Name `xml:"ListBucketResult"`
	IsTruncated    bool
	Contents       []listedObject
	CommonPrefixes []listedPrefix
}

type listedObject struct {
	Key          string
	Size         int64
	LastModified time.Time
}

type listedPrefix struct{ Prefix string }

func (s directoryServer) list(w http.ResponseWriter, r *http.Request, dir string) error {
	query := r.URL.Query()
	var page listing
	err := s.objects.List(r.Context(), dir, !query.Has("delimiter"), func(o bucket.Object) error {
		switch {
		case o.Name <= query.Get("start-after"):
		case strings.HasSuffix(o.Name, "/"):
			page.CommonPrefixes = append(page.CommonPrefixes, listedPrefix{o.Name})
		default:
			page.Contents = append(page.Contents, listedObject{o.Name, o.Size, o.Modified.UTC()})
		}
		return nil
	})
	if err != nil && !s.isEmpty() {
		return err
	}
	slices.SortFunc(page.Contents, func(a, b listedObject) int { return strings.Compare(a.Key, b.Key) })
	return xml.NewEncoder(w).Encode(page)
}
