//go:build e2e

package hosts

import (
	"bufio"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// conformanceMax bounds one test of iscsi-test-cu.
const conformanceMax = 2 * time.Minute

// verdict is how one test of the suite ended.
type verdict string

const (
	vPass    verdict = "PASS"
	vFail    verdict = "FAIL"
	vSkip    verdict = "SKIP"
	vTimeout verdict = "TIMEOUT"
)

// TestConformance runs every test of libiscsi's iscsi-test-cu alone. A regular expression in E2E_CONFORMANCE selects some.
// testdata/conformance.txt lists the tests that are expected to fail or to be skipped, each with its reason; any
// other result than PASS fails, and so does a listed test that passes.
func TestConformance(t *testing.T) {
	filter := regexp.MustCompile(os.Getenv("E2E_CONFORMANCE"))
	u := newUnit(t, "256MiB")
	s := scores{table: map[string]map[verdict]int{}}
	if !e2e.Foreign() {
		s.known = readKnown(t, "testdata/conformance.txt")
	}
	var names []string
	for _, name := range conformanceTests(t) {
		if filter.MatchString(name) {
			names = append(names, name)
		}
	}
	s.run(t, names, u, otherUnits(t, u))
	t.Log(s.text())
}

// scores are the verdicts of a run, by suite.
type scores struct {
	known map[string]expectation
	mu    sync.Mutex
	table map[string]map[verdict]int
}

// run runs tests one after the other on u, those in others on their own unit.
func (s *scores) run(t *testing.T, tests []string, u e2e.Unit, others map[string]e2e.Unit) {
	t.Helper()
	for _, name := range tests {
		on, special := others[name]
		if !special {
			on = u
		}
		v, why := conform(t, on, name)
		suite, _, _ := strings.Cut(name, ".")
		s.count(suite, v)
		e, one := s.known[name]
		if !one {
			e = s.known[suite+".*"]
		}
		switch {
		case v == vPass && e.verdict == "":
		case v == e.verdict:
		case v == vPass:
			t.Errorf("%s passes now: take it out of testdata/conformance.txt (%s)", name, e.why)
		case e2e.Foreign():
			t.Logf("%s %s: %s", v, name, why)
		default:
			t.Errorf("%s %s: %s", v, name, why)
		}
	}
}

func (s *scores) count(suite string, v verdict) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.table[suite] == nil {
		s.table[suite] = map[verdict]int{}
	}
	s.table[suite][v]++
}

// otherUnits are the logical units of tests that the usual one can not be used for, by test:
//   - the suite ReadOnly is for a write-protected one;
//   - GetLBAStatus.UnmapSingle asks about LBA i+1 and wants the answer to begin one physical block behind i, which only holds
//     where a physical block is one logical block;
//   - MultipathIO.CompareAndWrite zeroes 256 blocks and goes on to the next one, which has to be zero as well.
func otherUnits(t *testing.T, u e2e.Unit) map[string]e2e.Unit {
	t.Helper()
	if e2e.Foreign() || u.Cluster == nil {
		return nil
	}
	readOnly := u
	large := u
	fresh := u
	readOnly.LUN = 1
	large.LUN = 2
	fresh.LUN = 3
	e2e.Admin(t, u.Cluster, "volume", "create", u.Volume+"-read", "--size", "256MiB")
	e2e.Admin(t, u.Cluster, "target", "map", u.Target, "--lun", "1", "--volume", u.Volume+"-read", "--read-only")
	e2e.Admin(t, u.Cluster, "volume", "create", u.Volume+"-4096", "--size", "256MiB", "--block-size", "4096")
	e2e.Admin(t, u.Cluster, "target", "map", u.Target, "--lun", "2", "--volume", u.Volume+"-4096")
	e2e.Admin(t, u.Cluster, "volume", "create", u.Volume+"-fresh", "--size", "256MiB")
	e2e.Admin(t, u.Cluster, "target", "map", u.Target, "--lun", "3", "--volume", u.Volume+"-fresh")
	return map[string]e2e.Unit{
		"ReadOnly.ReadOnlySBC": readOnly, "GetLBAStatus.UnmapSingle": large, "MultipathIO.CompareAndWrite": fresh,
	}
}

