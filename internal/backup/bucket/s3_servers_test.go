package bucket_test

import (
	"bufio"
	"context"
	"crypto/md5"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
)

// These tests imitate servers that differ from versitygw.

func configFor(endpoint string) bucket.Config {
	return bucket.Config{URL: "s3://bucket/p", Endpoint: endpoint, AccessKeyID: "key", AccessKeySecret: "hunter2"}
}

func serve(t *testing.T, h http.HandlerFunc) bucket.Bucket {
	s := httptest.NewServer(h)
	t.Cleanup(s.Close)
	return open(t, configFor(s.URL))
}

func refuse(w http.ResponseWriter, status int, code, message string) {
	w.WriteHeader(status)
	fmt.Fprintf(w, "<Error><Code>%s</Code><Message>%s</Message></Error>", code, message)
}

func TestS3Replies(t *testing.T) {
	for _, c := range []struct {
		status        int
		code, message string
		kind          error
		text          string
	}{
		{403, "RequestTimeTooSkewed", "", bucket.ErrDenied, "differ by 2h0m0s"},
		{403, "InvalidObjectState", "", bucket.ErrDenied, "archive storage class"},
		{301, "PermanentRedirect", "", bucket.ErrDenied, "region eu-north-1, not us-east-1"},
		{409, "ObjectLockedByBucketPolicy", "", bucket.ErrDenied, "locked"},
		{507, "XMinioStorageFull", "", bucket.ErrFull, "full"},
		{403, "AccessDenied", "no\nhunter2", bucket.ErrDenied, "no [secret]"},
		{404, "", "", nil, "does not answer like an S3 server"},
	} {
		_, err := serve(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Date", time.Now().Add(2*time.Hour).UTC().Format(http.TimeFormat))
			w.Header().Set("X-Amz-Bucket-Region", "eu-north-1")
			refuse(w, c.status, c.code, c.message)
		}).Get(t.Context(), nil, "x", 0, 1)
		wantError(t, err, c.kind, c.text)
		if errors.Is(err, bucket.ErrNotFound) {
			t.Errorf("taken for a missing object: %v", err)
		}
	}
}

func TestS3BadListings(t *testing.T) {
	for body, text := range map[string]string{
		"":                          "not an S3 listing",
		"<html>console</html>":      "web page",
		"<ListAllMyBucketsResult/>": "not an S3 listing",
		"<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>":                                                 "cannot continue",
		"<ListBucketResult><IsTruncated>true</IsTruncated><NextContinuationToken>a</NextContinuationToken></ListBucketResult>": "cannot continue",
		"<ListBucketResult><IsTruncated>false</IsTruncated><Contents><Key>p/x":                                                 "list",
	} {
		b := serve(t, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, body) })
		wantError(t, b.List(t.Context(), "", true, nil), nil, text)
	}
}

func TestS3RangeIgnored(t *testing.T) {
	for _, chunked := range []bool{false, true} {
		b := serve(t, func(w http.ResponseWriter, _ *http.Request) {
			if chunked {
				w.(http.Flusher).Flush()
			}
			fmt.Fprint(w, "0123456789")
		})
		for offset, want := range map[int64]string{0: "012", 4: "456", 8: "89", 10: "", 20: ""} {
			if got, err := b.Get(t.Context(), nil, "x", offset, 3); err != nil || string(got) != want {
				t.Errorf("offset %d: got %q and %v, want %q", offset, got, err, want)
			}
		}
		wantError(t, b.Create(t.Context(), "x", nil), bucket.ErrExists, "")
	}
}

func TestS3WrongRange(t *testing.T) {
	for header, text := range map[string]string{"bytes 5-7/10": "range", "bytes 4-5/10": "range", "nonsense": "range", "bytes 4-6/10": "complete"} {
		_, err := serve(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Range", header)
			w.WriteHeader(http.StatusPartialContent)
			fmt.Fprint(w, "45")
		}).Get(t.Context(), nil, "x", 4, 3)
		wantError(t, err, nil, text)
	}
}

// An old server with object lock demands Content-MD5 and rejects newer headers.
func TestS3PutVariants(t *testing.T) {
	var puts atomic.Int32
	b := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			refuse(w, 404, "NoSuchKey", "")
			return
		}
		puts.Add(1)
		body, _ := io.ReadAll(r.Body)
		sum := md5.Sum(body)
		switch {
		case string(body) != "data" || r.Header.Get("X-Amz-Content-Sha256") != "UNSIGNED-PAYLOAD":
			t.Errorf("the body was encoded or hashed: %q, %v", body, r.Header)
		case r.Header.Get("If-None-Match") != "":
			refuse(w, 501, "NotImplemented", "")
		case r.Header.Get("X-Amz-Checksum-Crc32c") != "":
			refuse(w, 400, "InvalidArgument", "unsupported header")
		case r.Header.Get("Content-MD5") != base64.StdEncoding.EncodeToString(sum[:]):
			refuse(w, 400, "InvalidRequest", "Content-MD5 is required")
		}
	})
	must(t, b.Create(t.Context(), "x", []byte("data")))
	puts.Store(0)
	must(t, b.Create(t.Context(), "y", []byte("data")))
	must(t, b.Put(t.Context(), "z", []byte("data")))
	if puts.Load() != 2 {
		t.Errorf("%d requests for 2 objects: the variant was not remembered", puts.Load())
	}
}

