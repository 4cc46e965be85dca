package etcdcontacts

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var findBugs = flag.Bool("contacts.bugs", false, "run TestPlantedBugs, which builds the package once for each bug")

// bugRuns limits the runs of TestSim that may be needed to find a planted bug.
const bugRuns = 10

// plantedBug breaks one rule, and the simulator has to find that. It exists only in a build with "go test -overlay".
type plantedBug struct {
	name, file, old, planted string
	// finding matches the violation.
	finding string
}

const (
	admitsCopy      = "admits a copy"
	harmsHonestOnes = "the honest member"
)

var plantedBugs = []plantedBug{
	{
		name: "ReportsBeforeStore", file: "ledger.go", finding: harmsHonestOnes,
		old: "setCounts(next, self, counts)", planted: "setCounts(next, self, counts); setCounts(l.mu.contacts, self, proto.CloneOf(counts))",
	},
	{
		name: "CountsWhileAlone", file: "ledger.go", finding: admitsCopy,
		old: "for _, partner := range met {", planted: "_ = met; for _, m := range own.GetMembers() { partner := m.GetName()",
	},
	{
		name: "CountsForAllAfterOneContact", file: "ledger.go", finding: admitsCopy + "|another history",
		old:     "raise(counts, partner)",
		planted: "for _, m := range own.GetMembers() { if m.GetName() != self { raise(counts, m.GetName()) } }",
	},
	{
		name: "CountsDowngradedPartner", file: "ledger.go", finding: admitsCopy,
		old: "if other.GetContacts() != nil {", planted: "if true {",
	},
	{
		name: "StoresOnlyOwnCounts", file: "ledger.go", finding: admitsCopy + "|another history",
		old: "setCounts(next, self, counts)", planted: "next.Members = nil; setCounts(next, self, counts)",
	},
	{
		name: "LateReportLowersMemory", file: "ledger.go", finding: admitsCopy + "|another history",
		old: "merged(known(own, name), counts)", planted: "proto.CloneOf(counts)",
	},
	{
		name: "LearnsNothingFromThirds", file: "ledger.go", finding: admitsCopy,
		old: "if name != nameOf(own) && isMember(own, name) {", planted: "if name == nameOf(other) && isMember(own, name) {",
	},
	{
		name: "ChecksOnlyAtStart", file: "ledger.go", finding: admitsCopy,
		old: "own = l.reportLocked(own)", planted: "own = l.reportLocked(own); if l.mu.met[nameOf(other)] { return nil }",
	},
	{
		name: "BlamesTheAccuser", file: "ledger.go", finding: harmsHonestOnes,
		old: "if Outdates(other, own) {", planted: "if Outdates(other, own) || other.GetContacts().GetRestored() {",
	},
	{
		name: "ForgetsTheConclusion", file: "ledger.go", finding: "has forgotten",
		old: "next := l.nextRound(own)", planted: "next := l.nextRound(own); next.Restored = false",
	},
	{
		name: "JoinsDifferentHistories", file: "ledger.go", finding: "another history",
		old: "diverged(own, other) && !connected", planted: "false",
	},
	{
		name: "CopySplitsConnectedMembers", file: "ledger.go", finding: harmsHonestOnes,
		old: "diverged(own, other) && !connected", planted: "diverged(own, other)",
	},
	{
		name: "RefusesDowngrade", file: "evidence.go", finding: harmsHonestOnes,
		old: "s.GetContacts() == nil && !judge.GetContacts().GetRequired()", planted: "false",
	},
	{
		name: "AdmitsCopyFromBeforeUpgrade", file: "evidence.go", finding: admitsCopy,
		old: " && !judge.GetContacts().GetRequired()", planted: "",
	},
	{
		name: "DropsAbsentMember", file: "counts.go", finding: harmsHonestOnes,
		old: "return !isMember(p.GetName())", planted: "return true",
	},
	{
		name: "MissesDroppedPartner", file: "counts.go", finding: harmsHonestOnes,
		old: "b.GetDropped() > a.GetDropped()", planted: "false",
	},
}

// plant returns the content of the bug's file with the bug.
func (b plantedBug) plant(t *testing.T) []byte {
	t.Helper()
	source, err := os.ReadFile(b.file)
	if err != nil {
		t.Fatal(err)
	}
	if n := strings.Count(string(source), b.old); n != 1 {
		t.Fatalf("%s has %q %d times: adapt the planted bug %s to the new code", b.file, b.old, n, b.name)
	}
	return []byte(strings.Replace(string(source), b.old, b.planted, 1))
}

// build returns a test binary of this package that has the bug.
func (b plantedBug) build(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	write := func(name string, content []byte) string {
		if err := os.WriteFile(filepath.Join(dir, name), content, 0o600); err != nil {
			t.Fatal(err)
		}
		return filepath.Join(dir, name)
	}
	overlay, err := json.Marshal(map[string]any{"Replace": map[string]string{b.file: write(b.file, b.plant(t))}})
	if err != nil {
		t.Fatal(err)
	}

	binary := filepath.Join(dir, "sim.test")
	build := exec.CommandContext(t.Context(), "go", "test", "-c", "-vet=off", "-tags=invariants", "-ldflags=-s",
		"-overlay", write("overlay.json", overlay), "-o", binary)
	if output, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
	return binary
}

func TestPlantedBugsApply(t *testing.T) {
	for _, b := range plantedBugs {
		b.plant(t)
	}
}

// TestPlantedBugs tests the simulator.
func TestPlantedBugs(t *testing.T) {
	if !*findBugs {
		t.Skip("make soak runs it")
	}
	for _, b := range plantedBugs {
		t.Run(b.name, b.find)
	}
}

func (b plantedBug) find(t *testing.T) {
	binary := b.build(t)
	finding := regexp.MustCompile(`SIM_SEED=\d+: .*(` + b.finding + `).*`)
	for run := range bugRuns {
		sim := exec.CommandContext(t.Context(), binary, "-test.run=^TestSim$")
		sim.Env = append(os.Environ(), fmt.Sprint("SIM_SEED=", 1+run*simSeeds))
		output, _ := sim.CombinedOutput() // the output has the failure
		if found := finding.Find(output); found != nil {
			t.Logf("%s", found)
			return
		}
	}
	t.Errorf("%d seeds have not found the bug", bugRuns*simSeeds)
}
