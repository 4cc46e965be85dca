package report

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"io"
	"path"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// failing is a connection whose calls fail.
type failing struct {
	grpc.ClientConnInterface
	code codes.Code
}

func (f failing) Invoke(context.Context, string, any, any, ...grpc.CallOption) error {
	return status.Error(f.code, "no")
}

func options(code codes.Code, local func(string) (*metav1.DaemonFiles, error)) Options {
	return Options{Admin: metav1.NewAdminClient(failing{code: code}), Trust: metav1.NewTrustClient(failing{code: code}), Local: local, LocalName: "m1"}
}

func TestRefusedCallerGetsNothing(t *testing.T) {
	local := func(string) (*metav1.DaemonFiles, error) { return &metav1.DaemonFiles{}, nil }
	for _, o := range []Options{options(codes.PermissionDenied, local), options(codes.Unauthenticated, local), options(codes.Unavailable, nil)} {
		var out bytes.Buffer
		if _, err := Write(t.Context(), &out, o); err == nil || out.Len() > 0 {
			t.Errorf("%d bytes, %v", out.Len(), err)
		}
	}
}

// TestSecretsAndNamesFromAMachine: a log quotes secrets, and the names lead out of the directory.
func TestSecretsAndNamesFromAMachine(t *testing.T) {
	secret := trust.NewSecret()
	token := (&trust.Invitation{Secret: secret}).String()
	log, _ := json.Marshal([]any{
		token, secret, strings.Repeat("5e", 32), "https://root:planted@10.0.0.1:2379", "root:planted@10.0.0.1", "https://hooks.example.com/T0/planted",
		"https://example.com?key=planted", "-----BEGIN PRIVATE KEY-----\nplanted\n-----END PRIVATE KEY-----",
		map[string]string{"chap_secret": "planted", "request": `{"password":"planted"}`},
		"kept at 10.0.0.1:7400",
	})
	var out bytes.Buffer
	summary, err := Write(t.Context(), &out, options(codes.Unavailable, func(string) (*metav1.DaemonFiles, error) {
		return &metav1.DaemonFiles{
			Daemons: []string{"../../..", supervisor},
			Files:   []*metav1.DaemonFile{{Name: "../../../../log", Content: log}, {Name: "x", Error: "\x1b" + token}},
		}, nil
	}))
	if err != nil || summary.Files != 3 || len(summary.Missing) != 3 || summary.Bytes != int64(out.Len()) {
		t.Fatalf("%+v, %v", summary, err)
	}
	zip, err := gzip.NewReader(&out)
	if err != nil {
		t.Fatal(err)
	}
	in := tar.NewReader(zip)
	for h, err := in.Next(); err == nil; h, err = in.Next() {
		content, _ := io.ReadAll(in)
		for _, s := range []string{"planted", secret, token, "5e5e", "\x1b"} {
			if bytes.Contains(content, []byte(s)) {
				t.Errorf("%s has %q: %s", h.Name, s, content)
			}
		}
		inside, _ := path.Match("ashlar-report-*/machines/m1/*/*", h.Name)
		if path.Base(h.Name) != "missing.txt" && (!inside || !json.Valid(content) || !bytes.Contains(content, []byte("kept at 10.0.0.1:7400"))) {
			t.Errorf("%s: %s", h.Name, content)
		}
	}
}
