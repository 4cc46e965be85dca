package console

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"testing"

	"google.golang.org/grpc"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

func TestAuditInWords(t *testing.T) {
	known := auditVolumes{"iqn.bound": "db"}
	for _, c := range []struct {
		call, request, want string
		db                  bool
	}{
		{"CreateVolume", `{"name":"db","size":"1073741824"}`, "Create volume [{volume db} {size 1\u00a0GiB}]", true},
		{"CreateVolume", `{"name":"db2"}`, "Create volume [{volume db2}]", false},
		{"CreateUser", `{"name":"db","valid_seconds":"7776000","replace":true}`, "Create user [{name db} {valid 90d} {replace yes}]", false},
		{"CreateSnapshot", `{"volumes":["log","db"],"name":"s"}`, "Create snapshot [{volume log, db} {name s}]", true},
		{"CloneVolume", `{"volume":"a","snapshot":"s","name":"db"}`, "Clone volume [{volume a} {snapshot s} {clone db}]", true},
		{"RenameVolume", `{"name":"old","new_name":"db"}`, "Rename volume [{volume old} {new name db}]", true},
		{"AllowInitiator", `{"iqn":"iqn.bound","initiator":{"name":"h","chap_secret":"(hidden)"}}`, "Allow host [{volume db} {host h} {chap secret (hidden)}]", true},
		{"MapLUN", `{"iqn":"iqn.bound","volume":"db"}`, "Map volume [{volume db}]", true},
		{"ClearVolumeReservation", `{"name":"db","expected_initiators":["a","b"]}`, "Clear reservation [{volume db} {host a, b}]", true},
		{"ReadSnapshot", `{"volume_id":"7","volume_name":"db"}`, "Export snapshot [{volume id 7} {volume db}]", true},
		{"DeleteVolume", `{"deleted":"7","volume_name":"db"}`, "Delete volume [{volume id 7} {volume db}]", true},
		{"Join", `{"machine":{"name":"m2","time_unix_ms":"86400000"}}`, "Join machine [{machine name m2} {machine time 1970-01-02 00:00:00 UTC}]", false},
		{"MapLUN", `{"iqn":"trunc…`, `Map volume [{request {"iqn":"trunc…}]`, false},
	} {
		e := known.describe(&metav1.AuditEntry{Call: c.call, Request: c.request})
		var fields []string
		for _, f := range e.compact().Fields {
			fields = append(fields, "{"+f.Name+" "+f.Value+"}")
		}
		if got := fmt.Sprint(e.Action, " ", fields); got != c.want || e.concerns("db") != c.db {
			t.Errorf("%s: %s, about db: %v; want %s", c.request, got, e.concerns("db"), c.want)
		}
	}
}

// longAudit has the entries 1 to 6000. Every 50th is about the volume db.
type longAudit struct {
	metav1.TrustClient
	metav1.AdminClient
}

func (longAudit) ListVolumes(context.Context, *metav1.ListVolumesRequest, ...grpc.CallOption) (*metav1.ListVolumesReply, error) {
	return &metav1.ListVolumesReply{}, nil
}

func (longAudit) ListAudit(_ context.Context, q *metav1.ListAuditRequest, _ ...grpc.CallOption) (*metav1.ListAuditReply, error) {
	r := &metav1.ListAuditReply{}
	for n := min(q.GetBefore()-1, 6000); n > 0 && r.GetNext() == 0; n-- {
		e := &metav1.AuditEntry{Number: n, Call: "ResizeVolume", Request: `{"name":"other"}`}
		if n%50 == 0 {
			e.Request = `{"name":"db"}`
		}
		r.Entries = append(r.Entries, e)
		if len(r.GetEntries()) == int(q.GetLimit()) {
			r.Next = n
		}
	}
	return r, nil
}

func TestAuditSearchMissesNothingAcrossPages(t *testing.T) {
	want := uint64(6000)
	for before, pages := "", 0; before != "0" && pages < 10; pages++ {
		page, err := audit(t.Context(), &visit{admin: longAudit{}, trust: longAudit{}, r: &http.Request{Form: url.Values{"volume": {"db"}, "before": {before}}}})
		check(t, err)
		for _, e := range page["Entries"].([]auditEntry) {
			if e.GetNumber() != want {
				t.Fatalf("entry %d, want %d", e.GetNumber(), want)
			}
			want -= 50
		}
		before = text(page["Next"])
	}
	if want != 0 {
		t.Errorf("the search has ended before entry %d", want)
	}
}
