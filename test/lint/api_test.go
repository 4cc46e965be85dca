//go:build lint

package lint

import (
	"flag"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/exp/apidiff"
)

// The Go API is that of the packages that the manual shows. TestAPI compares it with the export file of the last release in
// apiDir, which "make api RELEASE=NAME" writes.

const apiDir = "testdata/api"

var apiStore = flag.String("api.store", "", "store the API under this release name")

// documentedPackages are those of docs/reference/client.md, with the packages that their signatures use, and the plug-in for gotgt.
var documentedPackages = []string{
	"./api/...", "./gateway/gotgt", "./storage/chunkclient", "./storage/chunkwire", "./storage/layout", "./storage/level",
	"./storage/metaclient", "./storage/reservation", "./storage/stream", "./storage/trust", "./storage/volume",
}

// allowedChanges match the reports of apidiff that are expected in any release.
var allowedChanges = []*regexp.Regexp{
	// protoc-gen-go-grpc adds a method to both interfaces of a service for each new call. It promises forward compatibility only
	// to servers that embed UnimplementedXServer, which apidiff recognizes. It promises none to other implementations of XClient.
	// Callers are unaffected, and a fake keeps compiling if it embeds the interface. A removed or changed call still fails.
	regexp.MustCompile(`^api/\S+\.\w+Client\.\w+: added$`),
	// These constants name the newest format, so they rise with it.
	regexp.MustCompile(`^storage/(level\.Newest|stream\.VersionMax): value changed `),
	// The changelog has the upgrade step for the removal of SANITIZE.
	regexp.MustCompile(`(Sanitiz\S*|reservation\.HasSnapshots): removed$`),
	// It also has the step for what only daemons below level.Oldest needed. The manual shows none of these names.
	regexp.MustCompile(`^storage/level\.(First|Grants|Closed|Snapshots|Clones|Pools|Salvage|Limits|Deltas|Orders|Workers|Bindings|Labels|` +
		`Unannounced|BuiltinEtcd|Moves|Layouts|Changes|DiskRemovals|DiskKeys|ProductID|Stamps|BlockDates|DiskUUIDs|TwoReplicas|Raised|Told): removed$`),
	regexp.MustCompile(`^storage/stream\.(Version(Echo|Exact): removed|VersionMin: value changed from 1 to 3)$`),
	regexp.MustCompile(`reservation\.State\)?\.(Apart|MarshalJSON): removed$`),
	regexp.MustCompile(`Pace(Request|Reply)\)?\.(Get)?(Hosts|PauseUs|Short|Bytes|TookUs): removed$`),
	regexp.MustCompile(`(RecoveredFrom|ImagePart\)?\.(Get)?(Data|RateMin)|^api/raft/v1\.\S*Install\w*): removed$`),
}

// flatName matches the directory in a name of an export file, and the first letter after it.
var flatName = regexp.MustCompile(`\b[A-Za-z][a-z0-9]*(_[a-z][a-z0-9]*)*_[A-Z]`)

// unflatten restores the usual spelling of the names in a report.
func unflatten(report string) string {
	return flatName.ReplaceAllStringFunc(report, func(s string) string {
		return strings.ReplaceAll(strings.ToLower(s[:len(s)-2]), "_", "/") + "." + s[len(s)-1:]
	})
}

// checkAPI compares the API of b with export files, which releases has by name.
func checkAPI(t *testing.T, b build, releases map[string]string) []string {
	t.Helper()
	var out []string
	now := b.parseExport(t, "the current API", b.export(t))
	for _, name := range sorted(releases) {
		for l := range strings.Lines(releases[name]) {
			dir, ok := strings.CutPrefix(strings.TrimSpace(l), packageMark)
			if ok && !slices.Contains(b.public, dir) {
				out = append(out, dir+": package of release "+name+" removed")
			}
		}
		for _, c := range apidiff.Changes(b.parseExport(t, name, releases[name]), now).Changes {
			change := unflatten(c.Message)
			if c.Compatible || slices.ContainsFunc(allowedChanges, func(re *regexp.Regexp) bool { return re.MatchString(change) }) {
				continue
			}
			out = append(out, change+": breaks programs written for release "+name)
		}
	}
	return out
}