// conformanceTests lists the suite, as FAMILY.TEST.
func conformanceTests(t *testing.T) []string {
	t.Helper()
	var out []string
	for l := range strings.Lines(e2e.Tool(t, e2e.ToolMax, "iscsi-test-cu", "-l")) {
		l = strings.TrimSpace(l)
		if name, ok := strings.CutPrefix(l, "ALL."); ok && strings.Count(name, ".") == 1 && !strings.HasSuffix(name, "*") {
			out = append(out, name)
		}
	}
	if len(out) < 200 {
		t.Fatalf("iscsi-test-cu lists %d tests, want 200 or more", len(out))
	}
	return out
}

var (
	cuFailed  = regexp.MustCompile(`\[FAILED\].*|\d+\. .*CU_.*`)
	cuSkipped = regexp.MustCompile(`\[SKIPPED\].*`)
	cuAfter   = regexp.MustCompile(`(passed|FAILED)[ \t]*\[SKIPPED\].*`)
	cuTotals  = regexp.MustCompile(`tests +([1-9]) +[1-9] +([0-9]) +([0-9]) `)
)

// conform runs one test. What is printed before "Test:" belongs to the set-up of the suite, and a [SKIPPED] after
// the verdict to its end.
func conform(t *testing.T, u e2e.Unit, name string) (verdict, string) {
	t.Helper()
	run := name
	if name == "iSCSITMF.LUNResetSimpleAsync" {
		run = "iSCSITMF.*" // it looks at a variable that only the other test of its suite sets
	}
	args := []string{"-d", "-S", "-v", "-t", "ALL." + run, u.URL()}
	if strings.HasPrefix(name, "MultipathIO.") {
		if u.Cluster != nil && len(u.Cluster.Portals) > 1 {
			args = append(args, fmt.Sprintf("iscsi://%s/%s/%d", u.Cluster.Portals[1], u.Target, u.LUN))
		} else {
			args = append(args, u.URL())
		}
	}
	start := time.Now()
	out, err := e2e.Try(t, conformanceMax, "iscsi-test-cu", args...)
	if time.Since(start) >= conformanceMax {
		return vTimeout, "no end after " + conformanceMax.String()
	}
	if i := strings.Index(out, "Test: "); i >= 0 {
		out = cuAfter.ReplaceAllString(out[i:], "$1")
	}
	totals := cuTotals.FindStringSubmatch(out)
	switch {
	case totals == nil:
		return vFail, fmt.Sprintf("did not run: %v %s", err, lastLine(out))
	case totals[3] != "0":
		return vFail, cuFailed.FindString(out)
	case strings.Contains(out, "[SKIPPED]"):
		return vSkip, cuSkipped.FindString(out)
	}
	return vPass, ""
}

func lastLine(s string) string {
	lines := strings.Split(strings.TrimSpace(s), "\n")
	return lines[len(lines)-1]
}

// expectation is one line of testdata/conformance.txt: "VERDICT SUITE.TEST: reason", where TEST may be * for all
// tests of the suite that no other line names.
type expectation struct {
	verdict verdict
	why     string
}

func readKnown(t *testing.T, name string) map[string]expectation {
	t.Helper()
	f, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	out := map[string]expectation{}
	for sc := bufio.NewScanner(f); sc.Scan(); {
		l := strings.TrimSpace(sc.Text())
		if l == "" || strings.HasPrefix(l, "#") {
			continue
		}
		head, why, ok := strings.Cut(l, ": ")
		f := strings.Fields(head)
		if !ok || len(f) != 2 || why == "" {
			t.Fatalf("%s: %q: want VERDICT SUITE.TEST: reason", name, l)
		}
		out[f[1]] = expectation{verdict(f[0]), why}
	}
	return out
}

// text is the table of the verdicts, with their sums.
func (s *scores) text() string {
	var b strings.Builder
	all := map[verdict]int{}
	row := func(name string, m map[verdict]int) {
		fmt.Fprintf(&b, "%-28s %5d %5d %5d %8d\n", name, m[vPass], m[vFail], m[vSkip], m[vTimeout])
	}
	fmt.Fprintf(&b, "\n%-28s %5s %5s %5s %8s\n", "suite", vPass, vFail, vSkip, vTimeout)
	for _, suite := range slices.Sorted(maps.Keys(s.table)) {
		row(suite, s.table[suite])
		for v, n := range s.table[suite] {
			all[v] += n
		}
	}
	row("all", all)
	return b.String()
}
