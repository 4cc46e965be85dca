package site

import (
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/grpc/status"
)

// header tells editors with the YAML language server where the packages install the schema.
const header = "# yaml-language-server: $schema=/usr/share/ashlar/site.schema.json\n"

// Show returns the site file of a cluster. It omits the sections that the caller may not list.
func Show(ctx context.Context, c *Cluster) (string, error) {
	var w strings.Builder
	w.WriteString(header)
	for _, k := range root.children {
		s, err := c.load(ctx, k)
		if mayNotList(err) && k != volumes {
			c.Note("The section %s is omitted: %s", k.section, status.Convert(err).Message())
			continue
		}
		if err != nil {
			return "", err
		}
		writeSection(&w, "", s)
	}
	if w.Len() > FileMax {
		c.Note("This is more than ashlar apply reads from one file: divide the volumes among several files.")
	}
	return w.String(), nil
}

// writeSection also writes an empty section, so that pruning applies to it.
func writeSection(w *strings.Builder, indent string, s *section) {
	if s.kind.name == nil {
		writeObject(w, indent, s.kind.section, s.objects[0])
		return
	}
	shown := slices.DeleteFunc(slices.Clone(s.objects), func(o *object) bool { return o.foreign })
	if len(shown) == 0 {
		fmt.Fprintf(w, "%s%s: {}\n", indent, s.kind.section)
		return
	}
	fmt.Fprintf(w, "%s%s:\n", indent, s.kind.section)
	for _, o := range shown {
		writeObject(w, indent+"  ", s.kind.name.quote(o.name), o)
	}
}

func writeObject(w *strings.Builder, indent, name string, o *object) {
	var lines []string
	for _, f := range o.kind.fields {
		value, ok := o.values[f.key]
		switch {
		case f.form == labelsForm:
			if labels := o.values.labels(); len(labels) > 0 {
				lines = append(lines, f.key+":")
				for _, key := range slices.Sorted(maps.Keys(labels)) {
					lines = append(lines, "  "+textForm.quote(key)+": "+textForm.quote(labels[key]))
				}
			}
		case !ok || f.key == o.implied || f.initial != "" && value == f.initial:
		case f.form == secretForm:
			from, where, _ := strings.Cut(value, " ")
			lines = append(lines, f.key+": {"+from+" "+textForm.quote(where)+"}")
		default:
			lines = append(lines, f.key+": "+f.form.quote(value))
		}
	}
	switch short := o.kind.short + ": "; {
	case len(lines) == 0 && len(o.sections) == 0:
		fmt.Fprintf(w, "%s%s: {}\n", indent, name)
	case len(lines) == 1 && strings.HasPrefix(lines[0], short):
		fmt.Fprintf(w, "%s%s: %s\n", indent, name, strings.TrimPrefix(lines[0], short))
	default:
		fmt.Fprintf(w, "%s%s:\n", indent, name)
		for _, line := range lines {
			fmt.Fprintf(w, "%s  %s\n", indent, line)
		}
		for _, k := range o.kind.children {
			writeSection(w, indent+"  ", o.sections[k.section])
		}
	}
}

var (
	// plainText matches what needs no quotes, unless it is an otherType. A colon or a space is not its last character.
	plainText = regexp.MustCompile(`^([A-Za-z/]|\d+(d|h|m|s|w|mo)\b)([\w.,/@=-]|[: ][\w/])*$`)
	// otherType matches the words that are not text in YAML 1.1, which Ansible reads.
	otherType = regexp.MustCompile(`(?i)^(y|n|yes|no|on|off|true|false|null)$`)
)

// quote returns a value as YAML that every parser reads as the same type.
func (f *form) quote(text string) string {
	if f.bare || plainText.MatchString(text) && !otherType.MatchString(text) {
		return text
	}
	return strconv.Quote(text)
}
