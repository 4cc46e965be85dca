package main

import (
	"cmp"
	"fmt"
	"go/types"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/reference"
)

// jsonType describes the JSON form of a Go type.
type jsonType struct {
	kind    string    // string, integer, number, boolean, array, map or object
	element *jsonType // of an array or a map

	name     string // of an object
	fields   []jsonField
	embedded []*jsonType // objects whose fields are among fields
}

type jsonField struct {
	name      string
	value     *jsonType
	optional  bool // it may be absent or null
	inherited bool // from an embedded object
}

// jsonObjects converts Go types, and collects the objects among them.
type jsonObjects map[*types.Struct]*jsonType

// TestReferenceJSON checks what each command prints with -o json.
func TestReferenceJSON(t *testing.T) {
	commands := commandTree(newRoot())
	printed := printedTypes(t, commands)
	objects := jsonObjects{}
	var lines []string
	users := map[string][]string{} // the commands, by their output in Markdown
	for _, c := range commands {
		path := c.CommandPath()
		output := c.Flags().Lookup("output")
		if len(printed[c]) == 0 && output != nil && !output.Hidden {
			t.Errorf("%s takes -o json, but the function that has its short help prints no JSON", path)
		}
		if len(printed[c]) > 0 && output == nil {
			t.Errorf("%s has no -o, but its function prints JSON: move that code into the subcommand's function", path)
		}
		if len(printed[c]) == 0 || path == unstableCommand {
			continue
		}
		var forms []string
		for _, goType := range printed[c] {
			value, err := objects.convert(goType, "")
			if err != nil {
				t.Fatalf("%s: %v", path, err)
			}
			lines = append(lines, value.lines(path+": ", "", nil)...)
			forms = append(forms, value.markdown())
		}
		slices.Sort(forms)
		form := strings.Join(slices.Compact(forms), ", or ")
		users[form] = append(users[form], strings.TrimPrefix(path, "ashlar "))
	}
	reference.Released(t, "json-fields", lines)

	var rows [][2]string
	for form, paths := range users {
		rows = append(rows, [2]string{"`" + strings.Join(paths, "`, `") + "`", form})
	}
	slices.SortFunc(rows, func(a, b [2]string) int { return strings.Compare(a[0], b[0]) })
	descriptions := map[string]string{}
	for _, object := range objects {
		if descriptions[object.name] != "" {
			t.Errorf("two types have the name %s in json.md: rename one", object.name)
		}
		descriptions[object.name] = object.describeFields()
	}
	reference.Page(t, "json.md", map[string]any{"Commands": rows, "Objects": descriptions})
}

// convert follows the rules of encoding/json. An anonymous struct gets the name fallback.
func (objects jsonObjects) convert(goType types.Type, fallback string) (*jsonType, error) {
	goType = types.Unalias(goType)
	if goType.String() == "time.Time" {
		return &jsonType{kind: "string"}, nil
	}
	methods := types.NewMethodSet(types.NewPointer(goType))
	if methods.Lookup(nil, "MarshalJSON") != nil || methods.Lookup(nil, "MarshalText") != nil {
		return nil, fmt.Errorf("%v encodes itself, so its fields cannot be listed: print a plain type", goType)
	}
	container := func(kind string, element types.Type) (*jsonType, error) {
		value, err := objects.convert(element, fallback)
		return &jsonType{kind: kind, element: value}, err
	}
	switch u := goType.Underlying().(type) {
	case *types.Pointer:
		return objects.convert(u.Elem(), fallback)
	case *types.Basic:
		kinds := map[types.BasicInfo]string{types.IsBoolean: "boolean", types.IsInteger: "integer", types.IsFloat: "number", types.IsString: "string"}
		return &jsonType{kind: kinds[u.Info()&^types.IsUnsigned]}, nil
	case *types.Slice:
		if types.Identical(u.Elem(), types.Typ[types.Byte]) {
			return &jsonType{kind: "string"}, nil
		}
		return container("array", u.Elem())
	case *types.Array:
		return container("array", u.Elem())
	case *types.Map:
		if fallback != "" { // at the top level, the keys would be unlisted fields
			return container("map", u.Elem())
		}
	case *types.Struct:
		return objects.convertStruct(u, objectName(goType, cmp.Or(fallback, "result")))
	}
	return nil, fmt.Errorf("the fields of %v cannot be listed: pass Print a struct or a slice of structs", goType)
}

