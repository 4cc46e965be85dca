package alarm

import (
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/base/action"
)

// inWords replaces values that a rule or the manual does not know.
var inWords = strings.NewReplacer(
	" in {time}", " shortly",
	"zone {zone}", "the zone of that disk",
	"on {machine}", "on that machine",
	"of {machine}", "of that machine",
	"Join {machine}", "Join the machine",
	"disk {chunkserver} back", "the disk back",
	"gateway {gateway} and", "the gateway and",
	"service {name}", "service",
	"store {member}", "store",
	"the port of {address}", "the disk's port",
	"Add {address} to", "Add the missing metaserver's address to",
	"disks to {address}", "disks to the active metaserver",
)

// needsValue reports whether a step has a value outside of its commands. In a command, a name in capitals is the usual
// notation.
func needsValue(step action.Text) bool {
	inCommands := 0
	for _, a := range step.Actions() {
		inCommands += len(name.FindAllString(strings.Join(a.Arguments, " "), -1))
	}
	return len(name.FindAllString(inWords.Replace(step.Plain()), -1)) > inCommands
}

// description returns the remedy for a rule. It omits each step that needs a value.
func description(k *Kind) string {
	out := ""
	for _, step := range k.Remedy {
		if !needsValue(step) {
			out += strings.TrimSuffix(plain(inWords.Replace(step.Plain())), ".") + ". "
		}
	}
	if k.Metric == "" {
		out += "Run ashlar cluster status for the details."
	}
	return strings.TrimSpace(out)
}

func TestDescription(t *testing.T) {
	for want, steps := range map[string]action.Remedy{
		"Ask again shortly. ": {action.Words("ask again in {time}.")},
		"Then start it. ":     {action.Words("Wait for {count} copysets. They are behind."), action.Words("Then start it.")},
		"Delete it again: ashlar volume delete VOLUME. ": {action.Format("Delete it again: %s", action.VolumeDelete)},
		"": {action.Format("see %s, and the log of {daemon}", action.VolumeList)},
	} {
		if have := description(&Kind{Remedy: steps}); have != want+"Run ashlar cluster status for the details." {
			t.Errorf("%q gives %q", steps.Plain(), have)
		}
	}
}
