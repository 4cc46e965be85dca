package buckettest

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

// Action is what a Proxy does with a request.
type Action string

// The actions. One that does not apply to a request, such as FlipDownload to a PUT, passes it on.
const (
	Pass          Action = ""
	InternalError Action = "500"
	SlowDown      Action = "503"
	Timeout       Action = "timeout"        // no effect and no reply
	LoseReply     Action = "lose reply"     // the request takes effect, and the connection is closed
	Late          Action = "late"           // like Timeout, but a PUT or DELETE takes effect at the next LandLate
	Truncate      Action = "truncate"       // the body of the reply ends halfway
	FlipUpload    Action = "flip upload"    // one bit of a PUT changes on its way
	FlipDownload  Action = "flip download"  // one bit of an object changes on its way back
	Full          Action = "full"           // a PUT is over the quota
	DenyDelete    Action = "deny delete"    // a DELETE is denied
	Deny          Action = "deny"           // any request is denied
	ChangedSecret Action = "changed secret" // the server no longer accepts the signature
	NoBucket      Action = "no bucket"      // the bucket has been deleted
)

// Request describes a request to a Proxy's hooks. The Name of its Call is the whole key, including the prefix. A
// Create appears as a Get, followed by a Create if the object is missing.
type Request struct {
	Call
	Header http.Header
}

// Proxy forwards requests to an S3 server and injects faults. It needs path-style addresses. It keeps the Host header,
// so signatures stay valid; the server must accept any host name.
type Proxy struct {
	// Server is the server as it is reached through the proxy.
	Server
	target    *url.URL
	transport *http.Transport

	mu       sync.Mutex
	hook     func(Request) Action
	after    func(Request, int)
	timeout  time.Duration
	late     []*http.Request
	calls    int
	counters Counters
	actions  map[Action]int
}

// StartProxy runs a proxy on loopback until the test ends.
func StartProxy(t testing.TB, s *Server) *Proxy {
	t.Helper()
	target, err := url.Parse(s.Endpoint)
	if err != nil {
		t.Fatal(err)
	}
	p := &Proxy{
		Server: *s, target: target, timeout: 200 * time.Millisecond, actions: map[Action]int{},
		transport: &http.Transport{DialContext: network.HTTPDialer(new(net.Dialer)), DisableCompression: true, MaxIdleConnsPerHost: 64},
	}
	t.Cleanup(p.transport.CloseIdleConnections)
	p.Endpoint = serve(t, http.HandlerFunc(p.serve))
	return p
}

// serve runs an HTTP server on loopback until the test ends, and returns its URL. It also works in virtual time.
func serve(t testing.TB, handler http.Handler) string {
	t.Helper()
	listener, err := network.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: handler}}
	server.Start()
	t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
	})
	return server.URL
}

func (p *Proxy) locked(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f()
}

// SetHook sets the function that decides about each request, once its body has arrived; nil removes it. Calls are
// concurrent and may block. If the hook kills the client and returns Pass, the request still takes effect.
func (p *Proxy) SetHook(hook func(Request) Action) { p.locked(func() { p.hook = hook }) }

// SetAfter sets a function that is called when the server has answered, before the client sees the reply.
func (p *Proxy) SetAfter(after func(r Request, status int)) { p.locked(func() { p.after = after }) }

// SetTimeout sets how long Timeout and Late keep a client waiting before they close its connection. The default of
// 200 ms is like a load balancer's timeout. With an hour, the client has to give up by itself.
func (p *Proxy) SetTimeout(d time.Duration) { p.locked(func() { p.timeout = d }) }

// Counters returns the number of requests, and the bytes of objects that were forwarded.
func (p *Proxy) Counters() (c Counters) {
	p.locked(func() { c = p.counters })
	return c
}

// Actions returns how often each fault was injected.
func (p *Proxy) Actions() (actions map[Action]int) {
	p.locked(func() { actions = maps.Clone(p.actions) })
	return actions
}

// ResetCounters resets Counters and Actions. Call.N continues.
func (p *Proxy) ResetCounters() {
	p.locked(func() {
		p.counters = Counters{}
		p.actions = map[Action]int{}
	})
}

// LandLate forwards the requests that Late has held back, and returns how many the server has accepted. Their
// signatures expire after 15 minutes.
func (p *Proxy) LandLate() (accepted int) {
	var late []*http.Request
	p.locked(func() {
		late = p.late
		p.late = nil
	})
	for _, req := range late {
		if a, err := p.forward(req); err == nil && a.status/100 == 2 {
			accepted++
		}
	}
	return accepted
}

// Always returns a hook that applies one action to all requests.
func Always(a Action) func(Request) Action { return func(Request) Action { return a } }

// Random returns a hook that applies one of the actions to a share of the requests. The decision depends only on the
// seed and the request's number. Without actions it uses all that a retry fixes.
func Random(seed uint64, share float64, actions ...Action) func(Request) Action {
	if len(actions) == 0 {
		actions = []Action{InternalError, SlowDown, Timeout, LoseReply, Late, Truncate, FlipUpload}
	}
	return func(r Request) Action {
		rng := rand.New(rand.NewPCG(seed, uint64(r.N)))
		if rng.Float64() >= share {
			return Pass
		}
		return actions[rng.IntN(len(actions))]
	}
}