func TestAPI(t *testing.T) {
	files, err := filepath.Glob(filepath.Join(apiDir, "*.txt"))
	if err != nil {
		t.Fatal(err)
	}
	releases := map[string]string{}
	for _, f := range files {
		text, err := os.ReadFile(f)
		if err != nil {
			t.Fatal(err)
		}
		releases[strings.TrimSuffix(filepath.Base(f), ".txt")] = string(text)
	}
	if len(releases) == 0 {
		t.Fatal("no export files in " + apiDir)
	}
	b := compile(t, root(t), documentedPackages...)
	report(t, checkAPI(t, b, releases))
	if *apiStore != "" && !t.Failed() {
		write(t, filepath.Join(apiDir, *apiStore+".txt"), b.export(t))
	}
}

// sampleModule compiles a module that has one file in each of the given directories.
func sampleModule(t *testing.T, packages map[string]string) build {
	t.Helper()
	top := t.TempDir()
	write(t, filepath.Join(top, "go.mod"), "module "+module+"\n\ngo 1.27\n")
	for dir, text := range packages {
		if err := os.MkdirAll(filepath.Join(top, dir), 0o700); err != nil {
			t.Fatal(err)
		}
		if !strings.HasPrefix(text, "package ") {
			text = "package " + filepath.Base(dir) + "\n" + text
		}
		write(t, filepath.Join(top, dir, "x.go"), strings.ReplaceAll(text, `import "./`, `import "`+module+"/"))
	}
	return compile(t, top, "./...")
}

func TestAPICatches(t *testing.T) {
	old := map[string]string{
		"a": `import "io"
			const Limit, Half, Letter = 1, 0.5, 'a'
			var Out io.Writer
			func Gone() {}
			func Max[T ~int | ~uint](a, b T) T { return a }
			func Open(name string) {}
			type Client interface{ Get() }
			type Key struct{ n int }
			type Base struct{ ID int }
			type Item struct{ Base; Size int }
			func (Item) Close() {}
			type List[T any] struct{ First T }
			func (*List[T]) Add(T) {}`,
		"api/v1":       "type AdminClient interface{ List(); Show() }",
		"b":            "import \"./b/internal/x\"\ntype Error = x.Error",
		"b/internal/x": "type Error struct{ Offset int }\nfunc Helper() {}",
		"c":            "type Request struct{ Op int }\nfunc Do(*Request) {}",
		"empty":        "",
	}
	releases := map[string]string{"1.0": sampleModule(t, old).export(t)}

	t.Run("compatible", func(t *testing.T) {
		now := maps.Clone(old)
		delete(now, "b/internal/x")
		maps.Copy(now, map[string]string{
			"a":            old["a"] + "\nfunc New() {}",
			"api/v1":       "type AdminClient interface{ List(); Show(); Create() }",
			"b":            "import \"./b/internal/y\"\ntype Error = y.Fault",
			"b/internal/y": "type Fault struct{ Offset, Length int }",
			"c":            "import \"./wire\"\ntype Request = wire.Request\nfunc Do(*wire.Request) {}",
			"wire":         "type Request struct{ ID, Op int }",
			"tool":         "package main\nfunc main() {}",
		})
		expect(t, checkAPI(t, sampleModule(t, now), releases))
	})
	t.Run("incompatible", func(t *testing.T) {
		now := maps.Clone(old)
		delete(now, "empty")
		maps.Copy(now, map[string]string{
			"a": `import "io"
				const Limit, Half, Letter = 2, 0.25, 97
				var Out io.Reader
				func Max[T ~int | ~uint](x, y T) T { return x }
				func Open(name string, flags int) {}
				type Client interface{ Get(); Put() }
				type Key struct{ n []int }
				type Base struct{ ID, Size int }
				type Item struct{ Base }
				func (*Item) Close() {}
				type List[T any] struct{ First T }
				func (*List[T]) Add(...T) {}`,
			"api/v1":       "type AdminClient interface{ List() }",
			"b/internal/x": "type Error struct{}",
			"c":            "type Request struct{ Op int }\nfunc Do(Request) {}",
		})
		expect(t, checkAPI(t, sampleModule(t, now), releases),
			"empty: package of release 1.0 removed",
			"(*a.List[T]).Add: changed", "a.Client.Put: added", "a.Gone: removed", "a.Half: value changed", "a.Item.Close: removed",
			"a.Item.Size: removed", "a.Key: old is comparable", "a.Letter: changed", "a.Limit: value changed", "a.Open: changed",
			"a.Out: changed", "api/v1.AdminClient.Show: removed", "c.Do: changed",
			"b/internal/x.Error.Offset: removed")
	})
}
