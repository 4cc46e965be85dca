package alarm

import (
	"regexp"
	"strings"
	"testing"
)

// inWords replaces values that a rule or the manual does not know.
var inWords = strings.NewReplacer(
	" in {time}", " shortly",
	"zone {zone}", "the zone of that disk",
	"disk of {chunkservers}", "disk of the chunkservers that are behind",
	"Add {address} to", "Add the missing metaserver's address to",
	"metaserver at {address}", "metaserver",
)

var (
	sentenceForm = regexp.MustCompile(`.+?(\. |$)`)
	// commandForm matches a command with its operands, where a name in capitals is the usual notation.
	commandForm = regexp.MustCompile(`ashlar( [a-z-]+| \{\w+\})+`)
)

// description returns the remedy for a rule. It omits each sentence that needs a value outside of a command.
func description(k *Kind) string {
	out := ""
	for _, s := range sentenceForm.FindAllString(inWords.Replace(k.Remedy), -1) {
		if !name.MatchString(commandForm.ReplaceAllString(s, "")) {
			out += strings.TrimSuffix(strings.TrimSpace(plain(s)), ".") + ". "
		}
	}
	if k.Metric == "" {
		out += "Run ashlar cluster status for the details."
	}
	return strings.TrimSpace(out)
}

func TestDescription(t *testing.T) {
	for remedy, want := range map[string]string{
		"ask again in {time}.":                            "Ask again shortly. ",
		"Wait for {count} copysets. Then start it.":       "Then start it. ",
		"Delete it again: ashlar volume delete {volume}":  "Delete it again: ashlar volume delete VOLUME. ",
		"see ashlar volume list, and the log of {daemon}": "",
	} {
		if have := description(&Kind{Remedy: remedy}); have != want+"Run ashlar cluster status for the details." {
			t.Errorf("%q gives %q", remedy, have)
		}
	}
}
