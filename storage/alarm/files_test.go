package alarm

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
)

var rewrite = flag.Bool("rewrite", false, "write docs/alarms.md and packaging/ashlar.rules.yml anew")

var name = regexp.MustCompile(`\{(\w+)\}`)

// plain returns a text with capitals in the place of its values, as a sentence.
func plain(text string) string {
	text = strings.ReplaceAll(text, "{gateways}", "")
	text = strings.ReplaceAll(text, "{chunkserver}", "ID")
	text = name.ReplaceAllStringFunc(text, func(n string) string { return strings.ToUpper(strings.Trim(n, "{}")) })
	return strings.ToUpper(text[:1]) + text[1:]
}

const manualHead = `# Alarms

<!-- "make alarms" makes this page from storage/alarm/table.go. -->

` + "`ashlar cluster status`" + ` prints a sentence for each alarm, with the names and numbers of your cluster. Programs match the id.
[monitoring.md](monitoring.md) explains monitoring, and [troubleshooting.md](troubleshooting.md) has more advice.

- **critical**: hosts wait or get errors, or will soon.
- **warning**: hosts are served, and a person should look today.

The metric of an alarm is ` + "`ashlar_metaserver_alarms{id=\"ID\"}`" + `, unless its row names another one.

| id | severity | state | remedy |
|---|---|---|---|
`

func manual() string {
	out := manualHead
	for _, k := range All {
		state := k.Title
		if k.Metric != "" {
			state += ": `" + k.Metric + "`"
		}
		out += fmt.Sprintf("| `%s` | %s | %s | %s |\n", k.ID, k.Severity, state, plain(k.Remedy))
	}
	return out
}

// rules returns the rules. A warning waits for longer than a restart takes. keep_firing_for bridges a failover:
// for a while no metaserver is active, and then the new one waits for heartbeats before it raises alarms.
func rules() string {
	out := "# Rules for Prometheus 2.42 or later. \"make alarms\" makes this file from storage/alarm/table.go.\ngroups:\n  - name: ashlar\n    rules:\n"
	for _, k := range All {
		title := "Ashlar"
		for word := range strings.SplitSeq(k.ID, "-") {
			title += plain(word)
		}
		out += fmt.Sprintf("      - alert: %s\n        expr: %q\n        for: %s\n", title, k.Expression(), map[Severity]string{Warning: "2m", Critical: "30s"}[k.Severity])
		if k.Metric == "" {
			out += "        keep_firing_for: 2m\n"
		}
		out += fmt.Sprintf("        labels: {id: %s, severity: %s}\n", k.ID, k.Severity)
		out += fmt.Sprintf("        annotations:\n          summary: %q\n          description: %q\n", k.Title, description(k))
	}
	return out
}

func TestFiles(t *testing.T) {
	for file, want := range map[string]string{"../../docs/alarms.md": manual(), "../../packaging/ashlar.rules.yml": rules()} {
		if *rewrite {
			if err := os.WriteFile(file, []byte(want), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		if have, err := os.ReadFile(file); string(have) != want {
			t.Errorf("%s does not follow the table: run make alarms (%v)", file, err)
		}
	}
}
