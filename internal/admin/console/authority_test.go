package console

import (
	"context"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/ashlar-storage/ashlar/storage/metaclient/metatest"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

// call is a call that a metaserver has received.
type call struct{ method, machine, token string }

// recorder is a metaserver with a certificate, which accepts each call and responds with an empty message.
type recorder struct {
	address string
	mu      sync.Mutex
	calls   []call
}

func serveRecorder(t *testing.T, c *trusttest.Cluster) *recorder {
	r := &recorder{}
	r.address = metatest.Serve(t, nil, c.Machine(t, trust.Metaserver).ServerOption(), grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error {
		method, _ := grpc.MethodFromServerStream(s)
		r.mu.Lock()
		r.calls = append(r.calls, call{path.Base(method), trust.CallerOf(s.Context()).ID, trust.TokenOf(s.Context())})
		r.mu.Unlock()
		if err := s.RecvMsg(&emptypb.Empty{}); err != nil {
			return err
		}
		return s.SendMsg(&emptypb.Empty{})
	}))
	return r
}

// take returns the calls since the last take.
func (r *recorder) take() (out []call) {
	r.mu.Lock()
	defer r.mu.Unlock()
	out = r.calls
	r.calls = nil
	return out
}

// onMachine returns a console with the certificate of a metaserver's machine. It does not run, so each call is for a visitor.
func onMachine(t *testing.T, c *trusttest.Cluster, meta string) *Console {
	console, err := Listen(Options{Listen: "127.0.0.1:0", Metaservers: []string{meta}, Stored: true, Identity: c.Machine(t, trust.Metaserver)})
	check(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		check(t, console.Run(ctx))
	})
	return console
}

// visitWith requests a page with the token of a sign-in, or without one. It posts the form if there is one.
func visitWith(t *testing.T, c *Console, token, target string, form url.Values) *httptest.ResponseRecorder {
	r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, target, strings.NewReader(form.Encode()))
	w := httptest.NewRecorder()
	if form != nil {
		r.Method = http.MethodPost
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	r.AddCookie(&http.Cookie{Name: "ashlar", Value: token})
	c.routes().ServeHTTP(w, r)
	return w
}

func TestVisitorNeverActsAsTheMachine(t *testing.T) {
	cluster := trusttest.Closed(t)
	meta := serveRecorder(t, cluster)
	c := onMachine(t, cluster, meta.address)
	for _, token := range []string{"", "0123"} {
		for route, p := range allPages {
			target := strings.TrimSuffix(route, "{$}")
			if w := visitWith(t, c, token, target, nil); w.Code == http.StatusInternalServerError {
				t.Errorf("%s: %s", target, w.Body)
			}
			if p.download != nil {
				visitWith(t, c, token, target, url.Values{})
			}
			for do := range p.actions {
				visitWith(t, c, token, target, url.Values{"do": {do}, "role": {"gateway"}, "days": {"1"}, "size": {"1G"}})
			}
		}
		r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/ashlar.meta.v1.Admin/DeletePool", strings.NewReader("{}"))
		r.Header.Set("Content-Type", "application/json")
		if token != "" {
			r.Header.Set("Authorization", "Bearer "+(&trust.Invitation{Secret: token, Metaservers: []string{meta.address}}).String())
		}
		c.routes().ServeHTTP(httptest.NewRecorder(), r)
		calls := meta.take()
		for _, got := range calls {
			if got.machine != "" || got.token != token && got.method != "SignIn" {
				t.Errorf("for a visitor with the token %q: %+v", token, got)
			}
		}
		for _, method := range []string{"InviteMachine", "CreateUser", "SignIn", "DeletePool", "CollectFiles"} {
			if !slices.ContainsFunc(calls, func(c call) bool { return c.method == method }) {
				t.Errorf("with the token %q there was no %s", token, method)
			}
		}
	}
}

// TestReplacedAuthorityGetsNoTokens moves the metaserver and rotates the authority. A server with a certificate of the old
// authority stays at the old address.
func TestReplacedAuthorityGetsNoTokens(t *testing.T) {
	cluster := trusttest.Closed(t)
	old := serveRecorder(t, cluster)
	c := onMachine(t, cluster, old.address)
	if w := visitWith(t, c, "0123", "/trash", nil); w.Code != http.StatusOK || len(old.take()) == 0 {
		t.Fatalf("before the rotation: %d %s", w.Code, w.Body)
	}
	previous := cluster.Authority
	next, err := trust.NewAuthority(cluster.ID, previous, time.Now())
	check(t, err)
	for _, step := range [][][]byte{{previous.Certificate.Raw, next.Certificate.Raw}, {next.Certificate.Raw, previous.Certificate.Raw}} {
		if pinOf(step) != trust.Sum(previous.Certificate.Raw) {
			t.Error("a metaserver that has not renewed its certificate is refused during the rotation")
		}
	}
	cluster.Authority = next
	cluster.Former = [][]byte{previous.Certificate.Raw}
	cluster.State.Revision = 4
	cluster.State.Authorities = [][]byte{next.Certificate.Raw}
	moved := serveRecorder(t, cluster)
	renewed := cluster.Dir(t, time.Now(), trust.Metaserver)
	files, err := os.ReadDir(renewed)
	check(t, err)
	for _, f := range files {
		check(t, os.Rename(filepath.Join(renewed, f.Name()), filepath.Join(c.o.Identity.Dir(), f.Name())))
	}
	check(t, trust.AddMetaservers(c.o.Identity.Dir(), []string{moved.address}))

	c.followAuthority(t.Context())
	if w := visitWith(t, c, "0123", "/trash", nil); w.Code != http.StatusOK || len(moved.take()) == 0 {
		t.Errorf("after the rotation: %d %s", w.Code, w.Body)
	}
	if calls := old.take(); len(calls) > 0 {
		t.Errorf("the old authority got %+v", calls)
	}
}
