package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"sort"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// outputMax is the most output of one failed test that is shown, in bytes. The end is shown, because it tells the
// reason.
const outputMax = 64 << 10

// event is one line of "go test -json" (go doc test2json) or of the build ("build-output", "build-fail").
type event struct {
	Action      string
	Package     string
	Test        string
	Output      string
	Elapsed     float64
	ImportPath  string
	FailedBuild string
	Key, Value  string // of an attribute
}

// counts is the result of a layer.
type counts struct {
	Layer    string   `json:"layer"`
	Passed   int      `json:"passed"`
	Failed   int      `json:"failed"`
	Skipped  int      `json:"skipped"`
	Seconds  float64  `json:"seconds"`
	CPU      float64  `json:"cpu"` // seconds, of the processes that the layer waited for
	Failures []string `json:"failures,omitempty"`
	Slowest  []took   `json:"slowest,omitempty"` // at most slowestMax, the slowest first
	// Deferred has the tests that were skipped, wholly or in part, because they are slow or lack something.
	Deferred selection `json:"deferred,omitempty"`
	// Missing has the number of tests that were skipped for lack of a program or of root, by what they lacked.
	Missing map[string]int `json:"-"`
}

// missingText lists what skipped tests lacked, each with the number of those tests.
func (c counts) missingText() string {
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(c.Missing)) {
		parts = append(parts, fmt.Sprintf("%s (%d)", name, c.Missing[name]))
	}
	return strings.Join(parts, ", ")
}

// took is the duration of a test.
type took struct {
	Test    string  `json:"test"`
	Seconds float64 `json:"seconds"`
}

// slowestMax is how many tests the list of the slowest has.
const slowestMax = 10

// slowest returns the slowest tests of all.
func slowest(all []took) []took {
	slices.SortStableFunc(all, func(a, b took) int { return cmp.Compare(b.Seconds, a.Seconds) })
	return all[:min(len(all), slowestMax)]
}

// pkg is the state of one package.
type pkg struct {
	done                    bool
	passed, failed, skipped int
	output                  map[string][]byte // by test; "" for the package itself
	crash                   []string          // the first lines of the report of a crash
}

// crashStart is the first line that the runtime, the race detector or "go test" prints about a process that died.
var crashStart = regexp.MustCompile(`^(panic: |fatal error: |SIG[A-Z]+: |signal: |(FATAL: )?ThreadSanitizer)`)

// crashLinesMax is how many lines about a crash the summary repeats.
const crashLinesMax = 16

// noteCrash keeps the beginning of a crash report. It has the reason, and a long dump of goroutines displaces it from
// the output.
func (p *pkg) noteCrash(line string) {
	started := len(p.crash) > 0 || crashStart.MatchString(line)
	line = strings.TrimSpace(line)
	if started && line != "" && len(p.crash) < crashLinesMax {
		p.crash = append(p.crash, "\n      "+line)
	}
}

// tally follows the events of one run of go test.
type tally struct {
	w       io.Writer
	verbose bool // print all output at once
	pkgs    map[string]*pkg
	builds  map[string][]byte // compiler output by import path
	c       counts
}

func newTally(w io.Writer, verbose bool) *tally {
	c := counts{Deferred: selection{}, Missing: map[string]int{}}
	return &tally{w: w, verbose: verbose, pkgs: map[string]*pkg{}, builds: map[string][]byte{}, c: c}
}

// line takes one line of output. A line that is no event is passed on as it is.
func (t *tally) line(b []byte) {
	var e event
	if len(b) == 0 || b[0] != '{' || json.Unmarshal(b, &e) != nil || e.Action == "" {
		fmt.Fprintf(t.w, "%s\n", b)
		return
	}
	switch e.Action {
	case "build-output":
		t.builds[e.ImportPath] = keep(t.builds[e.ImportPath], e.Output)
		return
	case "build-fail":
		return
	}
	p := t.pkgs[e.Package]
	if p == nil {
		p = &pkg{output: map[string][]byte{}}
		t.pkgs[e.Package] = p
	}
	switch e.Action {
	case "output":
		p.output[e.Test] = keep(p.output[e.Test], e.Output)
		p.noteCrash(e.Output)
		if t.verbose {
			fmt.Fprint(t.w, e.Output)
		}
	case "attr":
		if e.Key == testenv.MissingAttr {
			t.c.Missing[e.Value]++
		}
		if e.Key == testenv.MissingAttr || e.Key == testenv.SlowAttr {
			t.c.Deferred.add(e.Package, e.Test)
		}
	case "pass", "fail", "skip":
		if e.Test == "" {
			t.packageEnd(p, e)
		} else {
			t.testEnd(p, e)
		}
	}
}

