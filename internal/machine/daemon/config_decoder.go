package daemon

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/go-viper/mapstructure/v2"
	"go.yaml.in/yaml/v3"

	"github.com/ashlar-storage/ashlar/configs"
)

// mistakesMax is the number of mistakes that an error lists. Another program's file may have thousands.
const mistakesMax = 10

// Decoder reads a YAML file, or parts of it, into configurations. It remembers where each value came from.
//
// It does not use viper's reader, which has no line numbers, and would read "zone: 1.10" as 1.1 and "readers: 010" as 8.
// mapstructure gets the parser's nodes instead, and a hook converts their text to the type of each field.
type Decoder struct {
	path    string
	origins valueOrigins
	// lines has the line of each key in the file, also of one without a value.
	lines map[string]int
	// sections has the nodes for fields of the type map[string]any.
	sections map[string]*yaml.Node
	// mistakes are those of the current call. warnings do not prevent a daemon from running.
	mistakes []mistake
	warnings []error
}

// setting is a value that is not converted yet, with its full key, such as "disks[0].dir".
type setting struct {
	key  string
	node *yaml.Node
}

type mistake struct {
	line int
	err  error
}

// NewDecoder returns a Decoder whose errors name the given file.
func NewDecoder(path string) *Decoder {
	return &Decoder{path: path, origins: valueOrigins{}, lines: map[string]int{}, sections: map[string]*yaml.Node{}}
}

// Into sets the keys of the mapping at the key prefix in cfg, a pointer to a configuration. Other keys keep their values.
// It leaves fields of the type map[string]any to the caller: see Section.
func (d *Decoder) Into(prefix string, node *yaml.Node, cfg any) error {
	var seen mapstructure.Metadata
	decoder, err := mapstructure.NewDecoder(&mapstructure.DecoderConfig{
		Result: cfg, TagName: keyTag, ZeroFields: true, DecodeHook: d.convert, Metadata: &seen,
		MatchName: func(key, field string) bool { return key == field },
	})
	if err != nil {
		return err
	}
	if err := decoder.Decode(setting{prefix, node}); err != nil {
		return err
	}

	for _, name := range seen.Unused {
		key := subkey(prefix, name)
		d.refuse(d.lines[key], "unknown key %.80q", key)
	}
	return d.takeMistakes()
}

// Section returns the value of a key that Into has left to the caller, or nil if it has none.
func (d *Decoder) Section(key string) *yaml.Node { return d.sections[key] }

// Explain adds the file and the line to a *configs.Error for a key that was read.
func (d *Decoder) Explain(err error) error {
	return d.origins.explainIn(cmp.Or(d.path, "configuration"), err)
}

// convert is mapstructure's hook: it converts a setting for the field to. It records mistakes instead of returning them, so
// that all are found. If it returns nil, the field keeps its value.
func (d *Decoder) convert(from, to reflect.Value) (any, error) {
	s, ok := from.Interface().(setting)
	if !ok {
		return from.Interface(), nil
	}
	s.node = cmp.Or(s.node.Alias, s.node)

	var value any
	var err error
	switch {
	case s.node.Tag == "!!null":
		if s.key == dirKey && s.node.Value == "~" {
			d.warnings = append(d.warnings, fmt.Errorf("%s:%d: key %q: ~ is not a home directory in YAML, but selects the default, %v: write the full path",
				d.path, s.node.Line, s.key, to))
		}
	case to.Kind() == reflect.Pointer:
		value = s // the hook is called again for what it points to
	case to.Type() == reflect.TypeFor[map[string]any]():
		d.sections[s.key] = s.node
	case to.Kind() == reflect.Struct || to.Kind() == reflect.Map:
		value = d.mapping(s)
	case to.Kind() == reflect.Slice && to.Type().Elem().Kind() == reflect.Struct:
		value, err = d.entries(s)
	default:
		value, err = parseNode(s.key, s.node, to.Interface())
	}
	if err != nil {
		d.mistakes = append(d.mistakes, mistake{s.node.Line, d.Explain(configs.Errorf(s.key, "%v", err))})
		value = nil
	}
	return value, nil
}

// mapping returns the settings in a section, by name.
func (d *Decoder) mapping(section setting) map[string]setting {
	if section.node.Kind != yaml.MappingNode {
		what := "the file"
		if section.key != "" {
			what = fmt.Sprintf("key %q", section.key)
		}
		d.refuse(section.node.Line, "%s must be a mapping of keys to values, each as KEY: VALUE with a space after the colon", what)
		return nil
	}

	settings := map[string]setting{}
	for pair := range slices.Chunk(section.node.Content, 2) {
		name, value := pair[0], pair[1]
		key := subkey(section.key, name.Value)
		if _, twice := settings[name.Value]; twice {
			d.refuse(name.Line, "key %.80q is already set on line %d", key, d.lines[key])
			continue
		}
		settings[name.Value] = setting{key, value}
		d.lines[key] = name.Line
		if value.Tag != "!!null" {
			d.origins[key] = fmt.Sprintf("%s:%d", d.path, name.Line)
		}
	}
	return settings
}

// entries returns the settings in a list of sections.
func (d *Decoder) entries(list setting) (settings []setting, err error) {
	if list.node.Kind != yaml.SequenceNode {
		return nil, errors.New("must be a list, with a dash before each entry")
	}
	for i, node := range list.node.Content {
		key := fmt.Sprintf("%s[%d]", list.key, i)
		d.origins[key] = fmt.Sprintf("%s:%d", d.path, node.Line)
		settings = append(settings, setting{key, node})
	}
	return settings, nil
}

// refuse records a mistake in a line of the file.
func (d *Decoder) refuse(line int, format string, args ...any) {
	d.mistakes = append(d.mistakes, mistake{line, fmt.Errorf("%s:%d: %s", d.path, line, fmt.Sprintf(format, args...))})
}

// takeMistakes returns an error with the first mistakes in the order of the file, or nil, and forgets them.
func (d *Decoder) takeMistakes() error {
	slices.SortStableFunc(d.mistakes, func(a, b mistake) int { return cmp.Compare(a.line, b.line) })
	var errs []error
	for _, m := range d.mistakes {
		errs = append(errs, m.err)
	}
	if more := len(errs) - mistakesMax; more > 0 {
		errs = append(errs[:mistakesMax], fmt.Errorf("and %d more: check that %s is the right file", more, d.path))
	}
	d.mistakes = nil
	return errors.Join(errs...)
}

func subkey(prefix, name string) string { return strings.TrimPrefix(prefix+"."+name, ".") }
