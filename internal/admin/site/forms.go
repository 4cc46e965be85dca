package site

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// form is a kind of value or name.
type form struct {
	// parse checks a text, and returns its canonical form.
	parse func(string) (string, error)
	// schema is its JSON Schema.
	schema schema
	// list means that a sequence stands for its items, joined by commas.
	list bool
	// bare means that a value is printed without quotes, also if it is a number or a boolean.
	bare bool
}

// The forms that are mappings in the file.
var (
	secretForm = &form{schema: schema{"$ref": "#/definitions/secret"}}
	labelsForm = &form{schema: schema{"type": "object", "additionalProperties": schema{"type": []string{"string", "number", "boolean"}}}}
)

// textSchema allows numbers, because the reader takes a name such as 1e3 as it is written.
var textSchema = schema{"type": []string{"string", "number"}}

var textForm = &form{schema: textSchema, parse: func(s string) (string, error) {
	if err := format.CheckText(s); err != nil {
		return "", fmt.Errorf("%q %w", s, err)
	}
	return s, nil
}}

var nameForm = matching(`^[A-Za-z0-9][A-Za-z0-9._-]{0,127}$`, "up to 128 letters, digits, '.', '_' and '-', the first a letter or digit")

var boolForm = &form{schema: schema{"type": "boolean"}, bare: true, parse: func(s string) (string, error) {
	switch strings.ToLower(s) {
	case "true", "yes", "on":
		return "true", nil
	case "false", "no", "off":
		return "false", nil
	}
	return "", fmt.Errorf("expected true or false, not %q", s)
}}

// none is the value of a limit that is not set.
const none = "none"

func matching(pattern, expected string) *form {
	re := regexp.MustCompile(pattern)
	return &form{schema: schema{"type": textSchema["type"], "pattern": pattern}, parse: func(s string) (string, error) {
		if !re.MatchString(s) {
			return "", fmt.Errorf("expected %s, not %.140q", expected, s)
		}
		return s, nil
	}}
}

// lowered is f for a name whose case does not matter.
func lowered(f *form) *form {
	return &form{schema: f.schema, parse: func(s string) (string, error) {
		s, err := f.parse(s)
		return strings.ToLower(s), err
	}}
}

func oneOf(words ...string) *form {
	f := &form{parse: func(s string) (string, error) {
		if !slices.Contains(words, s) {
			return "", fmt.Errorf("expected one of %s, not %q", strings.Join(words, ", "), s)
		}
		return s, nil
	}}
	var choices []any
	for _, w := range words {
		choices = append(choices, w)
		if n, err := strconv.Atoi(w); err == nil {
			choices[len(choices)-1], f.bare = n, true
		}
	}
	f.schema = schema{"enum": choices}
	return f
}

// or is f with one more word.
func or(word string, f *form) *form {
	return &form{schema: schema{"anyOf": []schema{f.schema, {"const": word}}}, bare: f.bare, parse: func(s string) (string, error) {
		if s == word {
			return s, nil
		}
		return f.parse(s)
	}}
}

func numberForm(least, most uint64) *form {
	return &form{schema: schema{"type": "integer", "minimum": least, "maximum": most}, bare: true, parse: func(s string) (string, error) {
		n, err := strconv.ParseUint(s, 10, 64)
		if err != nil || n < least || n > most {
			return "", fmt.Errorf("expected a whole number from %d to %d, not %q", least, most, s)
		}
		return fmt.Sprint(n), nil
	}}
}

func sizeForm(least, most uint64) *form {
	return &form{schema: textSchema, bare: true, parse: func(s string) (string, error) {
		n, err := format.ParseSize(s)
		if err == nil && (uint64(n) < least || uint64(n) > most) {
			err = fmt.Errorf("expected a size with a unit, from %s to %s, not %q", format.ExactSize(least), format.ExactSize(most), s)
		}
		return sizeText(uint64(n)), err
	}}
}

func durationForm(least, most time.Duration) *form {
	return &form{schema: schema{"type": "string"}, parse: func(s string) (string, error) {
		d, err := format.ParseDuration(s)
		if err != nil || d < least || d > most {
			return "", fmt.Errorf("expected a duration with a unit, from %s to %s, not %q", durationText(least), durationText(most), s)
		}
		return durationText(d), nil
	}}
}

// listForm is the form of items that are separated by commas. They are sorted with compare, which also finds duplicates.
func listForm(item *form, compare func(a, b string) int) *form {
	either := schema{"anyOf": []schema{textSchema, {"type": "array", "items": textSchema}}}
	return &form{schema: either, list: true, parse: func(s string) (_ string, err error) {
		items := strings.Split(s, ",")
		for i := range items {
			if items[i], err = item.parse(strings.TrimSpace(items[i])); err != nil {
				return "", err
			}
		}
		slices.SortFunc(items, compare)
		for i := range items[1:] {
			if compare(items[i], items[i+1]) == 0 {
				return "", errors.New("the list has both " + items[i] + " and " + items[i+1] + ": keep only one")
			}
		}
		return strings.Join(items, ","), nil
	}}
}

func sizeText(n uint64) string { return strings.TrimSuffix(format.ExactSize(n), " bytes") }

func durationText(d time.Duration) string {
	if d%time.Second != 0 {
		return d.String()
	}
	return format.Seconds(uint64(d / time.Second))
}

// number returns a number or a size. It is 0 for an omitted key, and for a word such as none.
func (v values) number(key string) uint64 {
	n, _ := format.ParseSize(v[key])
	return uint64(n)
}

// duration is like number.
func (v values) duration(key string) time.Duration {
	d, _ := format.ParseDuration(v[key])
	return d
}

func (v values) has(key string) bool {
	_, ok := v[key]
	return ok
}

func (v values) isTrue(key string) bool { return v[key] == "true" }

// set adds a value unless it is empty.
func (v values) set(key, value string) {
	if value != "" {
		v[key] = value
	}
}
