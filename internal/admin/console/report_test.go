package console

import (
	"compress/gzip"
	"io"
	"net/url"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestReport(t *testing.T) {
	f := newFake(t)
	f.see("/report", "", "Download the report", "ashlar cluster report")
	f.called("CollectFiles", "none")
	f.reply("ClusterStatus", `cluster_id: "0123abcd"`)
	w := visitWith(t, f.c, "", "/report", url.Values{})
	plain, err := gzip.NewReader(w.Body)
	check(t, err)
	archive, err := io.ReadAll(plain)
	check(t, err)
	if !strings.Contains(string(archive), "0123abcd") || !strings.HasPrefix(w.Header().Get("Content-Disposition"), "attachment; filename=ashlar-report-") {
		t.Errorf("%v: %q", w.Header(), archive)
	}

	f.as("operator")
	f.reply("CollectFiles", status.Error(codes.PermissionDenied, "this is for admins"))
	f.see("/report", "", "Only an admin", "!Download the report")
	if w := f.see("/report", "do=it", "This is for admins"); w.Header().Get("Content-Disposition") != "" {
		t.Errorf("the error is a download: %v", w.Header())
	}
}
