package console

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
)

// peer is a connection from an address.
type peer struct {
	net.Conn
	address string
	closed  bool
}

func (p *peer) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(p.address), Port: 1} }

func (p *peer) Close() error {
	p.closed = true
	return nil
}

func TestConnectionLimits(t *testing.T) {
	cs := newConnections(3, 2)
	connect := func(address string, admitted bool) *peer {
		t.Helper()
		p := &peer{address: address}
		cs.track(p, http.StateNew)
		if p.closed == admitted {
			t.Errorf("%s: closed is %v", address, p.closed)
		}
		if p.closed {
			cs.track(p, http.StateClosed)
		}
		return p
	}
	first := connect("127.0.0.1", true)
	connect("127.0.0.1", true)
	connect("127.0.0.1", false)
	connect("127.0.0.2", true)
	connect("127.0.0.3", false)
	cs.track(first, http.StateClosed)
	connect("127.0.0.1", true)
	connect("127.0.0.1", false)
}

// stalledBody is a request body that never arrives.
type stalledBody struct {
	ctx     context.Context
	reading func()
}

func (b stalledBody) Read([]byte) (int, error) {
	b.reading()
	<-b.ctx.Done()
	return 0, io.ErrUnexpectedEOF
}

func TestWaitingRequestsDelayNoOthers(t *testing.T) {
	f := newFake(t)
	handler := f.c.guard(f.c.routes())
	send := func(method, path, contentType string, body io.Reader) int {
		r := httptest.NewRequestWithContext(t.Context(), method, "http://localhost"+path, body)
		r.Header.Set("Content-Type", contentType)
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, r)
		return w.Code
	}
	const call, form = "/ashlar.meta.v1.Admin/ListVolumes", "application/x-www-form-urlencoded"
	ctx, cancel := context.WithCancel(t.Context())
	var requests, reading sync.WaitGroup
	defer requests.Wait()
	defer cancel()
	for range cap(rendering) + 1 {
		for path, contentType := range map[string]string{"/sign-in": form, "/volumes": form, call: "application/json"} {
			reading.Add(1)
			requests.Go(func() { send(http.MethodPost, path, contentType, stalledBody{ctx, sync.OnceFunc(reading.Done)}) })
		}
	}
	reading.Wait()
	for _, path := range []string{"/", "/healthz"} {
		if code := send(http.MethodGet, path, "", nil); code != http.StatusOK {
			t.Errorf("%s: %d", path, code)
		}
	}
	if code := send(http.MethodPost, call, "application/json", strings.NewReader("{}")); code != http.StatusOK {
		t.Errorf("the API: %d", code)
	}
}
