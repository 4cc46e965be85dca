package e2e

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

// StartCluster starts a cluster for one test and stops it at its end. A directory that opt names is the caller's to remove.
func StartCluster(t *testing.T, opt cluster.Options) *cluster.Cluster {
	t.Helper()
	SkipForeign(t)
	if opt.Dir == "" {
		opt.Dir = ClusterDir(t)
	}
	opt.Binary = Binary(t)
	cl, err := cluster.Start(t.Context(), opt)
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("cluster ready in %v: %s", cl.ReadyIn.Round(time.Millisecond), cl.URL(0))
	t.Cleanup(func() {
		if t.Failed() {
			cl.DumpLogs(LogWriter{T: t})
		}
		if err := cl.Stop(); err != nil {
			t.Error(err)
		}
	})
	return cl
}

// ClusterDir makes the directory of a cluster, which is removed at the end of the test.
func ClusterDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "ashlar-e2e-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if os.Getenv("E2E_KEEP") != "" {
			return
		}
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return filepath.Join(dir, "data")
}

// LogWriter prints into a test's log.
type LogWriter struct{ T *testing.T }

func (w LogWriter) Write(b []byte) (int, error) {
	w.T.Logf("%s", b)
	return len(b), nil
}

// Admin runs an administrator's command that must succeed.
func Admin(t *testing.T, cl *cluster.Cluster, args ...string) string {
	t.Helper()
	out, err := cl.Admin(t.Context(), args...)
	if err != nil {
		t.Fatal(err)
	}
	return string(out)
}

// Object is a decoded JSON object whose keys are compared without case and underscores.
type Object map[string]any

// Field returns the value of a key, or nil.
func (o Object) Field(name string) any {
	flat := func(s string) string { return strings.ToLower(strings.ReplaceAll(s, "_", "")) }
	for k, v := range o {
		if flat(k) == flat(name) {
			return v
		}
	}
	return nil
}

// Status is what "cluster status" says through the given metaservers.
func Status(t *testing.T, cl *cluster.Cluster, meta string) (Object, error) {
	t.Helper()
	out, err := cl.AdminAt(t.Context(), meta, "cluster", "status", "-o", "json")
	if err != nil {
		return nil, err
	}
	var o Object
	if err := json.Unmarshal(out, &o); err != nil {
		return nil, err
	}
	return o, nil
}

// ActiveMetaserver returns the index in cl.Meta of the active metaserver of a status, or -1 unless there is exactly one.
func ActiveMetaserver(cl *cluster.Cluster, o Object) int {
	list, _ := o.Field("metaservers").([]any)
	found := -1
	for _, m := range list {
		m, _ := m.(map[string]any)
		if Object(m).Field("active") != true {
			continue
		}
		for i, addr := range cl.Meta {
			if Object(m).Field("address") == addr {
				if found >= 0 {
					return -1
				}
				found = i
			}
		}
	}
	return found
}

// AllMeta is the address list of all metaservers.
func AllMeta(cl *cluster.Cluster) string { return strings.Join(cl.Meta, ",") }

// AwaitHealthy waits until the cluster says that nothing is wrong with it.
func AwaitHealthy(t *testing.T, cl *cluster.Cluster, limit time.Duration) {
	t.Helper()
	start := time.Now()
	var last Object
	for Elapsed(start) < limit {
		o, err := Status(t, cl, AllMeta(cl))
		if err == nil && o.Field("healthy") == true {
			t.Logf("healthy after %v", time.Since(start).Round(100*time.Millisecond))
			return
		}
		last = o
		time.Sleep(300 * time.Millisecond)
	}
	t.Fatalf("not healthy after %v: %v", limit, last)
}

// Problems is what "cluster status" says is wrong.
func Problems(t *testing.T, cl *cluster.Cluster) []string {
	t.Helper()
	o, err := Status(t, cl, AllMeta(cl))
	Must(t, err)
	var out []string
	list, _ := o.Field("problems").([]any)
	for _, p := range list {
		out = append(out, p.(string))
	}
	return out
}

// AwaitProblem waits until one of the problems has all of the texts, and tells how long that took.
func AwaitProblem(t *testing.T, cl *cluster.Cluster, limit time.Duration, texts ...string) time.Duration {
	t.Helper()
	start := time.Now()
	for {
		all := Problems(t, cl)
		if slices.ContainsFunc(all, func(p string) bool {
			return !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(p, text) })
		}) {
			return time.Since(start)
		}
		if Elapsed(start) > limit {
			t.Fatalf("no problem with %q after %v: %q", texts, limit, all)
		}
		time.Sleep(200 * time.Millisecond)
	}
}
