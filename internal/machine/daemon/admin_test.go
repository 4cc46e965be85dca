package daemon

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

// TestProfilesAreLocal: in a closed cluster other machines get metrics and health, but no profiles, whatever their headers say.
func TestProfilesAreLocal(t *testing.T) {
	closed := trusttest.New(t, metav1.Access_ACCESS_CLOSED).Machine(t, trust.Gateway)
	mixed := trusttest.New(t, metav1.Access_ACCESS_MIXED).Machine(t, trust.Gateway)
	for _, c := range []struct {
		name string
		id   *trust.Identity
		from string
		want int // the status of profiles
	}{
		{"closed, from here", closed, "127.0.0.1:4711", http.StatusOK},
		{"closed, from here by IPv6", closed, "[::1]:4711", http.StatusOK},
		{"closed, from here by an IPv4 address in IPv6", closed, "[::ffff:127.0.0.1]:4711", http.StatusOK},
		{"closed, from another machine", closed, "192.0.2.7:4711", http.StatusForbidden},
		{"mixed, from another machine", mixed, "192.0.2.7:4711", http.StatusOK},
		{"open, from another machine", nil, "192.0.2.7:4711", http.StatusOK},
	} {
		t.Run(c.name, func(t *testing.T) {
			a, err := newAdminServer("127.0.0.1:0", env{registry: newRegistry(), identity: c.id}, func() error { return errors.New("it waits") })
			if err != nil {
				t.Fatal(err)
			}
			defer a.listener.Close() //nolint:errcheck // it had no connections
			for path, want := range map[string]int{
				"/debug/pprof/": c.want, "/debug/pprof/cmdline": c.want, "/debug/pprof/heap": c.want,
				"/metrics": http.StatusOK, "/healthz": http.StatusOK, "/readyz": http.StatusServiceUnavailable,
			} {
				r := httptest.NewRequest(http.MethodGet, "http://127.0.0.1:7440"+path, http.NoBody)
				r.RemoteAddr = c.from
				r.Header.Set("X-Forwarded-For", "127.0.0.1")
				answer := httptest.NewRecorder()
				a.server.Handler.ServeHTTP(answer, r)
				if answer.Code != want || want == http.StatusForbidden && !strings.Contains(answer.Body.String(), "log in to it") {
					t.Errorf("%s: %d, want %d: %.200s", path, answer.Code, want, answer.Body)
				}
			}
		})
	}
}
