package transcript

import (
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
)

// filter changes the stdout of a step.
type filter struct {
	minArgs int
	run     func(s *Script, args []string, text string) (string, error)
}

var filters = map[string]filter{
	"grep":    {1, grep},
	"mask":    {1, mask},
	"columns": {1, columns},
	"json":    {1, selectJSON},
	"head":    {1, head},
	"set":     {1, set},
	"sort":    {0, onLines(func(all []string) []string { return slices.Sorted(slices.Values(all)) })},
	"uniq":    {0, onLines(slices.Compact[[]string])},
	"count":   {0, onLines(func(all []string) []string { return []string{strconv.Itoa(len(all))} })},
	"squeeze": {0, func(s *Script, _ []string, text string) (string, error) { return mask(s, []string{" +", " "}, text) }},
}

func (s *Script) filter(args []string, text string) (string, error) {
	if len(args) == 0 || filters[args[0]].run == nil || len(args) <= filters[args[0]].minArgs {
		return "", mistakef("unknown or incomplete filter %q", args)
	}
	return filters[args[0]].run(s, args[1:], text)
}

func splitLines(text string) []string {
	if text == "" {
		return nil
	}
	return strings.Split(strings.TrimSuffix(text, "\n"), "\n")
}

func joinLines(lines []string) string {
	if len(lines) == 0 {
		return ""
	}
	return strings.Join(lines, "\n") + "\n"
}

func onLines(f func([]string) []string) func(*Script, []string, string) (string, error) {
	return func(_ *Script, _ []string, text string) (string, error) { return joinLines(f(splitLines(text))), nil }
}

func grep(_ *Script, args []string, text string) (string, error) {
	options := args[:len(args)-1]
	pattern, err := regexp.Compile(args[len(args)-1])
	if err != nil {
		return "", mistakeError{err}
	}
	inverted := slices.Contains(options, "-v")
	var kept []string
	for _, line := range splitLines(text) {
		if slices.Contains(options, "-o") {
			kept = append(kept, pattern.FindAllString(line, -1)...)
		} else if pattern.MatchString(line) != inverted {
			kept = append(kept, line)
		}
	}
	if len(kept) == 0 && !inverted {
		return "", fmt.Errorf("no line matches %s", pattern)
	}
	return joinLines(kept), nil
}

func mask(_ *Script, args []string, text string) (string, error) {
	pattern, err := regexp.Compile("(?m)" + args[0])
	if err != nil {
		return "", mistakeError{err}
	}
	replacement := "_"
	if len(args) > 1 {
		replacement = args[1]
	}
	return pattern.ReplaceAllString(text, replacement), nil
}

func head(_ *Script, args []string, text string) (string, error) {
	n, err := strconv.Atoi(args[0])
	if err != nil {
		return "", mistakeError{err}
	}
	lines := splitLines(text)
	return joinLines(lines[:min(n, len(lines))]), nil
}

func set(s *Script, args []string, text string) (string, error) {
	s.variables[args[0]] = strings.TrimSpace(text)
	return "", nil
}

// heading matches a heading of a table, and the space up to the next one.
var heading = regexp.MustCompile(`(\S+(?: \S+)*) *`)

// columns selects columns of the table that starts in the first line and ends before an empty line.
func columns(_ *Script, names []string, text string) (string, error) {
	table, _, _ := strings.Cut(text, "\n\n")
	first, _, _ := strings.Cut(table, "\n")
	spans := map[string][2]int{}
	for _, m := range heading.FindAllStringSubmatchIndex(first, -1) {
		if m[1] == len(first) {
			m[1] = len(table)
		}
		spans[first[m[2]:m[3]]] = [2]int{m[0], m[1]}
	}
	var out strings.Builder
	w := tabwriter.NewWriter(&out, 0, 0, 2, ' ', 0)
	for _, line := range splitLines(table) {
		row := []rune(line)
		var cells []string
		for _, name := range names {
			span, ok := spans[name]
			if !ok {
				return "", fmt.Errorf("the table has no column %s", name)
			}
			cells = append(cells, strings.TrimSpace(string(row[min(span[0], len(row)):min(span[1], len(row))])))
		}
		fmt.Fprintln(w, strings.Join(cells, "\t"))
	}
	err := w.Flush()
	return out.String(), err
}

// selectJSON prints the values at the paths, one on each line. With several paths, each line starts with its path.
func selectJSON(_ *Script, paths []string, text string) (string, error) {
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber()
	var document any
	if err := decoder.Decode(&document); err != nil {
		return "", fmt.Errorf("the output is not JSON: %w", err)
	}
	var out strings.Builder
	encoder := json.NewEncoder(&out)
	encoder.SetEscapeHTML(false)
	for _, path := range paths {
		values, ok := valuesAt(document, strings.FieldsFunc(path, func(r rune) bool { return r == '.' }))
		if !ok {
			return "", fmt.Errorf("the output has no %s", path)
		}
		for _, value := range values {
			if len(paths) > 1 {
				out.WriteString(path + ": ")
			}
			if plain, ok := value.(string); ok {
				out.WriteString(plain + "\n")
			} else {
				_ = encoder.Encode(value) // it was decoded from JSON
			}
		}
	}
	return out.String(), nil
}

// valuesAt returns the values at a path, and reports whether the path exists.
func valuesAt(value any, path []string) ([]any, bool) {
	if len(path) == 0 {
		return []any{value}, true
	}
	children, _ := value.(map[string]any)
	keys := slices.Sorted(maps.Keys(children))
	if list, ok := value.([]any); ok {
		children = map[string]any{}
		for n, child := range list {
			keys = append(keys, strconv.Itoa(n))
			children[keys[n]] = child
		}
	}
	if path[0] != "*" {
		keys = path[:1]
	}
	var all []any
	for _, key := range keys {
		child, exists := children[key]
		values, ok := valuesAt(child, path[1:])
		if !exists || !ok {
			return nil, false
		}
		all = append(all, values...)
	}
	return all, children != nil
}
