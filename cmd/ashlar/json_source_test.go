package main

import (
	"go/ast"
	"go/constant"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/ashlar-storage/ashlar/internal/testsupport/reference"
)

const cliPackage = "github.com/ashlar-storage/ashlar/internal/admin/cli"

// jsonEncoders has the functions that encode a value as JSON, with the index of that argument.
var jsonEncoders = map[string]int{
	"(*" + cliPackage + ".invocation).Print": 0,
	cliPackage + ".printJSON":                1,
	cliPackage + ".withChanged":              0,
	"encoding/json.Marshal":                  0,
	"encoding/json.MarshalIndent":            0,
	"(*encoding/json.Encoder).Encode":        0,
}

// These functions of package cli encode a value that is not the command's output.
const (
	encodesCheckpoint   = "(*" + cliPackage + ".partFile).save"
	encodesError        = cliPackage + ".printErrorJSON"
	encodesArrayElement = "(" + cliPackage + ".changedRange).row"
)

// declaration is a function or variable of package cli.
type declaration struct {
	uses    []types.Object
	encodes []types.Type
	texts   []string // its string constants
}

// printedTypes returns the types that each command can print as JSON. It reads the source of package cli, so it also
// covers the paths that no test runs. A command's code is the function that has its short help, and all that this uses.
func printedTypes(t *testing.T, commands []*cobra.Command) map[*cobra.Command][]types.Type {
	declarations := cliDeclarations(t)
	builders := map[*cobra.Command][]types.Object{}
	for _, c := range commands {
		for object, d := range declarations {
			if slices.Contains(d.texts, c.Short) {
				builders[c] = append(builders[c], object)
			}
		}
	}
	printed := map[*cobra.Command][]types.Type{}
	reached := map[types.Object]bool{}
	for _, c := range commands {
		var subcommands []types.Object
		for _, sub := range c.Commands() {
			subcommands = append(subcommands, builders[sub]...)
		}
		queue := builders[c]
		for i := 0; i < len(queue); i++ { // the loop appends
			d := declarations[queue[i]]
			reached[queue[i]] = true
			printed[c] = append(printed[c], d.encodes...)
			for _, used := range d.uses {
				if declarations[used] != nil && !slices.Contains(subcommands, used) && !slices.Contains(queue, used) {
					queue = append(queue, used)
				}
			}
		}
	}
	for object, d := range declarations {
		if len(d.encodes) > 0 && !reached[object] {
			t.Errorf("%s prints JSON, but belongs to no command: call it directly from the function that has the command's short help", object.Name())
		}
	}
	return printed
}

// cliDeclarations type-checks package cli, and describes its functions and variables.
func cliDeclarations(t *testing.T) map[types.Object]*declaration {
	paths, err := filepath.Glob(reference.Path(t, "internal/admin/cli/*.go"))
	if err != nil {
		t.Fatal(err)
	}
	fset := token.NewFileSet()
	var files []*ast.File
	for _, path := range slices.DeleteFunc(paths, func(path string) bool { return strings.HasSuffix(path, "_test.go") }) {
		file, err := parser.ParseFile(fset, path, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, file)
	}
	info := &types.Info{Types: map[ast.Expr]types.TypeAndValue{}, Defs: map[*ast.Ident]types.Object{}, Uses: map[*ast.Ident]types.Object{}}
	config := types.Config{Importer: compiledImports(t, fset)}
	if _, err := config.Check(cliPackage, fset, files, info); err != nil {
		t.Fatal(err)
	}
	declarations := map[types.Object]*declaration{}
	for _, file := range files {
		ast.Inspect(file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.FuncDecl:
				function := info.Defs[n.Name].(*types.Func)
				d := describeDeclaration(info, n)
				_, isEncoder := jsonEncoders[function.FullName()]
				if isEncoder || function.FullName() == encodesCheckpoint || function.FullName() == encodesError {
					d.encodes = nil
				} else if function.FullName() == encodesArrayElement {
					d.encodes[0] = types.NewSlice(d.encodes[0])
				}
				declarations[function] = d
				return false
			case *ast.ValueSpec:
				for _, name := range n.Names {
					if variable, ok := info.Defs[name].(*types.Var); ok {
						declarations[variable] = describeDeclaration(info, n)
					}
				}
				return false
			}
			return true
		})
	}
	return declarations
}

func describeDeclaration(info *types.Info, node ast.Node) *declaration {
	d := &declaration{}
	ast.Inspect(node, func(n ast.Node) bool {
		expr, _ := n.(ast.Expr)
		if value := info.Types[expr].Value; value != nil && value.Kind() == constant.String {
			d.texts = append(d.texts, constant.StringVal(value))
		}
		switch n := n.(type) {
		case *ast.Ident:
			switch used := info.Uses[n].(type) {
			case *types.Func:
				d.uses = append(d.uses, used.Origin())
			case *types.Var:
				d.uses = append(d.uses, used)
			}
		case *ast.CallExpr:
			index, isEncoder := jsonEncoders[calleeName(info, n)]
			if isEncoder && !info.Types[n.Args[index]].IsNil() { // nil accompanies output that is only a table
				d.encodes = append(d.encodes, info.TypeOf(n.Args[index]))
			}
		}
		return true
	})
	return d
}

// calleeName returns the full name of the function or method that is called, or "".
func calleeName(info *types.Info, call *ast.CallExpr) string {
	name, _ := call.Fun.(*ast.Ident)
	if selector, ok := call.Fun.(*ast.SelectorExpr); ok {
		name = selector.Sel
	}
	if function, ok := info.Uses[name].(*types.Func); ok {
		return function.FullName()
	}
	return ""
}

// compiledImports imports the dependencies of package cli. With this test's build flags, they are in the build cache.
func compiledImports(t *testing.T, fset *token.FileSet) types.Importer {
	args := []string{"list", "-export", "-deps", "-f", "{{.ImportPath}} {{.Export}}"}
	build, _ := debug.ReadBuildInfo()
	for _, setting := range build.Settings {
		if slices.Contains([]string{"-tags", "-race", "-trimpath"}, setting.Key) {
			args = append(args, setting.Key+"="+setting.Value)
		}
	}
	list := exec.CommandContext(t.Context(), "go", append(args, cliPackage)...)
	list.Stderr = t.Output()
	out, err := list.Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	files := map[string]string{}
	for line := range strings.Lines(string(out)) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		files[path] = file
	}
	return importer.ForCompiler(fset, "gc", func(path string) (io.ReadCloser, error) { return os.Open(files[path]) })
}
