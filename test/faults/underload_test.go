//go:build e2e

package faults

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// copyset is what "copyset list" says of one.
type copyset struct {
	ID     uint64 `json:"id"`
	Commit uint64 `json:"commit"`
	// Leader is the chunkserver that leads it, 0 for none.
	Leader uint64        `json:"leader"`
	Peers  []copysetPeer `json:"peers"`
	// Operation is not nil while a peer is being replaced.
	Operation *struct{} `json:"operation"`
}

type copysetPeer struct {
	Chunkserver uint64 `json:"chunkserver"`
	Role        string `json:"role"`
	Match       uint64 `json:"match"`
	Up          bool   `json:"up"`
}

func copysets(t *testing.T, cl *cluster.Cluster) map[uint64]copyset {
	t.Helper()
	var list []copyset
	e2e.Must(t, json.Unmarshal([]byte(e2e.Admin(t, cl, "copyset", "list", "-o", "json")), &list))
	out := map[uint64]copyset{}
	for _, c := range list {
		out[c.ID] = c
	}
	if len(out) == 0 {
		t.Fatal("no copysets")
	}
	return out
}

// site is where a chunkserver is.
type site struct{ role, zone string }

// places returns where the chunkservers are, by their ids.
func places(t *testing.T, cl *cluster.Cluster) map[uint64]site {
	t.Helper()
	var list []struct {
		ID           uint64
		Zone, Server string
	}
	e2e.Must(t, json.Unmarshal([]byte(e2e.Admin(t, cl, "chunkserver", "list", "-o", "json")), &list))
	out := map[uint64]site{}
	for _, c := range list {
		out[c.ID] = site{role: "chunkserver-" + strings.TrimPrefix(c.Server, "server-"), zone: c.Zone}
	}
	return out
}

// placement returns where a volume's bytes are.
func placement(t *testing.T, cl *cluster.Cluster, volume string) *layout.Map {
	t.Helper()
	var v struct {
		Size        int64  `json:"size_bytes"`
		ChunkSize   uint32 `json:"chunk_size_bytes"`
		StripeUnit  uint32 `json:"stripe_unit_bytes"`
		StripeCount uint32 `json:"stripe_count"`
		Ranges      []struct {
			First    uint32 `json:"first_chunk"`
			Chunks   uint32
			Copysets []layout.CopysetID
		}
	}
	e2e.Must(t, json.Unmarshal([]byte(e2e.Admin(t, cl, "volume", "show", volume, "-o", "json")), &v))
	m := &layout.Map{Volume: 1, Size: v.Size, ChunkSize: v.ChunkSize, StripeUnit: v.StripeUnit, StripeCount: v.StripeCount}
	for _, r := range v.Ranges {
		m.Ranges = append(m.Ranges, layout.Range{First: r.First, Chunks: r.Chunks, Copysets: r.Copysets})
	}
	e2e.Must(t, m.Validate())
	return m
}

// scrubState is what the chunkservers say of their scrubs: how many run, how many blocks the last ones found and repaired, and how
// many cannot be repaired.
type scrubState struct{ chunkservers, running, damaged, repaired, left int }

// readScrubs sums up what "chunkserver scrub --all" printed.
func readScrubs(t *testing.T, out []byte) (s scrubState) {
	t.Helper()
	var all []struct {
		Running bool
		Last    struct {
			Damaged  int `json:"damaged_blocks"`
			Repaired int `json:"repaired_blocks"`
		}
		Unrepairable []struct{}
	}
	e2e.Must(t, json.Unmarshal(out, &all))
	for _, c := range all {
		s.chunkservers++
		s.damaged += c.Last.Damaged
		s.repaired += c.Last.Repaired
		s.left += len(c.Unrepairable)
		if c.Running {
			s.running++
		}
	}
	return s
}

// reportsFresh is after how long the metaserver's view is later than an event: two heartbeats and some.
const reportsFresh = 2500 * time.Millisecond

// awaitCaughtUp waits until every peer of every copyset is up and has what was committed a moment after the call,
// and the cluster says that it is healthy.
func awaitCaughtUp(t *testing.T, cl *cluster.Cluster, limit time.Duration) {
	t.Helper()
	start := time.Now()
	time.Sleep(reportsFresh)
	goal := copysets(t, cl)
	behind := 0
	for time.Since(start) < limit {
		behind = 0
		for id, c := range copysets(t, cl) {
			for _, p := range c.Peers {
				if !p.Up || p.Match < goal[id].Commit {
					behind++
				}
			}
		}
		if behind == 0 {
			t.Logf("caught up after %v", time.Since(start).Round(100*time.Millisecond))
			e2e.AwaitHealthy(t, cl, limit)
			return
		}
		time.Sleep(200 * time.Millisecond)
	}
	t.Fatalf("%d peers are behind after %v", behind, limit)
}

// active finds the index of the metaserver that says it is active, from the cluster's own status.
func active(t *testing.T, cl *cluster.Cluster, limit time.Duration) int {
	t.Helper()
	start := time.Now()
	var err error
	var o e2e.Object
	for e2e.Elapsed(start) < limit {
		if o, err = e2e.Status(t, cl, e2e.AllMeta(cl)); err == nil {
			if n := e2e.ActiveMetaserver(cl, o); n >= 0 {
				return n
			}
		}
		time.Sleep(200 * time.Millisecond)
	}
	t.Fatalf("no active metaserver after %v: %v %v", limit, o, err)
	return -1
}
