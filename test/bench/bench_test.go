package main

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
)

func TestStamp(t *testing.T) {
	b := noise(16<<10, 1)
	stamp(b, 1<<20)
	if err := stamped(b, 1<<20); err != nil {
		t.Error(err)
	}
	if stamped(b, 1<<20+4096) == nil {
		t.Error("a block of another place was not found")
	}
	b[8192+15] ^= 1
	if stamped(b, 1<<20) == nil {
		t.Error("a wrong third block was not found")
	}
}

func TestParse(t *testing.T) {
	opt, err := parse([]string{"-workloads", "rw4k-q1,sr1m-q8", "-pids", "12,13", "-url", "iscsi://127.0.0.1:3260/iqn.x/2", "-seconds", "0.5"})
	if err != nil || len(opt.workloads) != 2 || len(opt.pids) != 2 || opt.targets[0] != "url" || opt.seconds != time.Second/2 {
		t.Errorf("%+v, %v", opt, err)
	}
	unit, err := parseURL(opt.url)
	want := initiator.Config{Portal: "127.0.0.1:3260", Target: "iqn.x", LUN: 2, Name: initiatorName}
	if err != nil || unit != want {
		t.Errorf("%+v, %v", unit, err)
	}
	for _, args := range [][]string{{"-workloads", "nope"}, {"-pids", "x"}} {
		if _, err := parse(args); err == nil {
			t.Errorf("%v: no error", args)
		}
	}
}

func TestEngine(t *testing.T) {
	opt, err := parse([]string{"-engine", "-seconds", "2", "-ramp", "0.5", "-workloads", "rr4k-q128,sw1m-s4q8"})
	if err != nil || strings.Join(opt.targets, " ") != "ram tgt-ram gotgt gateway gotgt-volume" || opt.size != 256<<20 || len(opt.workloads) != 2 {
		t.Fatalf("%+v, %v", opt, err)
	}
	tg := target{unit: initiator.Config{Portal: "127.0.0.1:1", Target: "iqn.x", LUN: 2}}
	got := strings.Join(opt.workloads[1].loadArgs(opt, tg), " ")
	want := "--url iscsi://127.0.0.1:1/iqn.x/2 --rw write --bs 1048576 --qd 8 --sessions 4 --seconds 2 --ramp 0.5 --size 268435456 --check"
	if got != want {
		t.Errorf("arguments %q", got)
	}
	if _, err := parse([]string{"-workloads", "rr4k-q128"}); err == nil {
		t.Error("a workload of the engines without -engine")
	}
	if opt, _ := parse(nil); opt.size != 1<<30 || opt.targets[0] != "ashlar" {
		t.Errorf("defaults: %+v", opt)
	}
	for _, line := range []string{"", "ready\n", "no\n"} {
		if _, err := readyUnit(t.Context(), strings.NewReader(line)); err == nil {
			t.Errorf("%q: no error", line)
		}
	}
	if u, err := readyUnit(t.Context(), strings.NewReader("ready iscsi://127.0.0.1:9/iqn.x/0\n")); err != nil || u.Target != "iqn.x" {
		t.Errorf("%+v, %v", u, err)
	}
}

func TestSumAndTable(t *testing.T) {
	w := &worker{failed: 1, errs: []string{"e"}}
	for range 100 {
		w.hist.Add(time.Millisecond)
	}
	before := usage{roles: map[string]time.Duration{"a": 0, "b": time.Second}}
	after := usage{roles: map[string]time.Duration{"a": 10 * time.Millisecond, "b": time.Second}, own: time.Second}
	r := sum([]*worker{w}, workload{name: "x", block: 4096}, time.Second, before, after)
	if r.IOPS != 100 || r.CPUMicros != 100 || r.OwnMicros != 10000 || r.Errors != 1 || r.MBps != 0.4096 {
		t.Errorf("%+v", r)
	}
	r.Workload, r.Target = "x", "t"
	var out strings.Builder
	err := table(&out, options{rounds: 1, targets: []string{"t"}, workloads: []workload{{name: "x"}}}, []result{r})
	if err != nil || !strings.Contains(out.String(), "a 100") {
		t.Errorf("table:\n%s", out.String())
	}
	if m := median([]float64{5, 1, 3}); m != 3 {
		t.Errorf("median %v", m)
	}
}

func TestOther(t *testing.T) {
	if opt, err := parse([]string{"-other", "old"}); err != nil || strings.Join(opt.targets, " ") != "ashlar other tgt-sync" {
		t.Errorf("%v, %v", opt.targets, err)
	}
	if _, err := parse([]string{"-targets", "ashlar,other"}); err == nil {
		t.Error("the target other without a binary")
	}
}

func TestRatios(t *testing.T) {
	opt, err := parse([]string{"-workloads", "rw4k-q1,sw1m-s4q32-neighbour,rw4k-q1-busy"})
	if err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	err = table(&out, opt, []result{
		{Target: "ashlar", Workload: "rw4k-q1", IOPS: 1000, P50Micros: 800, P99Micros: 2000, CPUMicros: 900},
		{Target: "tgt-sync", Workload: "rw4k-q1", IOPS: 4000, P50Micros: 200, P99Micros: 1000, CPUMicros: 100},
		{Target: "ashlar", Workload: "sw1m-s4q32-neighbour", MBps: 200},
		{Target: "ashlar", Workload: "rw4k-q1-busy", IOPS: 250, P50Micros: 2400, P99Micros: 16000, NeighbourMBps: 190},
	})
	text := strings.Join(strings.Fields(out.String()), " ")
	for _, want := range []string{"rw4k-q1 0.25 4.00 2.00 9.00", "rw4k-q1-busy rw4k-q1 ashlar 0.25 3.00 8.00 - 0.95"} {
		if err != nil || !strings.Contains(text, want) {
			t.Errorf("no %q (%v) in\n%s", want, err, out.String())
		}
	}
}

func TestMarkdownTable(t *testing.T) {
	opt, err := parse([]string{"-engine", "-targets", "gateway,gotgt-volume", "-workloads", "rw4k-s4q32,sr1m-q8"})
	if err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	markdownTable(&out, opt, []result{
		{Target: "gateway", Workload: "rw4k-s4q32", IOPS: 4000, CPUMicros: 30},
		{Target: "gotgt-volume", Workload: "rw4k-s4q32", IOPS: 1000, CPUMicros: 120},
		{Target: "gateway", Workload: "sr1m-q8", MBps: 500, CPUMicros: 700},
	})
	want := `
| workload | ashlar, volume | gotgt, volume |
|---|---|---|
| 4 KiB random write, 4 sessions at queue depth 32 | 4000 IOPS, 30.0 µs | 1000 IOPS, 120.0 µs |
| 1 MiB sequential read, queue depth 8 | 500 MB/s, 700 µs | no result |
`
	if out.String() != want {
		t.Errorf("got%s", out.String())
	}
}

func TestGotgtNeedsNamespace(t *testing.T) {
	t.Setenv(namespaceVar, "")
	_, err := startGotgt(t.Context(), options{dir: t.TempDir()}, "no-such-program")
	if err == nil || !strings.Contains(err.Error(), "network namespace") {
		t.Errorf("got %v", err)
	}
}

// TestMachineIsNotLimited: outside its own namespace, the benchmark must not touch the loopback device.
func TestMachineIsNotLimited(t *testing.T) {
	t.Setenv(namespaceVar, "")
	t.Setenv("PATH", t.TempDir())
	if _, err := limitLoopback(t.Context(), 1); !errors.Is(err, errSkipped) {
		t.Errorf("got %v", err)
	}
}
