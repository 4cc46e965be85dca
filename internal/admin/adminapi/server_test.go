package adminapi

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	listVolumes = metav1.Admin_ListVolumes_FullMethodName
	writeImport = metav1.Admin_WriteImport_FullMethodName
)

// metaserver is a fake connection. ShowCaller returns role or refusal, and the other calls go to call.
type metaserver struct {
	grpc.ClientConnInterface
	role    string
	refusal error
	call    func(ctx context.Context, request proto.Message) error
}

func (m *metaserver) Invoke(ctx context.Context, _ string, request, reply any, _ ...grpc.CallOption) error {
	if user, ok := reply.(*metav1.User); ok {
		user.Role = m.role
		return m.refusal
	}
	if m.call == nil {
		return nil
	}
	return m.call(ctx, request.(proto.Message))
}

func (m *metaserver) handler() http.Handler {
	return WithTimeout(NewHandler(func(ctx context.Context, _ string) (context.Context, grpc.ClientConnInterface, error) {
		return ctx, m, nil
	}))
}

// expect sends a call, and checks the status and a text of the response. headers come in pairs.
func expect(t *testing.T, h http.Handler, method, form string, body io.Reader, code int, text string, headers ...string) {
	t.Helper()
	r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, method, body)
	w := httptest.NewRecorder()
	r.Header.Set("Content-Type", form)
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	h.ServeHTTP(w, r)
	if w.Code != code || !strings.Contains(w.Body.String(), text) {
		t.Errorf("%s as %s %q: %d %.200s, want %d with %q", method, form, headers, w.Code, w.Body, code, text)
	}
}

// unread is a body that fails the test when it is read.
type unread struct{ t *testing.T }

func (u unread) Read([]byte) (int, error) {
	u.t.Error("the body was read")
	return 0, io.EOF
}

func TestBodyIsReadAfterAuthentication(t *testing.T) {
	stranger := &metaserver{refusal: status.Error(codes.Unauthenticated, "ShowCaller needs a token")}
	expect(t, stranger.handler(), listVolumes, asJSON, unread{t}, 401, "ListVolumes needs a token")
	expect(t, stranger.handler(), writeImport, asProto, unread{t}, 401, "unauthenticated")
	expect(t, (&metaserver{role: "viewer"}).handler(), writeImport, asProto, unread{t}, 403, "has the role viewer")
}

// pieces returns a WriteImport with count pieces of some blocks each, and gaps between them.
func pieces(count, blocks int) *metav1.WriteImportRequest {
	q := &metav1.WriteImportRequest{VolumeId: 7}
	for i := range count {
		data := make([]byte, blocks*layout.BlockSize)
		for at := range data {
			data[at] = byte(i + at/layout.BlockSize)
		}
		q.Pieces = append(q.Pieces, &metav1.ImportPiece{Offset: uint64((2*i + 1) * len(data)), Data: data, Crcs: layout.AppendCRCs(nil, data, 0)})
	}
	return q
}

func TestRequestLimits(t *testing.T) {
	h := (&metaserver{role: "operator"}).handler()
	for form, encode := range map[string]func(proto.Message) ([]byte, error){asJSON: protojson.Marshal, asProto: proto.Marshal} {
		body := func(m proto.Message) io.Reader {
			b, err := encode(m)
			if err != nil {
				t.Fatal(err)
			}
			return bytes.NewReader(b)
		}
		expect(t, h, writeImport, form, body(pieces(256, 4)), 200, "") // the largest valid one
		expect(t, h, writeImport, form, body(pieces(10_000, 0)), 429, "too many")
		expect(t, h, writeImport, form, body(&metav1.WriteImportRequest{Pieces: []*metav1.ImportPiece{{Crcs: make([]uint32, 10_000)}}}), 429, "too many")
		expect(t, h, writeImport, form, bytes.NewReader(make([]byte, 8<<20+1)), 429, "8192 KiB")
		expect(t, h, metav1.Admin_CreateSnapshot_FullMethodName, form, body(&metav1.CreateSnapshotRequest{Volumes: make([]string, 10_000)}), 429, "too many")
		expect(t, h, metav1.Admin_ShowVolume_FullMethodName, form, body(&metav1.ShowVolumeRequest{Name: strings.Repeat("a", 64<<10)}), 429, "64 KiB")
	}
}

func hang(ctx context.Context, _ proto.Message) error {
	<-ctx.Done()
	return status.FromContextError(ctx.Err()).Err()
}

func TestDataBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := (&metaserver{call: hang}).handler()
		var wg sync.WaitGroup
		for range 4 { // a body of unknown length counts as 8 MiB
			wg.Go(func() { expect(t, h, writeImport, asProto, io.MultiReader(), 504, "", "Connect-Timeout-Ms", "30000") })
		}
		synctest.Wait()
		expect(t, h, writeImport, asProto, unread{t}, 503, "busy")
		expect(t, h, metav1.Admin_ReadSnapshot_FullMethodName, asProto, unread{t}, 503, "busy")
		expect(t, h, listVolumes, asJSON, strings.NewReader("{"), 400, "ListVolumesRequest")
		wg.Wait()
		expect(t, h, writeImport, asJSON, io.MultiReader(strings.NewReader("{")), 400, "WriteImportRequest")
	})
}

func TestConnectProtocol(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := (&metaserver{call: hang}).handler()
		expect(t, h, listVolumes, "application/xml", unread{t}, 415, asJSON)
		expect(t, h, listVolumes, asJSON, unread{t}, 501, `"code":"unimplemented"`, "Content-Encoding", "gzip")
		expect(t, h, listVolumes, asJSON, strings.NewReader(`{"delted": true}`), 400, "delted")
		expect(t, h, listVolumes, asJSON, unread{t}, 400, "Connect-Timeout-Ms", "Connect-Timeout-Ms", "1s")
		for header, want := range map[string]time.Duration{"1000": time.Second, "9999999999": time.Minute} {
			began := time.Now()
			expect(t, h, listVolumes, asJSON, strings.NewReader("{}"), 504, `"code":"deadline_exceeded"`, "Connect-Timeout-Ms", header, "Content-Encoding", "identity")
			if took := time.Since(began); took != want {
				t.Errorf("Connect-Timeout-Ms: %s took %v", header, took)
			}
		}
	})
}
