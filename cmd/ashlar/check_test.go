package main

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/cli"
	"github.com/ashlar-storage/ashlar/storage/metaclient/metatest"
)

// failingStatus is a metaserver that answers ClusterStatus with an error.
type failingStatus struct {
	metav1.UnimplementedAdminServer
	err error
}

func (f *failingStatus) ClusterStatus(context.Context, *metav1.ClusterStatusRequest) (*metav1.ClusterStatusReply, error) {
	return nil, f.err
}

func TestCheckFailures(t *testing.T) {
	standby := " --timeout 100ms --meta " + metatest.Serve(t, &failingStatus{err: metatest.Standby("")})
	closed := " --meta " + metatest.Serve(t, &failingStatus{err: status.Error(codes.Unauthenticated, "the token has expired")})
	for _, c := range []struct {
		line   string
		exit   int
		stdout string
	}{
		{"status --check" + standby, 2, "CRITICAL: no metaserver answered"},
		{"status --check -o json" + standby, 2, ""},
		{"status --check" + closed, 3, "UNKNOWN: the token has expired"},
		{"status --check --metas x", 3, "UNKNOWN: unknown flag: --metas"},
		{"status --metas x --check", 3, "UNKNOWN: unknown flag: --metas"},
		{"status --timeout 5 --check", 3, "UNKNOWN: --timeout"},
		{"status --check -o xml", 3, "UNKNOWN: -o"},
		{"status --check=maybe", 3, "UNKNOWN: --check"},
		{"status now --check", 3, `UNKNOWN: unexpected argument "now"`},
		{"staus --check", 3, "UNKNOWN: "},
		{"status --check=false --metas x", 1, ""},
		{"status" + standby, 1, ""},
		{"tasks --check", 1, ""},
	} {
		root, out := newRoot(), &bytes.Buffer{}
		root.SetOut(out)
		root.SetErr(io.Discard)
		err := cli.Execute(t.Context(), root, strings.Fields("cluster "+c.line))
		exit := &cli.ExitError{Status: 1}
		errors.As(err, &exit)
		if err == nil || exit.Status != c.exit || !strings.HasPrefix(out.String(), c.stdout) || c.stdout == "" && out.Len() > 0 {
			t.Errorf("%s: exit status %d (%v) with %q, want %d with %q", c.line, exit.Status, err, out, c.exit, c.stdout)
		}
	}
}