func (objects jsonObjects) convertStruct(s *types.Struct, name string) (*jsonType, error) {
	if objects[s] != nil {
		return objects[s], nil
	}
	object := &jsonType{kind: "object", name: name}
	objects[s] = object
	var inherited []jsonField
	for i := range s.NumFields() {
		field := s.Field(i)
		tag, options, _ := strings.Cut(reflect.StructTag(s.Tag(i)).Get("json"), ",")
		if tag == "-" || !field.Exported() && !field.Embedded() {
			continue
		}
		value, err := objects.convert(field.Type(), name+"-"+strings.ReplaceAll(tag, "_", "-"))
		if err != nil {
			return nil, err
		}
		if strings.Contains(options, "string") {
			value = &jsonType{kind: "string"}
		}
		_, isPointer := field.Type().Underlying().(*types.Pointer)
		if field.Embedded() && tag == "" && value.kind == "object" {
			if !isPointer {
				object.embedded = append(object.embedded, value)
			}
			for _, f := range value.fields {
				inherited = append(inherited, jsonField{f.name, f.value, f.optional || isPointer, !isPointer})
			}
			continue
		}
		name := cmp.Or(tag, field.Name())
		if slices.ContainsFunc(object.fields, func(other jsonField) bool { return other.name == name }) {
			return nil, fmt.Errorf("%s has the field %s twice, so encoding/json drops it", object.name, name)
		}
		object.fields = append(object.fields, jsonField{name: name, value: value, optional: isPointer || strings.Contains(options, "omit")})
	}
	own := len(object.fields)
	for _, f := range inherited {
		i := slices.IndexFunc(object.fields, func(other jsonField) bool { return other.name == f.name })
		switch {
		case i < 0:
			object.fields = append(object.fields, f)
		case i >= own:
			return nil, fmt.Errorf("%s embeds the field %s twice, so encoding/json may drop it", name, f.name)
		}
	}
	return object, nil
}

var wordStart = regexp.MustCompile(`([a-z])([A-Z])`)

// objectName turns poolSpaceOut into pool-space, and host.Attachment into host-attachment.
func objectName(goType types.Type, fallback string) string {
	named, ok := goType.(*types.Named)
	if !ok {
		return fallback
	}
	name := strings.TrimSuffix(named.Obj().Name(), "Out")
	if pkg := named.Obj().Pkg(); pkg.Path() != cliPackage {
		name = pkg.Name() + "-" + name
	}
	return strings.ToLower(wordStart.ReplaceAllString(name, "$1-$2"))
}

// lines lists the value at path and all values in it, in the notation of jq. outer has the values that contain it.
func (j *jsonType) lines(path, suffix string, outer []*jsonType) []string {
	if len(outer) == 0 {
		path += "."
	}
	lines := []string{path + " " + j.kind + suffix}
	if slices.Contains(outer, j) {
		return lines
	}
	outer = append(outer, j)
	if j.element != nil {
		return append(lines, j.element.lines(path+"[]", "", outer)...)
	}
	for _, f := range j.fields {
		suffix := map[bool]string{true: reference.Optional}[f.optional]
		lines = append(lines, f.value.lines(strings.TrimSuffix(path, ".")+"."+f.name, suffix, outer)...)
	}
	return lines
}

func (j *jsonType) markdown() string {
	switch {
	case j.element != nil:
		return j.kind + " of " + j.element.markdown()
	case j.kind == "object":
		return "[" + j.name + "](#" + j.name + ")"
	}
	return j.kind
}

// describeFields lists the fields of an object in Markdown, grouped by their type.
func (j *jsonType) describeFields() string {
	var parts, order []string
	for _, embedded := range j.embedded {
		parts = append(parts, "the fields of "+embedded.markdown())
	}
	names := map[string][]string{}
	for _, f := range j.fields {
		if f.inherited {
			continue
		}
		kind := f.value.markdown()
		if names[kind] == nil {
			order = append(order, kind)
		}
		names[kind] = append(names[kind], "`"+f.name+"`"+map[bool]string{true: "?"}[f.optional])
	}
	for _, kind := range order {
		parts = append(parts, strings.Join(names[kind], ", ")+": "+kind)
	}
	return strings.Join(parts, "; ")
}
