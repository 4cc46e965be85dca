package life

import (
	"cmp"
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

var findBugs = flag.Bool("life.bugs", false, "run TestPlantedBugs, which builds the daemons once for each bug")

// bugSeedsMax limits the seeds that may be needed to find a planted bug.
const bugSeedsMax = 60

// plantedBug is a fault of the product that the random test has to find. It exists only in a build with "go test -overlay".
type plantedBug struct {
	name  string
	edits []edit
	// seed has found the bug. The order of goroutines varies, so the later seeds with these features are tried too.
	seed     uint64
	features string
	// finding matches the violation.
	finding string
}

// edit replaces a text in the one file of a package that has it.
type edit struct{ dir, old, planted string }

var plantedBugs = []plantedBug{
	{
		// Each copyset resumes its writes without waiting for the others.
		name: "NoCommonBarrier",
		edits: []edit{{
			"metaserver/internal/snapshots",
			"if err := to.Step(ctx, c, step, n, volumes); err != nil {",
			`err := to.Step(ctx, c, step, n, volumes)
			if err == nil && step == cut.Hold {
				err = to.Step(ctx, c, cut.Keep, n, volumes)
			}
			if err != nil {`,
		}},
		seed: 105, features: "snapshots", finding: "is torn",
	},
	{
		// Only the gateways learn that a host was unbound or preempted.
		name: "RevocationSkipsCopysets",
		edits: []edit{{
			"metaserver/internal/catalog",
			"RaiseAccess(ctx, c, cmp.Or(v.Copy, v.ID), v.Access)",
			"RaiseAccess(ctx, c, cmp.Or(v.Copy, v.ID), 0)",
		}},
		seed: 112, features: "fencing", finding: "has succeeded, although the host was",
	},
	{
		// A move switches while a host may still retry a COMPARE AND WRITE, which the new copy does not recognize.
		name: "SwitchIgnoresCompareAndWrite",
		edits: []edit{{
			"metaserver/internal/moves",
			"if !j.exchanges.update(all, first) {",
			"if true {",
		}},
		seed: 112, features: "moves", finding: "reports a miscompare",
	},
	{
		// A move starts and continues on full disks, so that every overwrite needs new space.
		name: "MoveTakesSpaceOfHosts",
		edits: []edit{
			{"metaserver/internal/catalog", "ms.cat.o.Space.FullDisk(v.copysets())", "ms.cat.o.Space.FullDisk(nil)"},
			{"metaserver/internal/catalog", "ms.cat.o.Space.FullDisk(m.Copysets)", "ms.cat.o.Space.FullDisk(nil)"},
		},
		seed: 145, features: "moves,small disks", finding: "no fault allows that: check condition: sense 07/27/07",
	},
	{
		// After a metadata restore, the copysets that become known within 30 s are taken for all copysets of a moved volume.
		// They get the chunks of the others.
		name: "RestoreInfersLayout",
		edits: []edit{
			{
				"metaserver/internal/topology",
				"func (t *Topology) Complete() bool {",
				`func (t *Topology) Complete() bool {
				if t.WithStrays("second") != 0 && t.o.Now().Sub(t.began).Seconds() < 30 {
					return false
				}`,
			},
			{
				"metaserver/internal/catalog",
				"if found != nil && !found.Partial {",
				"if found != nil && !found.Partial && !volumes[found.Volume.ID] {",
			},
			{
				"metaserver/internal/catalog",
				"s.described[id] = d\n",
				`s.described[id] = d
				responded := slices.Sorted(maps.Keys(states))
				for _, r := range d.Volume.Ranges {
					for i, c := range r.Copysets {
						if _, known := s.replied[c]; !known && id != d.Volume.ID {
							r.Copysets[i] = responded[i%len(responded)]
						}
					}
				}
				`,
			},
		},
		seed: 126, features: "moves,metadata", finding: "has zeros, but should have",
	},
	{
		// After a metadata restore, only the volumes that the backup lacks get their names, trash states, LUNs and access lists
		// from their copysets.
		name: "OlderMetadataWins",
		edits: []edit{{
			"metaserver/internal/catalog",
			"if a.old.Deleting || !a.found.supersedes(a.old, restored) {",
			"if a.old.Deleting || !a.found.supersedes(a.old, restored) || !a.old.Restore.Discovered {",
		}},
		seed: 6, features: "metadata", finding: "is listed as|has read at LUN",
	},
	{
		name: "LatestByTime",
		edits: []edit{
			{"internal/backup/backuporder", "if age(b).InOrder() {", "if false {"},
			{"internal/backup/backuporder", "Compare(age(b), age(best)) > 0", "age(b).TakenUnixMs > age(best).TakenUnixMs"},
		},
		seed: timeSeedWithTwoReplicas, features: wrongTimes, finding: "@latest is backup|the standby lacks backup",
	},
	{
		// The periods that a jump of the clock starts count like others.
		name:  "JumpExpiresSnapshots",
		edits: []edit{{"metaserver/internal/snapshots", "if !c.jumped(t, uptime) ||", "if true ||"}},
		seed:  timeSeedWithTwoReplicas, features: wrongTimes, finding: "has expired early",
	},
	{
		name:  "DisputedClockStaysActive",
		edits: []edit{{"metaserver/internal/auth", "return running && 2*against > len(c)", "return running && against < 0"}},
		seed:  26, features: wrongTimes, finding: "stays active, although its clock",
	},
	{
		name:  "ExpiryIsNotStored",
		edits: []edit{{"metaserver/internal/auth", "return u.Expired || u.ExpiresUnixMs", "return u.ExpiresUnixMs"}},
		seed:  timeSeedWithTwoReplicas, features: wrongTimes, finding: "an expired token works again",
	},
	{
		name:  "OlderDiskServes",
		edits: []edit{{"metaserver/internal/topology", "if err := d.older(c.DirReport); err != nil {", "if err := d.older(c.DirReport); false {"}},
		seed:  timeSeedWithTwoReplicas, features: wrongTimes, finding: "property data",
	},
}

// plant returns the new content of the files that a bug changes, by their absolute paths.
func (b plantedBug) plant(t *testing.T) map[string]string {
	t.Helper()
	planted := map[string]string{}
	for _, e := range b.edits {
		file, source := e.find(t)
		planted[file] = strings.ReplaceAll(cmp.Or(planted[file], source), e.old, e.planted)
	}
	return planted
}

// find returns the absolute path and the content of the file that an edit changes.
func (e edit) find(t *testing.T) (file, source string) {
	t.Helper()
	dir, err := filepath.Abs(filepath.Join("../..", e.dir))
	if err != nil {
		t.Fatal(err)
	}
	files, _ := filepath.Glob(filepath.Join(dir, "*.go")) // the pattern is valid
	found := 0
	for _, name := range files {
		content, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.HasSuffix(name, "_test.go") && strings.Contains(string(content), e.old) {
			file = name
			source = string(content)
			found++
		}
	}
	if found != 1 {
		t.Fatalf("%d files of %s have %q: adapt the planted bug in bugs_test.go to the new code", found, e.dir, e.old)
	}
	return file, source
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
	replaced := map[string]string{}
	for file, source := range b.plant(t) {
		replaced[file] = write(fmt.Sprint(len(replaced), ".go"), []byte(source))
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replaced})
	if err != nil {
		t.Fatal(err)
	}

	binary := filepath.Join(dir, "life.test")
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
		if !containsAll(featuresOf(b.seed), splitFeatures(b.features)) {
			t.Errorf("seed %d lacks the features of %s: run TestPlantedBugs, and note the seed that finds it", b.seed, b.name)
		}
	}
}

// TestPlantedBugs tests the random test: it has to find each bug with seeds like those of a soak.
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
	tried := 0
	for seed := b.seed; tried < bugSeedsMax; seed++ {
		if !containsAll(featuresOf(seed), splitFeatures(b.features)) {
			continue
		}
		tried++
		_, summary, _ := runProcess(t, binary, seed, "") // the summary has the failure
		t.Logf("seed %d: %s", seed, summary)
		if regexp.MustCompile(b.finding).MatchString(summary) {
			return
		}
	}
	t.Errorf("%d seeds have not found the bug", tried)
}
