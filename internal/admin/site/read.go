package site

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/ashlar-storage/ashlar/internal/base/format"
)

const (
	// FileMax bounds a site file, in bytes.
	FileMax = 8 << 20
	// valuesMax bounds its keys and values, including those that aliases repeat.
	valuesMax = 1_000_000
	// problemsShown bounds the problems in one error.
	problemsShown = 20
)

// File is a site file that has been read.
type File struct {
	name string
	// dir is the base of relative paths.
	dir  string
	root *object
}

// problems collects the mistakes in a file.
type problems struct {
	file  string
	found []problem
}

type problem struct {
	line int
	text string
}

func (p *problems) add(line int, text string, args ...any) {
	p.found = append(p.found, problem{line, fmt.Sprintf(text, args...)})
}

// at adds a problem with a key of an object, or with the object if it lacks that key.
func (p *problems) at(o *object, key, text string, args ...any) {
	p.add(cmp.Or(o.lines[key], o.line), "%s: %s", o, fmt.Sprintf(text, args...))
}

func (p *problems) err() error {
	if len(p.found) == 0 {
		return nil
	}
	slices.SortStableFunc(p.found, func(a, b problem) int { return a.line - b.line })
	var lines []string
	for _, f := range p.found[:min(len(p.found), problemsShown)] {
		lines = append(lines, fmt.Sprintf("%s:%d: %s", p.file, f.line, f.text))
	}
	if more := len(p.found) - len(lines); more > 0 {
		lines = append(lines, fmt.Sprintf("and %d more", more))
	}
	return errors.New(strings.Join(lines, "\n"))
}

// Read parses a site file. name is used in errors, and paths in the file are relative to dir.
func Read(name, dir string, content []byte) (*File, error) {
	node, err := format.ParseLargeYAML(name, content, valuesMax)
	if err != nil {
		return nil, err
	}
	if node == nil {
		return nil, fmt.Errorf("%s is empty: ashlar config show prints a file to start from", name)
	}
	if err := format.CheckInvisible(name, node); err != nil {
		return nil, err
	}
	r := &reader{problems{file: name}}
	f := &File{name, dir, &object{kind: root, values: values{}, line: node.Line}}
	r.object(f.root, node)
	return f, r.err()
}

// reader takes each scalar as it is written, whatever type YAML would give it.
type reader struct{ problems }

type entry struct {
	key   string
	line  int
	value *yaml.Node
}

func resolve(n *yaml.Node) *yaml.Node { return cmp.Or(n.Alias, n) }

// entries returns the entries of a mapping, with those that it merges. No value at all counts as an empty mapping.
func (r *reader) entries(what fmt.Stringer, n *yaml.Node) (out []entry) {
	if n.Kind != yaml.MappingNode {
		if n.Tag != "!!null" {
			r.add(n.Line, "%s: expected indented lines of the form KEY: VALUE, with a space after the colon and no dash in front", what)
		}
		return nil
	}
	seen := map[string]int{}
	var merged []*yaml.Node
	for pair := range slices.Chunk(n.Content, 2) {
		key, value := resolve(pair[0]), resolve(pair[1])
		switch {
		case key.Tag == "!!merge" && value.Kind == yaml.SequenceNode:
			merged = append(merged, value.Content...)
		case key.Tag == "!!merge":
			merged = append(merged, value)
		case key.Kind != yaml.ScalarNode:
			r.add(key.Line, "%s: a key must be text, without brackets or braces", what)
		case seen[key.Value] != 0:
			r.add(key.Line, "%s: %s is already in line %d: keep only one", what, key.Value, seen[key.Value])
		default:
			seen[key.Value] = key.Line
			out = append(out, entry{key.Value, pair[0].Line, value})
		}
	}
	for _, m := range merged {
		for _, e := range r.entries(what, resolve(m)) {
			if seen[e.key] == 0 {
				seen[e.key] = e.line
				out = append(out, e)
			}
		}
	}
	return out
}

// String names the section in a message.
func (s *section) String() string { return s.kind.section }

func (r *reader) section(s *section, e entry) {
	if s.kind.name == nil {
		o := s.add("", values{})
		o.line = e.line
		r.object(o, e.value)
		return
	}
	for _, e := range r.entries(s, e.value) {
		name, err := s.kind.name.parse(e.key)
		if err != nil {
			r.add(e.line, "%s: %v", s, err)
		} else if other := s.find(name); other != nil {
			r.add(e.line, "%s is already in line %d: keep only one", other, other.line)
		} else {
			o := s.add(name, values{})
			o.line = e.line
			r.object(o, e.value)
		}
	}
}

func (r *reader) object(o *object, n *yaml.Node) {
	k := o.kind
	o.lines = map[string]int{}
	before := len(r.found)
	var entries []entry
	if k.short != "" && n.Kind == yaml.ScalarNode && n.Tag != "!!null" {
		entries = []entry{{k.short, n.Line, n}}
	} else {
		entries = r.entries(o, n)
	}
	for _, e := range entries {
		o.lines[e.key] = e.line
		if f := k.field(e.key); f != nil {
			r.value(o, f, e.value)
		} else if c := k.child(e.key); c != nil {
			r.section(o.open(c), e)
		} else {
			r.at(o, e.key, "unknown key %.60q: check its indentation, or use one of %s", e.key, strings.Join(k.keys(), ", "))
		}
	}
	if len(r.found) > before { // a missing key is probably the misspelled one
		return
	}
	for _, f := range k.fields {
		if f.required && !o.values.has(f.key) {
			r.at(o, "", "%s is missing", f.key)
		}
	}
}

func (k *kind) keys() (keys []string) {
	for _, f := range k.fields {
		keys = append(keys, f.key)
	}
	for _, c := range k.children {
		keys = append(keys, c.section)
	}
	return keys
}

func (r *reader) value(o *object, f *field, n *yaml.Node) {
	var text string
	var err error
	switch f.form {
	case labelsForm:
		for _, e := range r.entries(o, n) {
			if o.values[labelPrefix+e.key], err = scalar(e.value, false); err != nil {
				r.add(e.line, "%s: label %s: %v", o, e.key, err)
			}
		}
		return
	case secretForm:
		text, err = secretSource(n)
	default:
		if text, err = scalar(n, f.form.list); err == nil {
			text, err = f.form.parse(text)
		}
	}
	if err != nil {
		r.at(o, f.key, "%s: %v", f.key, err)
	}
	o.values[f.key] = text
}

// scalar returns the text of a value. With list, it joins the items of a sequence.
func scalar(n *yaml.Node, list bool) (_ string, err error) {
	switch {
	case list && n.Kind == yaml.SequenceNode:
		items := make([]string, len(n.Content))
		for i, item := range n.Content {
			if items[i], err = scalar(resolve(item), false); err != nil {
				return "", err
			}
		}
		return strings.Join(items, ","), nil
	case n.Kind != yaml.ScalarNode:
		return "", errors.New("expected a single value: check the indentation, and put text with brackets or braces in quotes")
	case n.Tag == "!!null":
		return "", errors.New("the value is missing: add it, remove the key, or put the text in quotes")
	case !strings.HasPrefix(n.Tag, "!!"):
		return "", errors.New("a value that begins with ! needs quotes")
	}
	return n.Value, nil
}
