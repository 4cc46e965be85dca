//go:build lint

package lint

import (
	"fmt"
	"go/ast"
	"go/constant"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// An export file describes the API of a module as the Go declarations of a single package. Names carry their directory:
// storage/volume.Handle becomes Storage_volume_Handle. Types that a program can reach but not name, such as those of internal
// packages behind an alias, are included under unexported names.
//
// apidiff compares types of the same package by structure, and types of other packages only by name. With one package per
// directory it would reject a type that moved behind an alias, and overlook a field that was removed from an internal type.
// Unlike the compiler's export data, source also stays readable by later releases of Go and golang.org/x/tools.

// packageMark starts the comment line that records an importable package in an export file.
const packageMark = "// package "

// build gives access to the compiled packages of a module and their dependencies.
type build struct {
	types.Importer
	public []string // directories of the importable packages
}

// compile builds the importable packages of the module in dir that match the patterns, as they are shipped.
func compile(t *testing.T, dir string, patterns ...string) build {
	t.Helper()
	t.Setenv("CGO_ENABLED", "0")
	list := func(args ...string) (rows [][]string) {
		out, err := run(t, dir, "go", append([]string{"list"}, args...)...)
		if err != nil {
			t.Fatalf("go list: %v\n%s", err, out)
		}
		for l := range strings.Lines(out) {
			if row, ok := strings.CutPrefix(strings.TrimSpace(l), "="); ok { // other lines report downloads
				rows = append(rows, strings.SplitN(row, " ", 2))
			}
		}
		return rows
	}
	var b build
	args := []string{"-export", "-deps", "-f", "={{.ImportPath}} {{.Export}}"}
	libraries := []string{"-f", `{{if and .GoFiles (ne .Name "main")}}={{.ImportPath}}{{end}}`}
	for _, row := range list(append(libraries, patterns...)...) {
		if !slices.Contains(strings.Split(row[0], "/"), "internal") {
			b.public = append(b.public, relative(row[0]))
			args = append(args, row[0])
		}
	}
	slices.Sort(b.public)
	files := map[string]string{}
	for _, row := range list(args...) {
		files[row[0]] = row[len(row)-1]
	}
	b.Importer = importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) {
		if files[path] == "" {
			return nil, fmt.Errorf("no importable package depends on %s", path)
		}
		return os.Open(files[path])
	})
	return b
}

// relative returns the directory of a package of this module.
func relative(path string) string { return strings.TrimPrefix(path, module+"/") }

