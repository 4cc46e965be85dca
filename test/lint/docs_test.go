package lint

import (
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// quoted is a name in backquotes.
var quoted = regexp.MustCompile("`([^`]+)`")

// testName is the last part of a name that stands for a test: TestX, pkg.TestX or pkg.TestX/FILE, with FILE in the package's testdata.
var testName = regexp.MustCompile(`^(?:(.+)\.)?((?:Test|Fuzz|Benchmark)\w*)(?:/([\w-]+))?$`)

// testIndex maps the name of a test to the directories of the packages that have it.
func testIndex(files []source) map[string][]string {
	out := map[string][]string{}
	decl := regexp.MustCompile(`(?m)^func ((?:Test|Fuzz|Benchmark)\w*)\(`)
	for _, s := range files {
		if !s.test {
			continue
		}
		for _, m := range decl.FindAllStringSubmatch(s.text, -1) {
			out[m[1]] = append(out[m[1]], s.dir)
		}
	}
	return out
}

// checkTestColumn looks up what a column of a page's tables names: a test, or a folder with tests. exists reports whether the
// repository has a file or folder. Rows with only a first cell are headings.
func checkTestColumn(doc, heading string, tests map[string][]string, exists func(string) bool) []string {
	known := func(name string) (isTest, ok bool) {
		m := testName.FindStringSubmatch(name)
		if m == nil {
			return false, strings.Contains(name, "/") && exists(name)
		}
		for _, dir := range tests[m[2]] {
			file := path.Join(dir, "testdata", m[3])
			if (m[1] == "" || strings.HasSuffix("/"+dir, "/"+m[1])) && (m[3] == "" || exists(file) || exists(file+".txt")) {
				return true, true
			}
		}
		return true, false
	}
	var out []string
	column := -1
	for l := range strings.Lines(doc) {
		if !strings.HasPrefix(l, "|") {
			column = -1
			continue
		}
		cells := strings.Split(strings.Trim(strings.TrimSpace(l), "|"), "|")
		if column < 0 {
			column = slices.IndexFunc(cells, func(c string) bool { return strings.TrimSpace(c) == heading })
			continue
		}
		if strings.Trim(strings.Join(cells[1:], ""), "- :") == "" {
			continue
		}
		cell := cells[min(column, len(cells)-1)]
		found := cell == " the same test " || cell == " the same tests "
		for _, q := range quoted.FindAllStringSubmatch(cell, -1) {
			isTest, ok := known(q[1])
			found = found || ok
			if isTest && !ok {
				out = append(out, "no test "+q[1])
			}
		}
		if !found {
			out = append(out, "no test holds:"+cells[0])
		}
	}
	return out
}

// link is a link of a Markdown page to another place of the repository.
var link = regexp.MustCompile(`\]\(([^)\s:]*)\)`)

// notInAnchor matches what an anchor omits of its heading.
var notInAnchor = regexp.MustCompile(`[^\p{L}\p{N} _-]`)

// anchors lists the anchors of the headings of a page, as GitHub makes them.
func anchors(text string) map[string]bool {
	out := map[string]bool{}
	for l := range strings.Lines(text) {
		if !strings.HasPrefix(l, "#") {
			continue
		}
		name := strings.ToLower(strings.TrimSpace(strings.TrimLeft(l, "#")))
		name = notInAnchor.ReplaceAllString(name, "")
		out[strings.ReplaceAll(name, " ", "-")] = true
	}
	return out
}

// checkLinks follows the links between pages, which maps paths to texts.
func checkLinks(pages map[string]string, exists func(string) bool) []string {
	var out []string
	for _, name := range slices.Sorted(maps.Keys(pages)) {
		for _, m := range link.FindAllStringSubmatch(pages[name], -1) {
			file, anchor, _ := strings.Cut(m[1], "#")
			to := name
			if file != "" {
				to = path.Join(path.Dir(name), file)
			}
			if !exists(to) {
				out = append(out, name+": no file for the link "+m[1])
			} else if anchor != "" && !anchors(pages[to])[anchor] {
				out = append(out, name+": no heading for the link "+m[1])
			}
		}
	}
	return out
}

// inTree reports whether the repository has a file or folder.
func inTree(t *testing.T) func(string) bool {
	top := root(t)
	return func(name string) bool {
		_, err := os.Stat(filepath.Join(top, name))
		return err == nil
	}
}

func TestBugs(t *testing.T) { checkTestsOfPage(t, "docs/bugs.md", "held by") }

// TestReactions: each automatic reaction has a test that triggers it, and one that must not.
func TestReactions(t *testing.T) {
	checkTestsOfPage(t, "docs/reactions.md", "test: it fires", "test: it stays quiet")
}

func checkTestsOfPage(t *testing.T, page string, headings ...string) {
	t.Helper()
	doc, err := os.ReadFile(filepath.Join(root(t), page))
	if err != nil {
		t.Fatal(err)
	}
	tests := testIndex(tree(t))
	for _, heading := range headings {
		if !strings.Contains(string(doc), "| "+heading+" |") {
			t.Fatalf("%s has no column %q", page, heading)
		}
		report(t, checkTestColumn(string(doc), heading, tests, inTree(t)))
	}
}

func TestBugsCatches(t *testing.T) {
	tests := testIndex(sample(t, map[string]string{"x/a/a_test.go": "package a\n\nfunc TestOne() {}\n"}))
	exists := func(name string) bool { return name == "x/a/testdata/file" || name == "x/a" }
	const doc = "| bug | held by |\n|---|---|\n| 1 | `a.TestOne`, `x/a.TestOne/file`, `TestOne` |\n| 2 | `x/a` with `-race` |\n" +
		"| 3 | `TestOne`, `a.TestGone` |\n| 4 | `b.TestOne` |\n| 5 | `a.TestOne/gone` |\n| 6 | review |\n\n| other | seed |\n|---|---|\n| x | 1 |\n"
	expect(t, checkTestColumn(doc, "held by", tests, exists), "a.TestGone", "b.TestOne", "holds: 4", "a.TestOne/gone", "holds: 5", "holds: 6")
}

// readPages maps the path of each Markdown page to its text.
func readPages(t *testing.T) map[string]string {
	t.Helper()
	pages := map[string]string{}
	walk(t, func(rel, abs string) {
		if !strings.HasSuffix(rel, ".md") {
			return
		}
		text, err := os.ReadFile(abs)
		if err != nil {
			t.Fatal(err)
		}
		pages[rel] = string(text)
	})
	if len(pages) == 0 {
		t.Fatal("no pages found: the walk is broken")
	}
	return pages
}

func TestLinks(t *testing.T) {
	report(t, checkLinks(readPages(t), inTree(t)))
}

func TestLinksCatches(t *testing.T) {
	pages := map[string]string{
		"README.md": "[a](docs/a.md) [b](docs/a.md#two-words) [c](docs/a.md#gone) [d](gone.md) [e](https://example.com/x)",
		"docs/a.md": "# One\n\n## Two `words`\n\n[up](../README.md) [here](#one) [there](#three)",
	}
	exists := func(name string) bool { _, ok := pages[name]; return ok }
	expect(t, checkLinks(pages, exists), "docs/a.md#gone", "gone.md", "#three")
}

// checkIndex lists the pages of the manual that its index does not link.
func checkIndex(pages map[string]string) []string {
	const index = "docs/README.md"
	linked := map[string]bool{index: true}
	for _, m := range link.FindAllStringSubmatch(pages[index], -1) {
		file, _, _ := strings.Cut(m[1], "#")
		linked[path.Join("docs", file)] = true
	}
	var out []string
	for _, name := range slices.Sorted(maps.Keys(pages)) {
		if strings.HasPrefix(name, "docs/") && !linked[name] {
			out = append(out, name+": add it to "+index)
		}
	}
	return out
}

func TestIndex(t *testing.T) {
	report(t, checkIndex(readPages(t)))
}

func TestIndexCatches(t *testing.T) {
	pages := map[string]string{
		"docs/README.md": "[a](a.md#one) [b](tasks/b.md)", "docs/a.md": "[c](tasks/c.md)", "docs/tasks/b.md": "", "docs/tasks/c.md": "", "OTHER.md": "",
	}
	expect(t, checkIndex(pages), "docs/tasks/c.md")
}
