package machine

import (
	"net/http"
	"net/http/httptest"
	"net/http/pprof"
	"sync"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

func TestOverlappingReportsGetAllProfiles(t *testing.T) {
	testenv.Slow(t)
	mux := http.NewServeMux()
	mux.HandleFunc("/debug/pprof/", pprof.Index)
	mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("/metrics", func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("up 1\n")) })
	admin := httptest.NewServer(mux)
	defer admin.Close()

	var s supervisor
	var reports sync.WaitGroup
	for range 3 {
		reports.Go(func() {
			files := s.fetchShared(t.Context(), admin.Listener.Addr().String())
			if len(files) != len(endpoints) {
				t.Errorf("%d files, want %d", len(files), len(endpoints))
			}
			for _, f := range files {
				if f.GetError() != "" || len(f.GetContent()) == 0 {
					t.Errorf("%s has %d bytes, and the error %q", f.GetName(), len(f.GetContent()), f.GetError())
				}
			}
		})
	}
	reports.Wait()
}
