package cli

import (
	"encoding/json"
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/metaclient/metatest"
)

func TestStatusCommand(t *testing.T) {
	_, meta := metatest.ServeCluster(t)
	out, _, err := run(t, meta, "cluster", "status")
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"problems: 1", "Chunkserver 2 is down: start it again.", "a:1, active", "1TiB of 3TiB", "d:1, up"} {
		if !strings.Contains(out, want) {
			t.Errorf("no %q in\n%s", want, out)
		}
	}
	out, _, err = run(t, meta, "cluster", "status", "-o", "json")
	var v map[string]any
	if err != nil || json.Unmarshal([]byte(out), &v) != nil || v["healthy"] != false || v["capacity_bytes"] != float64(3<<40) {
		t.Errorf("%v %s", err, out)
	}
	if cs := v["chunkservers"].([]any)[0].(map[string]any); cs["state"] != "down" || cs["id"] != float64(2) {
		t.Errorf("chunkserver %v", cs)
	}
}

func TestRemoveCommands(t *testing.T) {
	f, meta := metatest.ServeCluster(t)
	out, _, err := run(t, meta, "chunkserver", "remove", "4")
	if err != nil || out != "chunkserver 4 removed\n" || f.Asked()[0].(*metav1.RemoveChunkserverRequest).GetId() != 4 {
		t.Errorf("%v %q, asked for %v", err, out, f.Asked())
	}
	out, _, err = run(t, meta, "gateway", "remove", "g", "-o", "json")
	if err != nil || out != "{\n  \"removed\": \"g\"\n}\n" || f.Asked()[1].(*metav1.RemoveGatewayRequest).GetName() != "g" {
		t.Errorf("%v %q, asked for %v", err, out, f.Asked())
	}
	if _, _, err = run(t, meta, "chunkserver", "remove", "x"); err == nil || !strings.Contains(err.Error(), "ashlar chunkserver list") {
		t.Errorf("got %v", err)
	}
	out, _, err = run(t, meta, "gateway", "list")
	lines := strings.Split(out, "\n")
	if err != nil || len(lines) != 4 || strings.Join(strings.Fields(lines[1]), " ") != "g d:1, d:2 up 4 1 0s ago" ||
		strings.Join(strings.Fields(lines[2]), " ") != "h - down 0 - never" {
		t.Errorf("%v\n%s", err, out)
	}
	out, _, err = run(t, meta, "gateway", "list", "-o", "json")
	var v []struct {
		Up       bool     `json:"up"`
		Sessions uint32   `json:"sessions"`
		Portals  []string `json:"portals"`
	}
	if err != nil || json.Unmarshal([]byte(out), &v) != nil || len(v) != 2 || v[0].Sessions != 4 || v[1].Up || v[1].Portals == nil {
		t.Errorf("%v %s", err, out)
	}
}

// TestDrain: the verb says that the drain goes on, or follows it to its end.
func TestDrain(t *testing.T) {
	t.Parallel()
	f, meta := metatest.ServeCluster(t)
	f.Copysets = 2
	_, errs, err := run(t, meta, "chunkserver", "drain", "2")
	if want := "chunkserver 2 is being drained, 2 copysets remain: see ashlar cluster status, or wait with --wait\n"; err != nil || errs != want {
		t.Errorf("%v, stderr %q", err, errs)
	}
	out, errs, err := run(t, meta, "chunkserver", "drain", "2", "--wait")
	if err != nil || strings.Count(errs, "\n") != 2 || !strings.Contains(errs, "1 copysets remain") || !strings.Contains(out, "0, leads 0") {
		t.Errorf("%v, stderr %q, stdout %s", err, errs, out)
	}
	if _, errs, err = run(t, meta, "chunkserver", "drain", "2", "--cancel"); err != nil || errs != "" {
		t.Errorf("%v, stderr %q", err, errs)
	}
}

func TestReplacePeer(t *testing.T) {
	t.Parallel()
	f, meta := metatest.ServeCluster(t)
	op := func(step string, done uint64) *metav1.Operation {
		return &metav1.Operation{Kind: "replace-peer", Step: step, OldPeer: 2, NewPeer: 9, NewChunkserver: 4, DoneBytes: done, TotalBytes: 4096}
	}
	f.During = []*metav1.Operation{op("copy", 1024), op("copy", 1024), op("copy", 4096)}
	out, errs, err := run(t, meta, "copyset", "replace-peer", "3", "--peer", "2", "--to", "4", "--wait")
	if err != nil {
		t.Fatal(err)
	}
	if q := f.Asked()[0].(*metav1.ReplacePeerRequest); q.GetCopyset() != 3 || q.GetPeer() != 2 || q.GetChunkserver() != 4 {
		t.Errorf("asked for %v", q)
	}
	if n := strings.Count(errs, "\n"); n != 3 || !strings.Contains(errs, "copy (1KiB of 4KiB)") {
		t.Errorf("progress:\n%s", errs)
	}
	if !strings.Contains(out, "Peer 9") || strings.Contains(out, "Operation") {
		t.Errorf("at the end:\n%s", out)
	}
	if _, _, err = run(t, meta, "copyset", "show", "x"); err == nil || !strings.Contains(err.Error(), "ashlar copyset list") {
		t.Errorf("got %v", err)
	}
}
