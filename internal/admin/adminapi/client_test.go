package adminapi

import (
	"context"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// behindProxy returns a client of m. refuse returns the status with which the proxy answers a request, or 0 to pass it on.
func behindProxy(t *testing.T, m *metaserver, refuse func(*http.Request) int) metav1.AdminClient {
	t.Helper()
	console := http.StripPrefix("/ashlar", m.handler())
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if code := refuse(r); code != 0 {
			_, _ = io.Copy(io.Discard, r.Body)
			http.Error(w, "<html>", code)
			return
		}
		console.ServeHTTP(w, r)
	}))
	t.Cleanup(proxy.Close)
	client, err := Dial(proxy.URL+"/ashlar/", "", "")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	return client.Admin()
}

func TestProxyStatuses(t *testing.T) {
	for first, want := range map[int]codes.Code{
		429: codes.OK, 502: codes.OK, 503: codes.OK, 504: codes.OK,
		401: codes.Unauthenticated, 403: codes.PermissionDenied, 404: codes.Unknown, 413: codes.ResourceExhausted,
	} {
		var next atomic.Int64
		next.Store(int64(first))
		admin := behindProxy(t, &metaserver{}, func(*http.Request) int { return int(next.Swap(0)) })
		if _, err := admin.ListVolumes(t.Context(), &metav1.ListVolumesRequest{}); status.Code(err) != want {
			t.Errorf("after one %d: %v, want %v", first, err, want)
		}
	}
}

// addBlocks stores the blocks of q by their offset.
func addBlocks(t *testing.T, to map[uint64]string, q *metav1.WriteImportRequest) {
	t.Helper()
	for _, p := range q.GetPieces() {
		if q.GetVolumeId() != 7 || len(p.GetData()) != len(p.GetCrcs())*layout.BlockSize || layout.VerifyBlocks(p.GetData(), p.GetCrcs()) >= 0 {
			t.Errorf("the piece at %d of volume %d is wrong", p.GetOffset(), q.GetVolumeId())
		}
		for at := 0; at < len(p.GetData()); at += layout.BlockSize {
			to[p.GetOffset()+uint64(at)] = string(p.GetData()[at : at+layout.BlockSize])
		}
	}
}

func TestImportFitsProxyLimit(t *testing.T) {
	var mu sync.Mutex
	var limit, refusals atomic.Int64
	have, want := map[uint64]string{}, map[uint64]string{}
	m := &metaserver{call: func(_ context.Context, request proto.Message) error {
		mu.Lock()
		defer mu.Unlock()
		q := &metav1.WriteImportRequest{}
		proto.Merge(q, request)
		addBlocks(t, have, q)
		return nil
	}}
	admin := behindProxy(t, m, func(r *http.Request) int {
		if r.ContentLength <= limit.Load() {
			return 0
		}
		refusals.Add(1)
		return http.StatusRequestEntityTooLarge
	})
	limit.Store(1 << 20)
	for _, q := range []*metav1.WriteImportRequest{pieces(1, 512), pieces(3, 171), pieces(256, 2)} {
		if _, err := admin.WriteImport(t.Context(), q); err != nil {
			t.Fatal(err)
		}
		mu.Lock()
		addBlocks(t, want, q)
		if !maps.Equal(have, want) {
			t.Errorf("%d pieces arrived with other content", len(q.GetPieces()))
		}
		mu.Unlock()
	}
	if n := refusals.Load(); n != 2 { // 2 MiB and 1 MiB of data, once each
		t.Errorf("the proxy refused %d requests", n)
	}
	limit.Store(1000)
	if _, err := admin.WriteImport(t.Context(), pieces(1, 4)); err == nil || !strings.Contains(err.Error(), "client_max_body_size") {
		t.Errorf("with a limit below one block: %v", err)
	}
}

// TestSplitKnowsAllFields fails when the request gets a field that split would drop.
func TestSplitKnowsAllFields(t *testing.T) {
	request := (&metav1.WriteImportRequest{}).ProtoReflect()
	piece := (&metav1.ImportPiece{}).ProtoReflect()
	if request.Descriptor().Fields().Len() != 2 || piece.Descriptor().Fields().Len() != 3 {
		t.Error("copy the new field in split")
	}
}