// parseExport type-checks an export file against the dependencies of b.
func (b build) parseExport(t *testing.T, name, text string) *types.Package {
	t.Helper()
	fset := token.NewFileSet()
	f, err := parser.ParseFile(fset, name, text, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	conf := types.Config{Importer: b, IgnoreFuncBodies: true}
	pkg, err := conf.Check("api", fset, []*ast.File{f}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return pkg
}

// export returns the export file of b.
func (b build) export(t *testing.T) string {
	t.Helper()
	e := exporter{build: b, t: t, queued: map[types.Object]bool{}, imports: map[string]string{}}
	var head strings.Builder
	head.WriteString("// Written by make api; see test/lint/api_test.go. Do not edit.\n\n")
	for _, dir := range b.public {
		head.WriteString(packageMark + dir + "\n")
		scope := e.scope(module + "/" + dir)
		for _, name := range scope.Names() {
			if token.IsExported(name) {
				e.name(scope.Lookup(name))
			}
		}
	}
	for i := 0; i < len(e.queue); i++ { // declare appends to the queue
		e.declare(e.queue[i])
	}
	head.WriteString("\npackage api\n\n")
	for _, name := range sorted(e.imports) {
		fmt.Fprintf(&head, "import %s %q\n", name, e.imports[name])
	}
	return head.String() + "\n" + e.out.String()
}

// exporter writes the declarations of an export file.
type exporter struct {
	build
	t       *testing.T
	out     strings.Builder
	queue   []types.Object
	queued  map[types.Object]bool
	imports map[string]string // import paths of other modules, by their names in the file
}

func (e *exporter) scope(path string) *types.Scope {
	pkg, err := e.Import(path)
	if err != nil {
		e.t.Fatal(err)
	}
	return pkg.Scope()
}

func (e *exporter) printf(format string, args ...any) { fmt.Fprintf(&e.out, format, args...) }

// name returns the name of a package-level object in the export file, and queues its declaration or import.
func (e *exporter) name(obj types.Object) string {
	pkg := obj.Pkg()
	if !under(pkg.Path(), module) {
		name := pkg.Name()
		for e.imports[name] != "" && e.imports[name] != pkg.Path() {
			name += "_"
		}
		e.imports[name] = pkg.Path()
		return name + "." + obj.Name()
	}
	if !e.queued[obj] {
		e.queued[obj] = true
		e.queue = append(e.queue, obj)
	}
	dir := relative(pkg.Path())
	name := strings.NewReplacer("/", "_", "-", "_", ".", "_").Replace(dir) + "_" + obj.Name()
	if obj.Exported() && slices.Contains(e.public, dir) {
		return strings.ToUpper(name[:1]) + name[1:]
	}
	return name
}

// qualified matches a name of a package in the form that spell requests from go/types.
var qualified = regexp.MustCompile(`<([\w./~-]+)>\.(\w+)`)

// spell returns the source text of a type.
func (e *exporter) spell(typ types.Type) string {
	text := types.TypeString(typ, func(p *types.Package) string { return "<" + p.Path() + ">" })
	return qualified.ReplaceAllStringFunc(text, func(s string) string {
		m := qualified.FindStringSubmatch(s)
		return e.name(e.scope(m[1]).Lookup(m[2]))
	})
}

// signature returns the source text of a function after its name. It omits the names of parameters, some of which the compiler invents.
func (e *exporter) signature(f types.Object) string {
	sig := f.Type().(*types.Signature)
	unnamed := func(list *types.Tuple) *types.Tuple {
		var vars []*types.Var
		for v := range list.Variables() {
			vars = append(vars, types.NewParam(token.NoPos, nil, "", v.Type()))
		}
		return types.NewTuple(vars...)
	}
	params, _ := e.typeParams(sig.TypeParams())
	bare := types.NewSignatureType(nil, nil, nil, unnamed(sig.Params()), unnamed(sig.Results()), sig.Variadic())
	return params + strings.TrimPrefix(e.spell(bare), "func")
}

// typeParams returns a list of type parameters with and without their constraints.
func (e *exporter) typeParams(list *types.TypeParamList) (declared, used string) {
	if list.Len() == 0 {
		return "", ""
	}
	for p := range list.TypeParams() {
		declared += p.Obj().Name() + " " + e.spell(p.Constraint()) + ","
		used += p.Obj().Name() + ","
	}
	return "[" + declared + "]", "[" + used + "]"
}

func (e *exporter) declare(obj types.Object) {
	name := e.name(obj)
	switch obj := obj.(type) {
	case *types.Const:
		value := obj.Val().ExactString()
		typ := " " + e.spell(obj.Type())
		if obj.Val().Kind() == constant.Float {
			value = fmt.Sprintf("%s.0 / %s", constant.Num(obj.Val()).ExactString(), constant.Denom(obj.Val()).ExactString())
		}
		if typ == " untyped rune" {
			value = `'\x00' + ` + value
		}
		if strings.HasPrefix(typ, " untyped ") {
			typ = ""
		}
		e.printf("const %s%s = %s\n", name, typ, value)
	case *types.Var:
		e.printf("var %s %s\n", name, e.spell(obj.Type()))
	case *types.Func: // a generic function needs a body
		e.printf("func %s%s {}\n", name, e.signature(obj))
	case *types.TypeName:
		if alias, ok := obj.Type().(*types.Alias); ok {
			params, _ := e.typeParams(alias.TypeParams())
			e.printf("type %s%s = %s\n", name, params, e.spell(alias.Rhs()))
			return
		}
		e.declareType(name, obj.Type().(*types.Named))
	}
}

// declareType writes a defined type with its exported fields and methods. Embedding is resolved, because it depends on type names.
func (e *exporter) declareType(name string, typ *types.Named) {
	params, args := e.typeParams(typ.TypeParams())
	switch u := typ.Underlying().(type) {
	case *types.Struct:
		own, promoted := e.fields(typ)
		if promoted != "" { // a program can select these fields, but cannot set them in a literal
			e.printf("type promoted_%s%s struct {\n%s}\n", name, params, promoted)
			own += "\tpromoted_" + name + args + "\n"
		}
		if !types.Comparable(typ) {
			own += "\t_ func()\n"
		}
		e.printf("type %s%s struct {\n%s}\n", name, params, own)
	case *types.Interface:
		if !u.IsMethodSet() { // a constraint
			e.printf("type %s%s %s\n", name, params, e.spell(u))
			return
		}
		e.printf("type %s%s interface {\n", name, params)
		for m := range u.Methods() {
			if m.Exported() {
				e.printf("\t%s%s\n", m.Name(), e.signature(m))
			} else {
				e.printf("\t%s()\n", m.Name())
			}
		}
		e.printf("}\n")
		return
	default:
		e.printf("type %s%s %s\n", name, params, e.spell(u))
	}
	byValue := types.NewMethodSet(typ)
	for sel := range types.NewMethodSet(types.NewPointer(typ)).Methods() {
		m := sel.Obj()
		star := "*"
		if !m.Exported() {
			continue
		}
		if byValue.Lookup(nil, m.Name()) != nil {
			star = ""
		}
		e.printf("func (%s%s%s) %s%s\n", star, name, args, m.Name(), e.signature(m))
	}
}

// fields returns the declarations of a struct's own exported fields, and of those promoted from embedded structs.
func (e *exporter) fields(typ *types.Named) (own, promoted string) {
	names := map[string]bool{}
	structs := []*types.Struct{typ.Underlying().(*types.Struct)}
	for i := 0; i < len(structs); i++ {
		for f := range structs[i].Fields() {
			names[f.Name()] = true
			inner := f.Type().Underlying()
			if p, ok := inner.(*types.Pointer); ok {
				inner = p.Elem().Underlying()
			}
			if s, ok := inner.(*types.Struct); ok && f.Embedded() && !slices.Contains(structs, s) {
				structs = append(structs, s)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		obj, index, _ := types.LookupFieldOrMethod(typ, false, nil, name)
		f, ok := obj.(*types.Var)
		if !ok || !f.Exported() {
			continue
		}
		line := "\t" + name + " " + e.spell(f.Type()) + "\n"
		if len(index) == 1 {
			own += line
		} else {
			promoted += line
		}
	}
	return own, promoted
}
