package health

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// mention matches the word ashlar with what precedes it, unless it is part of a path.
var mention = regexp.MustCompile(`(-u |service |systemctl \w+ )?\bashlar( |$)`)

// countCommands returns the number of ashlar commands in a text. The name of the service does not count.
func countCommands(text string) (n int) {
	for _, m := range mention.FindAllStringSubmatch(text, -1) {
		if m[1] == "" {
			n++
		}
	}
	return n
}

// inspectSources calls visit for each node in the files that match the patterns, except for tests and the files in skip.
func inspectSources(t *testing.T, patterns, skip []string, visit func(at token.Position, n ast.Node)) {
	t.Helper()
	set := token.NewFileSet()
	for _, pattern := range patterns {
		paths, _ := filepath.Glob(pattern)
		if len(paths) == 0 {
			t.Fatalf("no file matches %s", pattern)
		}
		for _, path := range paths {
			if strings.HasSuffix(path, "_test.go") || slices.Contains(skip, path) {
				continue
			}
			file, err := parser.ParseFile(set, path, nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			ast.Inspect(file, func(n ast.Node) bool {
				if n != nil {
					visit(set.Position(n.Pos()), n)
				}
				return true
			})
		}
	}
}

// constantText returns the value of a string literal, or of a sum of them.
func constantText(n ast.Node) (string, bool) {
	switch n := n.(type) {
	case *ast.BasicLit:
		text, err := strconv.Unquote(n.Value)
		return text, err == nil
	case *ast.BinaryExpr:
		x, okX := constantText(n.X)
		y, okY := constantText(n.Y)
		return x + y, okX && okY
	}
	return "", false
}

// actionName returns Name if an expression is action.Name, and "" otherwise.
func actionName(e ast.Expr) string {
	if s, ok := e.(*ast.SelectorExpr); ok && fmt.Sprint(s.X) == "action" {
		return s.Sel.Name
	}
	return ""
}

// remedySources are the files with remedies and notes. The texts of notInStatus are for other calls.
var (
	remedySources = []string{"*.go", "../../../storage/alarm/table.go", "../auth/notes.go", "../stopcheck/*.go", "../upgrade/problem.go"}
	notInStatus   = []string{"salvage_plan.go", "upgrade.go"}
)

func TestRemediesSpellOutNoCommand(t *testing.T) {
	inspectSources(t, remedySources, notInStatus, func(at token.Position, n ast.Node) {
		if text, _ := constantText(n); countCommands(text) > 0 {
			t.Errorf("%s: %q has a command without an action: use action.Format and internal/base/action/commands.go", at, text)
		}
	})
}

// unmarked matches what clients can show only as plain words, unless it comes from package action.
var unmarked = regexp.MustCompile(`(systemctl \w+|journalctl -u) ashlar|.docs/\S+\.md`)

func TestRemediesMarkTheirParts(t *testing.T) {
	sources := append([]string{"../../../internal/control/outage/*.go"}, remedySources...)
	inspectSources(t, sources, notInStatus, func(at token.Position, n ast.Node) {
		if text, _ := constantText(n); unmarked.MatchString(text) {
			t.Errorf("%s: %q has a command or a page of the manual as words: use internal/base/action/part.go", at, text)
		}
	})
}

// anyOperand suits every verb of a format.
type anyOperand struct{}

func (anyOperand) Format(fmt.State, rune) {}

// TestRemediesHaveTheirOperands does for action.Format and Text.With what go vet does for fmt.Sprintf.
func TestRemediesHaveTheirOperands(t *testing.T) {
	table, err := os.ReadFile("../../../internal/base/action/commands.go")
	if err != nil {
		t.Fatal(err)
	}
	values := map[string]int{}
	for _, m := range regexp.MustCompile(`(?m)^\t(\w+) += (.*)`).FindAllStringSubmatch(string(table), -1) {
		values[m[1]] = strings.Count(m[2], `"{`)
	}
	filled := map[ast.Node]bool{}
	inspectSources(t, remedySources, nil, func(at token.Position, n ast.Node) {
		if e, ok := n.(ast.Expr); ok && values[actionName(e)] > 0 && !filled[n] && filepath.Base(at.Filename) != "table.go" {
			t.Errorf("%s: action.%s lacks its values", at, actionName(e))
		}
		call, ok := n.(*ast.CallExpr)
		if !ok {
			return
		}
		method, _ := call.Fun.(*ast.SelectorExpr)
		switch {
		case method == nil:
		case method.Sel.Name == "With" && actionName(method.X) != "":
			filled[method.X] = values[actionName(method.X)] == len(call.Args)
		case actionName(method) == "Format":
			format, constant := constantText(call.Args[0])
			text := fmt.Sprintf(format, slices.Repeat([]any{anyOperand{}}, len(call.Args)-1)...)
			if constant && strings.Contains(text, "%!") {
				t.Errorf("%s: %s", at, text)
			}
		}
	})
}

// TestStoppedUpgrade: the alarm has the stored steps, or the whole text of an old record.
func TestStoppedUpgrade(t *testing.T) {
	const text = "Start m1. Then continue (ashlar cluster upgrade resume)."
	steps := apistate.NewSteps(action.Remedy{action.Words("Start m1."), action.Format("Then continue (%s).", action.UpgradeResume)})
	for _, c := range []struct {
		stored         apistate.Steps
		steps, actions int
	}{{steps, 2, 1}, {nil, 1, 0}} {
		status := &metav1.ClusterStatusReply{}
		new(cluster).addUpgrade(status, &metav1.UpgradeProgress{State: apistate.UpgradeStopped, Remedy: text, RemedySteps: c.stored})
		a := status.GetAlarms()[0]
		if a.GetRemedy() != text || len(a.GetSteps()) != c.steps || len(a.GetActions()) != c.actions {
			t.Errorf("the status is %v", status)
		}
	}
}

// describe formats the objects and actions of an alarm, one per line.
func describe(a alarm.Alarm) string {
	status := &metav1.ClusterStatusReply{}
	new(cluster).addAlarms(status, []alarm.Alarm{a})
	var lines []string
	for _, o := range status.GetAlarms()[0].GetObjects() {
		lines = append(lines, o.GetKind()+"="+o.GetName())
	}
	for _, x := range status.GetAlarms()[0].GetActions() {
		lines = append(lines, fmt.Sprintf("%s %q changes=%v if=%s", x.GetCommand(), x.GetArguments(), x.GetChanges(), x.GetCondition()))
	}
	return strings.Join(lines, "\n")
}

func TestActionsAndObjects(t *testing.T) {
	p := &problems{
		cluster: viewOf(&topology.View{Placement: &placement.Cluster{}}, &catalog.View{}),
		m:       &Input{Backups: backups.Health{Damaged: []backups.Problem{{Repository: "r", Volumes: []string{"a", "b"}, Backups: []string{"b1"}}}}},
	}
	p.backupProblems()
	p.raise(alarm.GatewayDown, map[string]any{"gateway": action.Name("g 1")})
	p.raise(alarm.NoQuorum, nil)
	p.advise(p.bringBackOrSalvage([]layout.ChunkserverID{2, 3}, nil))
	p.raise(alarm.Degraded, map[string]any{"copyset": 7})
	for i, want := range []string{
		"repository=r\nvolume=a\nvolume=b\n" + `backup jobs [] changes=false if=
backup create ["a,b" "--repository" "r"] changes=true if=checked
backup delete ["b1"] changes=true if=checked
repository update ["r" "--accept-damage"] changes=true if=checked`,
		"gateway=g 1\n" + `gateway remove ["g 1"] changes=true if=lost`,
		`cluster salvage ["--lost" "2,3"] changes=false if=lost`,
		"", // the copyset is only an example
	} {
		if got := describe(p.out[i]); got != want {
			t.Errorf("alarm %d:\n%s\nwant:\n%s", i, got, want)
		}
	}
}
