package alarm

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/base/action"
)

func TestSentence(t *testing.T) {
	a := GatewayRefuses.Raise(With{"gateway": "{limit}", "limit": 4096})
	if want := "Gateway {limit} refuses hosts because it has reached a limit: 4096."; a.Text().Plain() != want {
		t.Error(a.Text().Plain())
	}
}

// TestRaised: ids are unique, each row without a metric of its own is raised somewhere, and always with the values that its texts name.
func TestRaised(t *testing.T) {
	table, err := os.ReadFile("table.go")
	if err != nil {
		t.Fatal(err)
	}
	kinds := map[string]*Kind{}
	ids := map[string]bool{}
	for i, m := range regexp.MustCompile(`(\w+) += row\(`).FindAllSubmatch(table, -1) {
		kinds[string(m[1])], ids[All[i].ID] = All[i], true
	}
	if len(ids) != len(All) {
		t.Errorf("%d ids for %d rows", len(ids), len(All))
	}
	files, _ := filepath.Glob("../../metaserver/internal/*/*.go")
	files = slices.DeleteFunc(files, func(file string) bool { return strings.HasSuffix(file, "_test.go") })
	raise := regexp.MustCompile(`(?s)alarm\.(\w+)(?:, |\.Raise\()alarm\.With\{(.*?)\}\)`)
	key := regexp.MustCompile(`"(\w+)": `)
	raised := map[*Kind]bool{}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range raise.FindAllStringSubmatch(string(text), -1) {
			k := kinds[m[1]]
			if have, want := names(key, m[2]), names(name, k.Text+k.Detail+k.Remedy.Plain()); !slices.Equal(have, want) {
				t.Errorf("%s raises %s with %v, and its texts name %v", file, k.ID, have, want)
			}
			raised[k] = true
		}
	}
	for _, k := range All {
		if raised[k] == (k.Metric != "") {
			t.Errorf("%s: raised by the metaserver: %v, metric %q", k.ID, raised[k], k.Metric)
		}
	}
}

func names(form *regexp.Regexp, text string) []string {
	found := map[string]bool{}
	for _, m := range form.FindAllStringSubmatch(text, -1) {
		found[m[1]] = true
	}
	return slices.Sorted(maps.Keys(found))
}

// TestRemedy: a remedy of the table has its actions, and one that replaces it has only its own.
func TestRemedy(t *testing.T) {
	a := DrainStuck.Raise(With{"chunkserver": 3})
	text := a.Remedy().Text()
	got := text.Actions()
	if len(got) != 1 || !slices.Equal(got[0].Arguments, []string{"3", "--cancel"}) || !strings.Contains(text.Plain(), "(ashlar disk remove 3 --cancel)") {
		t.Errorf("%q has the actions %v", text.Plain(), got)
	}
	if other := a.WithRemedy(action.Words("Ask.")).On("m1").Remedy().Text(); other.Plain() != "Ask." || len(other.Actions()) > 0 {
		t.Errorf("%q has the actions %v", other.Plain(), other.Actions())
	}
}

func TestCause(t *testing.T) {
	for cause, want := range map[string]string{"": "is slow.", "it hums": "is slow: it hums.", "does it hum?": "is slow: does it hum?"} {
		if got := DiskSlow.Raise(With{"chunkserver": 3, "disk": "d", "cause": cause}).Text().Plain(); got != "Disk 3 (d) "+want {
			t.Errorf("with the cause %q: %q", cause, got)
		}
	}
}
