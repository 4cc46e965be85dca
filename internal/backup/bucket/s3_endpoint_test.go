package bucket_test

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/testsupport/buckettest"
)

// TestS3BehindFrontEnd puts a front end like that of Google Cloud Storage before a server that checks signatures.
func TestS3BehindFrontEnd(t *testing.T) {
	config := buckettest.StartServer(t).NewConfig()
	target, err := url.Parse(config.Endpoint)
	must(t, err)
	transport := &http.Transport{DisableCompression: true}
	defer transport.CloseIdleConnections()
	front := httptest.NewServer(&httputil.ReverseProxy{Transport: transport, Rewrite: func(r *httputil.ProxyRequest) {
		if r.In.Header.Get("Accept-Encoding") != "identity" || r.In.URL.Query().Has("x-id") {
			t.Errorf("%s with Accept-Encoding %q", r.In.URL, r.In.Header.Get("Accept-Encoding"))
		}
		r.SetURL(target)
		r.Out.Host = r.In.Host
		r.Out.Header.Set("Accept-Encoding", "identity,gzip(gfe)")
	}})
	defer front.Close()
	config.Endpoint = front.URL
	b := open(t, config)
	must(t, b.Create(t.Context(), "a b/x+y", []byte("data")))
	wantObject(t, b, "a b/x+y", []byte("data"))
	wantList(t, b, "a b/", true, "a b/x+y")
	must(t, b.Delete(t.Context(), "a b/x+y"))
}

func TestS3EndpointWithBucket(t *testing.T) {
	for code, status := range map[string]int{"NoSuchKey": http.StatusNotFound, "AccessDenied": http.StatusForbidden} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { refuse(w, status, code, "") }))
		t.Cleanup(server.Close)
		for endpoint, advice := range map[string]string{
			"http://s3.test/bucket":         "try http://s3.test",
			"http://s3.test/s3/bucket/p/":   "try http://s3.test/s3",
			"http://bucket.s3.example.test": "try http://s3.example.test",
			"http://bucket.example.test":    "",
			"http://s3.test/buckets":        "",
		} {
			b := open(t, configFor(endpoint))
			bucket.SetDial(b, func(ctx context.Context, network, _ string) (net.Conn, error) {
				return new(net.Dialer).DialContext(ctx, network, server.Listener.Addr().String())
			})
			err := b.List(t.Context(), "", false, nil)
			wantError(t, err, bucket.ErrDenied, "")
			if _, got, _ := strings.Cut(err.Error(), "include the bucket's name: "); got != advice {
				t.Errorf("%s, %s: %v, want the advice %q", endpoint, code, err, advice)
			}
		}
	}
}
