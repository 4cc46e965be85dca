package reference

import (
	"fmt"
	"go/ast"
	"go/constant"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

func TestReferenceLimits(t *testing.T) { Page(t, "limits.md", constants{Path(t, ".")}) }

// constants gives a template the integer constants of the repository. It reads them from the source, because most are
// unexported and belong to the internal packages of different daemons.
//
// A name is DIR.NAME for a constant, or DIR.FUNC.FIELD for the constant that a function assigns to a field.
type constants struct{ root string }

// Number formats a constant with thousands separators.
func (c constants) Number(name string) (string, error) {
	n, err := c.value(name)
	return thousands(n), err
}

// Count formats the size of the range from 0 to a constant.
func (c constants) Count(name string) (string, error) {
	n, err := c.value(name)
	return thousands(n + 1), err
}

// Size formats a constant that is a number of bytes.
func (c constants) Size(name string) (string, error) {
	n, err := c.value(name)
	return Size(n), err
}

func thousands(n int64) string {
	if n < 1000 {
		return strconv.FormatInt(n, 10)
	}
	return fmt.Sprintf("%s,%03d", thousands(n/1000), n%1000)
}

func (c constants) value(name string) (int64, error) {
	dir, expr, _ := strings.Cut(name, ".")
	paths, err := filepath.Glob(filepath.Join(c.root, dir, "*.go"))
	if err != nil {
		return 0, err
	}
	fset := token.NewFileSet()
	var files []*ast.File
	for _, path := range paths {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		f, err := parser.ParseFile(fset, path, nil, parser.SkipObjectResolution)
		if err != nil {
			return 0, err
		}
		files = append(files, f)
	}
	if function, field, ok := strings.Cut(expr, "."); ok {
		expr = assigned(files, function, field)
	}
	// Imports are not resolved, so errors are expected. A constant that depends on an import has no value.
	conf := types.Config{IgnoreFuncBodies: true, Error: func(error) {}}
	pkg, _ := conf.Check(dir, fset, files, nil)
	if result, err := types.Eval(fset, pkg, token.NoPos, expr); err == nil && result.Value != nil {
		if n, exact := constant.Int64Val(constant.ToInt(result.Value)); exact {
			return n, nil
		}
	}
	return 0, fmt.Errorf("%s is not an integer constant: correct its name in the template, then run make reference", name)
}

// assigned returns the last expression that a function assigns to a field, in a statement or a composite literal.
func assigned(files []*ast.File, function, field string) (expr string) {
	for _, f := range files {
		ast.Inspect(f, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.GenDecl:
				return false
			case *ast.FuncDecl:
				return n.Recv == nil && n.Name.Name == function
			case *ast.KeyValueExpr:
				if types.ExprString(n.Key) == field {
					expr = types.ExprString(n.Value)
				}
			case *ast.AssignStmt:
				if len(n.Lhs) == 1 && strings.HasSuffix(types.ExprString(n.Lhs[0]), "."+field) {
					expr = types.ExprString(n.Rhs[0])
				}
			}
			return true
		})
	}
	return expr
}

func TestConstants(t *testing.T) {
	c := constants{"testdata"}
	for name, want := range map[string]string{"limits.derived": "1,001,000", "limits.Default.A": "1,024", "limits.Default.B": "1,000"} {
		if have, err := c.Number(name); have != want || err != nil {
			t.Errorf("%s is %s, %v; want %s", name, have, err, want)
		}
	}
	for _, name := range []string{"limits.gone", "limits.imported", "limits.variable", "limits.Default.Gone", "gone.base"} {
		if have, err := c.Number(name); err == nil {
			t.Errorf("%s is %s, want an error", name, have)
		}
	}
}

// recorder collects the errors of a check.
type recorder struct {
	testing.TB
	errors string
}

func (r *recorder) Errorf(format string, args ...any) { r.errors += fmt.Sprintf(format, args...) }

func TestFileCatches(t *testing.T) {
	for name, want := range map[string]string{"go.mod": "go.mod is out of date: run make reference\nline 1 ", "gone.md": "run make reference"} {
		r := &recorder{TB: t}
		File(r, name, "other\n")
		if !strings.Contains(r.errors, want) {
			t.Errorf("%s: got %q, want %q", name, r.errors, want)
		}
	}
	for have, want := range map[string]string{"a\nb\n": "", "a\nc\n": "line 2", "a\nb": "line 2", "a\n": "line 2", "a\nb\n\n": "line 3", "": "line 1"} {
		if diff, _, _ := strings.Cut(firstDifference(have, "a\nb\n"), " is "); diff != want {
			t.Errorf("%q differs in %q, want %q", have, diff, want)
		}
	}
}

func TestText(t *testing.T) {
	if have, want := Text("ASHLAR_ and _, a_b, * or <x>"), `ASHLAR\_ and \_, a_b, \* or \<x>`; have != want {
		t.Errorf("got %s, want %s", have, want)
	}
}