func describe(r *http.Request, size int) Request {
	_, key, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	c := Call{Op: Get, Name: key, Size: int64(size)}
	switch {
	case r.Method == http.MethodPut && r.Header.Get("If-None-Match") != "":
		c.Op = Create
	case r.Method == http.MethodPut:
		c.Op = Put
	case r.Method == http.MethodDelete:
		c.Op = Delete
	case key == "":
		c.Op, c.Name = List, r.URL.Query().Get("prefix")
	}
	return Request{Call: c, Header: r.Header}
}

func (a Action) appliesTo(r Request) bool {
	switch a {
	case FlipUpload:
		return r.Size > 0
	case Full:
		return r.Op == Put || r.Op == Create
	case FlipDownload:
		return r.Op == Get
	case Truncate:
		return r.Op == Get || r.Op == List
	case DenyDelete:
		return r.Op == Delete
	}
	return a != Pass
}

func (p *Proxy) decide(r *Request) Action {
	var hook func(Request) Action
	p.locked(func() {
		p.calls++
		r.N, hook = p.calls, p.hook
		p.counters.count(r.Op)
	})
	if hook == nil {
		return Pass
	}
	action := hook(*r)
	if !action.appliesTo(*r) {
		return Pass
	}
	p.locked(func() { p.actions[action]++ })
	return action
}

var refusals = map[Action]struct {
	status int
	code   string
}{
	InternalError: {http.StatusInternalServerError, "InternalError"},
	SlowDown:      {http.StatusServiceUnavailable, "SlowDown"},
	Full:          {http.StatusForbidden, "QuotaExceeded"},
	DenyDelete:    {http.StatusForbidden, "AccessDenied"},
	Deny:          {http.StatusForbidden, "AccessDenied"},
	ChangedSecret: {http.StatusForbidden, "SignatureDoesNotMatch"},
	NoBucket:      {http.StatusNotFound, "NoSuchBucket"},
}

func (p *Proxy) serve(w http.ResponseWriter, in *http.Request) {
	body, err := readBody(in.Body, in.ContentLength)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	r := describe(in, len(body))
	action := p.decide(&r)
	if refusal, ok := refusals[action]; ok {
		w.WriteHeader(refusal.status)
		fmt.Fprintf(w, "<Error><Code>%s</Code><Message>injected fault</Message></Error>", refusal.code)
		return
	}
	if action == FlipUpload {
		body[len(body)/2] ^= 1
	}
	out := in.Clone(context.Background())
	out.RequestURI = ""
	out.URL.Scheme = p.target.Scheme
	out.URL.Host = p.target.Host
	out.Body = http.NoBody
	out.Header.Del("Expect")
	if len(body) > 0 {
		out.Body = io.NopCloser(bytes.NewReader(body))
	}
	if action == Timeout || action == Late {
		p.hold(in.Context(), out, action == Late && in.Method != http.MethodGet)
		panic(http.ErrAbortHandler)
	}
	a, err := p.forward(out)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	var after func(Request, int)
	p.locked(func() {
		after = p.after
		if r.Op == Get && a.status/100 == 2 {
			p.counters.BytesRead += int64(len(a.body))
		}
	})
	if after != nil {
		after(r, a.status)
	}
	a.send(w, action)
}

func (p *Proxy) hold(ctx context.Context, req *http.Request, late bool) {
	var timeout time.Duration
	p.locked(func() {
		timeout = p.timeout
		if late {
			p.late = append(p.late, req)
		}
	})
	_ = wait.Sleep(ctx, timeout)
}

// answer is the server's reply.
type answer struct {
	status int
	header http.Header
	body   []byte
}

func (p *Proxy) forward(req *http.Request) (answer, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	resp, err := p.transport.RoundTrip(req.WithContext(ctx))
	if err != nil {
		return answer{}, err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode/100 == 2 {
		p.locked(func() { p.counters.BytesWritten += req.ContentLength })
	}
	body, err := readBody(resp.Body, resp.ContentLength)
	return answer{resp.StatusCode, resp.Header, body}, err
}

func readBody(r io.Reader, size int64) ([]byte, error) {
	buf := bytes.NewBuffer(make([]byte, 0, min(max(size, 0), 64<<20)+bytes.MinRead))
	_, err := buf.ReadFrom(r)
	return buf.Bytes(), err
}

func (a answer) send(w http.ResponseWriter, action Action) {
	if action == LoseReply {
		panic(http.ErrAbortHandler)
	}
	maps.Copy(w.Header(), a.header)
	w.Header().Set("Content-Length", strconv.Itoa(len(a.body)))
	w.WriteHeader(a.status)
	if action == FlipDownload && a.status/100 == 2 && len(a.body) > 0 {
		a.body[len(a.body)/2] ^= 1
	}
	if action == Truncate {
		a.body = a.body[:len(a.body)/2] // net/http closes the connection after a short body
	}
	_, _ = w.Write(a.body) // the client may have gone
}
