package host

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// Hosts that are configured by hand get the same settings as those that this package configures.
func TestManualHasMultipathSettings(t *testing.T) {
	page, err := os.ReadFile("../../../docs/linux.md")
	if err != nil {
		t.Fatal(err)
	}
	_, settings, _ := strings.Cut(MultipathConfig, "\n") // without the comment
	want := "```conf\n" + strings.ReplaceAll(settings, "\t", "    ") + "```"
	if !strings.Contains(string(page), want) {
		t.Errorf("docs/linux.md lacks this block:\n%s", want)
	}
}

// Hosts without this package hide guests' disks with the same rule.
func TestManualHasGuestRule(t *testing.T) {
	page, err := os.ReadFile("../../../docs/linux.md")
	if err != nil {
		t.Fatal(err)
	}
	rule := regexp.MustCompile(`(?m)^KERNEL=="dm-\*".*\n.*\n`).FindString(guestRules)
	if want := "```conf\n" + rule + "```"; !strings.Contains(string(page), want) {
		t.Errorf("docs/linux.md lacks this block:\n%s", want)
	}
}

// A multipathd that does not know recheck_wwid gets the other settings.
func TestRecheckWWIDWhereKnown(t *testing.T) {
	if got := multipathConfigFor("defaults {\n\trecheck_wwid \"no\"\n}\n"); !strings.Contains(got, "recheck_wwid yes") {
		t.Errorf("a current multipathd gets:\n%s", got)
	}
	if got := multipathConfigFor("defaults {\n}\n"); strings.Contains(got, "recheck_wwid") || !ourDeviceSection.MatchString(got) {
		t.Errorf("an old multipathd gets:\n%s", got)
	}
}