// keep appends output and drops the beginning when there is too much.
func keep(b []byte, s string) []byte {
	b = append(b, s...)
	if len(b) > 2*outputMax {
		b = append(b[:0], b[len(b)-outputMax:]...)
	}
	return b
}

// testEnd counts a test and shows the output of a failed one.
func (t *tally) testEnd(p *pkg, e event) {
	top := !strings.Contains(e.Test, "/")
	if top {
		t.c.Slowest = slowest(append(t.c.Slowest, took{short(e.Package) + " " + e.Test, e.Elapsed}))
	}
	switch e.Action {
	case "pass":
		if top {
			p.passed++
		}
	case "skip":
		if top {
			p.skipped++
		}
	case "fail":
		fmt.Fprintf(t.w, "FAIL %s %s (%.2f s)\n%s", short(e.Package), e.Test, e.Elapsed, tail(p.output[e.Test]))
		if top {
			p.failed++
			t.c.Failures = append(t.c.Failures, short(e.Package)+" "+e.Test+remarks(p.output[e.Test]))
		}
	}
	delete(p.output, e.Test)
}

// packageEnd closes a package.
func (t *tally) packageEnd(p *pkg, e event) {
	p.done = true
	if e.Action == "fail" && p.failed == 0 {
		t.packageFailed(p, e)
	}
	t.c.Passed += p.passed
	t.c.Failed += p.failed
	t.c.Skipped += p.skipped
	if p.passed+p.failed+p.skipped > 0 {
		fmt.Fprintf(t.w, "%-4s %-44s %3d passed %2d failed %2d skipped %7.2f s\n",
			e.Action, short(e.Package), p.passed, p.failed, p.skipped, e.Elapsed)
	}
	p.output = nil
}

// packageFailed counts a package that failed as such. It shows the whole output of the package, the tests that had
// not ended included: one of them panicked or hung.
func (t *tally) packageFailed(p *pkg, e event) {
	p.failed++
	what := short(e.Package)
	fmt.Fprintf(t.w, "FAIL %s\n%s", what, tail(t.builds[e.FailedBuild]))
	names := make([]string, 0, len(p.output))
	for name := range p.output {
		names = append(names, name)
	}
	sort.Strings(names)
	for _, name := range names {
		fmt.Fprintf(t.w, "%s", tail(p.output[name]))
	}
	t.c.Failures = append(t.c.Failures, what+" (package)"+strings.Join(p.crash, ""))
}

// finish closes the run: packages that never ended, and a command that failed without a failed test, are
// failures.
func (t *tally) finish(name string, waitErr, readErr error) counts {
	t.c.Layer = name
	open := make([]string, 0, len(t.pkgs))
	for pkgName, p := range t.pkgs {
		if !p.done {
			open = append(open, pkgName)
		}
	}
	sort.Strings(open)
	for _, pkgName := range open {
		p := t.pkgs[pkgName]
		t.packageFailed(p, event{Package: pkgName})
		t.c.Passed += p.passed
		t.c.Failed += p.failed
		t.c.Skipped += p.skipped
	}
	switch {
	case readErr != nil:
		t.fail(name, readErr.Error())
	case waitErr != nil && t.c.Failed == 0:
		t.fail(name, waitErr.Error())
	case t.c.Passed+t.c.Failed == 0:
		t.fail(name, "no test ran")
	}
	return t.c
}

// fail counts one failure of the layer itself.
func (t *tally) fail(name, why string) {
	t.c.Failed++
	t.c.Failures = append(t.c.Failures, name+": "+why)
	fmt.Fprintf(t.w, "FAIL %s: %s\n", name, why)
}

// short drops the module from an import path.
func short(p string) string {
	return strings.TrimPrefix(p, "github.com/ashlar-storage/ashlar/")
}

// tail is the end of an output.
func tail(b []byte) []byte {
	if len(b) > outputMax {
		return b[len(b)-outputMax:]
	}
	return b
}

// remark is the first line of a message of a test; the messages of subtests are further in.
var remark = regexp.MustCompile(`^ {4,}[\w-]+_test\.go:\d+: `)

// remarksMax is how many messages of a failed test the summary repeats.
const remarksMax = 5

// remarks returns the first line of each of the last messages of a failed test. It leaves out the headings of daemon logs
// ("--- NAME"), which would displace the reason for the failure.
func remarks(out []byte) string {
	var all []string
	for l := range strings.Lines(string(out)) {
		if m := remark.FindString(l); m != "" && !strings.HasPrefix(l[len(m):], "--- ") {
			all = append(all, "\n      "+strings.TrimSpace(l))
		}
	}
	return strings.Join(all[max(len(all)-remarksMax, 0):], "")
}
