package life

import (
	"os/exec"
	"regexp"
	"testing"
)

// restoreBugs are planted bugs that a test of this package other than the random one has to find. They have no seed.
var restoreBugs = map[string][]plantedBug{
	"TestCopyOfCluster": {
		{
			name:    "CopyIgnoresOwnerRecord",
			edits:   []edit{{"metaserver/internal/jobs", "if !n.stored.wrote(newest) && !restored {", "if false && !restored {"}},
			finding: "has changed a repository that it does not own",
		},
		{
			name:    "CopyIgnoresHardware",
			edits:   []edit{{"metaserver/internal/jobs", "owned = sharesHardware(newest, n.hardware)", "owned = true"}},
			finding: "has changed a repository that it does not own",
		},
		{
			name:    "ManifestWithoutRenewal",
			edits:   []edit{{"metaserver/internal/jobs", "return k.Steps == Single || s.sliced() }", "return k.Steps == Single }"}},
			finding: "has finished a backup in a repository that it does not own",
		},
		{
			name:    "OwnerForgetsPendingToken",
			edits:   []edit{{"metaserver/internal/jobs", "case slices.Contains(o.Pending, token):", "case false:"}},
			finding: "the owner is locked out",
		},
		{
			name:    "RestoreLosesOwnership",
			edits:   []edit{{"metaserver/internal/jobs", "restored := n.stored.Era != n.rs.e.o.Era && !n.stored.Lost", "restored := false"}},
			finding: "the owner is locked out",
		},
		{
			name:    "ScanAdoptsBackupOfCopy",
			edits:   []edit{{"metaserver/internal/backups", "if !unknown || expected {", "if !unknown || expected || true {"}},
			finding: "is the backup of the other twin",
		},
	},
	"TestRevocationsSurviveRestore": {
		{
			name:    "TokensDoNotWaitForDisks",
			edits:   []edit{{"metaserver/internal/auth", "if !c.o.HasMajorities(heard) {", "if !c.o.HasMajorities(heard) && !heard(1) {"}},
			finding: "the revoked token of user",
		},
		{
			name:    "RevocationsAreNotMerged",
			edits:   []edit{{"metaserver/internal/auth", "case !differs:", "case !differs || true:"}},
			finding: "the revoked token of user",
		},
	},
}

func TestRestoreBugsApply(t *testing.T) {
	for _, bugs := range restoreBugs {
		for _, b := range bugs {
			b.plant(t)
		}
	}
}

func TestPlantedRestoreBugs(t *testing.T) {
	if !*findBugs {
		t.Skip("make soak runs it")
	}
	for test, bugs := range restoreBugs {
		for _, b := range bugs {
			t.Run(b.name, func(t *testing.T) {
				output, _ := exec.CommandContext(t.Context(), b.build(t), "-test.short", "-test.run=^"+test+"$").CombinedOutput() // it has to fail
				if !regexp.MustCompile(b.finding).Match(output) {
					t.Errorf("%s has not found the bug:\n%s", test, output)
				}
			})
		}
	}
}