func TestS3SendsMD5UntilCRCIsConfirmed(t *testing.T) {
	for confirms, want := range map[bool]int32{false: 3, true: 1} {
		var withMD5 atomic.Int32
		b := serve(t, func(w http.ResponseWriter, r *http.Request) {
			withMD5.Add(int32(len(r.Header.Values("Content-MD5"))))
			if confirms {
				w.Header().Set("X-Amz-Checksum-Crc32c", r.Header.Get("X-Amz-Checksum-Crc32c"))
			}
		})
		for range 3 {
			must(t, b.Put(t.Context(), "x", []byte("data")))
		}
		if withMD5.Load() != want {
			t.Errorf("%d requests with MD5, want %d", withMD5.Load(), want)
		}
	}
}

func TestS3TLS(t *testing.T) {
	var target atomic.Value
	s := httptest.NewTLSServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { target.Store(r.Host + r.URL.Path) }))
	defer s.Close()
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw})
	put := func(endpoint, addressing string, ca []byte) error {
		c := configFor(endpoint)
		c.Addressing, c.CAPEM = addressing, ca
		b := open(t, c)
		bucket.SetDial(b, func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, s.Listener.Addr().String())
		})
		return b.Put(t.Context(), "x", []byte("data"))
	}
	for addressing, want := range map[string]string{"": "example.com/bucket/p/x", bucket.AddressingVirtualHost: "bucket.example.com/p/x"} {
		must(t, put("https://example.com/", addressing, ca))
		if target.Load() != want {
			t.Errorf("got %s, want %s", target.Load(), want)
		}
	}
	wantError(t, put("https://example.com", "", nil), bucket.ErrDenied, "not trusted")
	wantError(t, put("", "", ca), bucket.ErrDenied, "not bucket.s3.us-east-1.amazonaws.com")
	wantError(t, put("http://example.com", "", ca), nil, "https://")
}

func TestS3HTTPProxy(t *testing.T) {
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Proxy-Authorization") != "Basic "+base64.StdEncoding.EncodeToString([]byte("user:right")) {
			w.WriteHeader(http.StatusProxyAuthRequired)
		} else if r.RequestURI != "http://s3.invalid/bucket/p/x" {
			w.WriteHeader(http.StatusForbidden)
		}
	}))
	defer proxy.Close()
	put := func(endpoint, password string) error {
		c := configFor(endpoint)
		c.ProxySecret = "http://user:" + password + "@" + proxy.Listener.Addr().String()
		return open(t, c).Put(t.Context(), "x", nil)
	}
	must(t, put("http://s3.invalid", "right"))
	wantError(t, put("http://s3.invalid", "wrong"), bucket.ErrDenied, "the proxy needs")
	wantError(t, put("https://s3.invalid", "wrong"), bucket.ErrDenied, "the proxy needs")
	wantError(t, put("https://s3.invalid", "right"), bucket.ErrDenied, "the proxy refuses")
}

// overPipes returns a bucket with the real limits whose connections lead to peer.
func overPipes(t *testing.T, peer func(net.Conn)) bucket.Bucket {
	b, err := bucket.Open(configFor("http://s3.invalid"))
	must(t, err)
	bucket.SetDial(b, func(context.Context, string, string) (net.Conn, error) {
		if peer == nil {
			return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
		}
		near, far := net.Pipe()
		go func() {
			defer far.Close()
			peer(far)
		}()
		return near, nil
	})
	return b
}

func TestS3Timing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		wantError(t, overPipes(t, nil).Delete(t.Context(), "x"), nil, "cannot connect to http://s3.invalid: connection refused")
		if time.Since(start) > time.Second {
			t.Errorf("gave up after %v", time.Since(start))
		}

		start = time.Now()
		silent := overPipes(t, func(c net.Conn) { _, _ = io.Copy(io.Discard, c) })
		wantError(t, silent.Put(t.Context(), "x", []byte("data")), nil, "stopped responding")
		if got := time.Since(start).Round(time.Second); got != 210*time.Second {
			t.Errorf("gave up after %v", got)
		}

		// 1 MiB takes 17 minutes, in either direction.
		data := randomBytes(1 << 20)
		slow := overPipes(t, func(c net.Conn) {
			r, err := http.ReadRequest(bufio.NewReader(c))
			if err != nil {
				t.Error(err)
				return
			}
			for ; err == nil; time.Sleep(4 * time.Second) {
				_, err = io.CopyN(io.Discard, r.Body, 4096)
			}
			size := len(data) - int(r.ContentLength)
			fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: %d\r\n\r\n", size)
			for part := range slices.Chunk(data[:size], 4096) {
				time.Sleep(4 * time.Second)
				_, _ = c.Write(part)
			}
		})
		start = time.Now()
		must(t, slow.Put(t.Context(), "x", data))
		wantObject(t, slow, "x", data)
		if time.Since(start) < 30*time.Minute {
			t.Errorf("the transfers took only %v", time.Since(start))
		}
	})
}
