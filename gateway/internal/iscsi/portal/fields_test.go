package portal

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// statefulPackages are the directories whose structs testdata/handover-fields.txt covers.
var statefulPackages = []string{
	".", "../login", "../session", "../target",
	"../../scsi", "../../scsi/lu", "../../scsi/mode", "../../scsi/thirdparty",
}

// fieldsOf returns the names of the fields of s, with those of nested structs and without embedded locks.
func fieldsOf(s *ast.StructType) (out []string) {
	for _, f := range s.Fields.List {
		var names []string
		for _, n := range f.Names {
			names = append(names, n.Name)
		}
		if embedded := types.ExprString(f.Type); names == nil && embedded != "sync.Mutex" {
			embedded, _, _ = strings.Cut(strings.TrimPrefix(embedded, "*"), "[")
			names = []string{embedded[strings.LastIndex(embedded, ".")+1:]}
		}
		for _, name := range names {
			if nested, ok := f.Type.(*ast.StructType); ok {
				for _, inner := range fieldsOf(nested) {
					out = append(out, name+"."+inner)
				}
			} else {
				out = append(out, name)
			}
		}
	}
	return out
}

// declaredFields returns all fields as package.Type.field.
func declaredFields(t *testing.T) map[string]bool {
	all := map[string]bool{}
	for _, dir := range statefulPackages {
		paths, _ := filepath.Glob(filepath.Join(dir, "*.go"))
		for _, path := range slices.DeleteFunc(paths, func(p string) bool { return strings.HasSuffix(p, "_test.go") }) {
			file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			for node := range ast.Preorder(file) {
				if spec, ok := node.(*ast.TypeSpec); ok {
					if s, ok := spec.Type.(*ast.StructType); ok {
						for _, name := range fieldsOf(s) {
							all[file.Name.Name+"."+spec.Name.Name+"."+name] = true
						}
					}
				}
			}
		}
	}
	return all
}

// TestEveryFieldIsDecided fails when a struct has a field for which nobody has decided what a handover does with it.
func TestEveryFieldIsDecided(t *testing.T) {
	const path = "testdata/handover-fields.txt"
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	undecided := declaredFields(t)
	for line := range strings.Lines(string(text)) {
		line, _, _ = strings.Cut(line, "#")
		words := strings.Fields(line)
		if len(words) == 0 {
			continue
		}
		if len(words) < 3 || !slices.Contains([]string{"carried", "rebuilt", "impossible", "reset", "temporary"}, words[1]) {
			t.Fatalf("%s: %q is not a type, a decision and fields", path, line)
		}
		for _, name := range words[2:] {
			name = words[0] + "." + name
			if !undecided[name] {
				t.Errorf("%s: %s does not exist, or is listed twice", path, name)
			}
			delete(undecided, name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(undecided)) {
		t.Errorf("%s: decide what a handover does with it, and add it to %s", name, path)
	}
}
