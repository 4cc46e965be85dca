package host

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// Hosts that are configured by hand get the same settings as those that this package configures.
func TestManualHasMultipathSettings(t *testing.T) {
	page, err := os.ReadFile("../../../docs/reference/linux.md")
	if err != nil {
		t.Fatal(err)
	}
	_, settings, _ := strings.Cut(MultipathConfig, "\n") // without the comment
	want := "```conf\n" + strings.ReplaceAll(settings, "\t", "    ") + "```"
	if !strings.Contains(string(page), want) {
		t.Errorf("docs/reference/linux.md lacks this block:\n%s", want)
	}
}

// Hosts without this package hide guests' disks with the same rule.
func TestManualHasGuestRule(t *testing.T) {
	page, err := os.ReadFile("../../../docs/reference/linux.md")
	if err != nil {
		t.Fatal(err)
	}
	rule := regexp.MustCompile(`(?m)^KERNEL=="dm-\*".*\n.*\n`).FindString(guestRules)
	if want := "```conf\n" + rule + "```"; !strings.Contains(string(page), want) {
		t.Errorf("docs/reference/linux.md lacks this block:\n%s", want)
	}
}

// A multipathd gets the keywords that it knows. Only a file that nobody has edited is replaced.
func TestNewMultipathKeywords(t *testing.T) {
	old := withKeywordsOf("defaults {\n}\n", MultipathConfig)
	debian12 := withKeywordsOf("\trecheck_wwid \"no\"\n", MultipathConfig)
	debian13 := withKeywordsOf("\trecheck_wwid \"no\"\n\tdetect_pgpolicy_use_tpg \"no\"\n", MultipathConfig)
	if strings.Contains(old, "recheck_wwid") || strings.Contains(old, "detect_pgpolicy") || !ourDeviceSection.MatchString(old) {
		t.Errorf("an old multipathd gets:\n%s", old)
	}
	if !strings.Contains(debian12, "recheck_wwid yes") || strings.Contains(debian12, "detect_pgpolicy") {
		t.Errorf("version 0.9.4 gets:\n%s", debian12)
	}
	if debian13 != MultipathConfig {
		t.Errorf("a current multipathd gets:\n%s", debian13)
	}
	for file, want := range map[string]bool{
		old:      true,
		debian13: false,
		"":       false,

		strings.ReplaceAll(debian12, "\t", "    "):                true,
		strings.Replace(debian12, "retry queue", "retry 12", 1):   false,
		strings.Replace(debian13, "use_tpg yes", "use_tpg no", 1): false,
	} {
		if outdatedConfig(file, debian13) != want {
			t.Errorf("outdated must be %t for:\n%s", want, file)
		}
	}
}
