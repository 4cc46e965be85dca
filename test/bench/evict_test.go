package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestOpenDataFiles(t *testing.T) {
	for name, size := range map[string]int64{"data": dataFileMin, "index": dataFileMin - 1} {
		path := filepath.Join(t.TempDir(), name)
		for range 2 {
			f, err := os.Create(path)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = f.Close() })
			if err := f.Truncate(size); err != nil {
				t.Fatal(err)
			}
		}
	}
	names, err := openDataFiles([]int{os.Getpid()})
	if err != nil || len(names) != 1 {
		t.Fatalf("%q, %v", names, err)
	}
	if path, err := os.Readlink(names[0]); err != nil || filepath.Base(path) != "data" {
		t.Errorf("%q, %v", path, err)
	}
}

func TestFromDevice(t *testing.T) {
	opt, err := parse([]string{"-workloads", "rr4k-q32,rr4k-q32-hot", "-targets", "ashlar"})
	if err != nil {
		t.Fatal(err)
	}
	var all []result
	for i, read := range []float64{90 * 4 * kib, 0} {
		r := result{Target: "ashlar", Workload: opt.workloads[i].name}
		r.setTraffic(opt.workloads[i], 100, traffic{read: read, known: true})
		all = append(all, r)
	}
	var out strings.Builder
	if err := table(&out, opt, all); err != nil || !strings.Contains(out.String(), " 90 %") || !strings.Contains(out.String(), " 0 %") {
		t.Errorf("%v in\n%s", err, out.String())
	}
	var unknown result
	if unknown.setTraffic(opt.workloads[0], 100, traffic{}); unknown.FromDevice != nil {
		t.Error("a share without processes")
	}
}

func TestColdIndexRunsOnlyIfNamed(t *testing.T) {
	for names, want := range map[string]bool{"": false, "rw4k-q32-index": true} {
		got, err := choose(names, workloads)
		if err != nil || slices.ContainsFunc(got, func(w workload) bool { return w.condition == coldIndex }) != want {
			t.Errorf("%q: %v, %v", names, got, err)
		}
	}
}
