package format

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"sort"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

var (
	// yamlErrorLine separates the line number from an error of the YAML parser.
	yamlErrorLine = regexp.MustCompile(`^yaml: (?:line (\d+): )?(.*)$`)
	// notSyntax matches the parts of a line in which any character is allowed: quoted text, comments, and the joiners of emoji
	// and of scripts such as Persian.
	notSyntax = regexp.MustCompile(`"[^"]*"|'[^']*'|(^|\s)#.*|[^[:ascii:]\pZ\pC][\x{200c}\x{200d}]`)
	tabIndent = regexp.MustCompile(`^ *\t\s*[^\s#]`)
	// gluedValue matches a key whose colon is not followed by a space, or that has = instead.
	gluedValue = regexp.MustCompile(`^\s*[a-z][a-z-]*(:[^\s]|\s*=)`)
)

// yamlErrorCauses maps the parser's messages to their usual causes.
var yamlErrorCauses = []struct{ says, means string }{
	{"control characters are not allowed", "the line has invisible characters: type the line again"},
	{"mapping values are not allowed", "a value that contains a colon needs quotes, and keys at the same level must start in the same column"},
	{"cannot start any token", "a value that begins with a tab or with one of @ ` % needs quotes, and lines must be indented with spaces"},
	{"did not find expected", "a quote or bracket is not closed, or the line is indented differently from its neighbors"},
	{"unexpected end of stream", "a quotation mark is not closed"},
	{"could not find expected ':'", "a line needs the form KEY: VALUE, with a space after the colon"},
	{"anchor", "a value that begins with * or & needs quotes"},
}

// YAMLDocument is a parsed YAML file.
type YAMLDocument struct {
	// Root is nil for a file without content.
	Root  *yaml.Node
	path  string
	lines []string
}

// ParseYAML parses a YAML file with one document, in UTF-8 or UTF-16. An error names the line and the cause. It never quotes the
// file, which may contain secrets.
func ParseYAML(path string, content []byte) (*YAMLDocument, error) {
	text, err := DecodeText(content)
	if err != nil {
		line := slices.IndexFunc(bytes.Split(content, []byte("\n")), func(l []byte) bool { return !utf8.Valid(l) })
		return nil, fmt.Errorf("%s:%d: the file %w", path, max(line, 0)+1, err)
	}
	d := &YAMLDocument{path: path, lines: strings.SplitAfter(strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(text), "\n")}
	docs, err := d.decode(len(d.lines))
	switch {
	case err != nil:
		return nil, d.syntaxError(err)
	case len(docs) > 1:
		return nil, fmt.Errorf("%s:%d: a second YAML document begins here: only one is allowed", path, docs[1].Line)
	case len(docs) == 1 && len(docs[0].Content) > 0 && docs[0].Content[0].Tag != "!!null":
		d.Root = docs[0].Content[0]
	}
	if d.Root != nil && expandedValues(d.Root, valuesMax) > valuesMax {
		return nil, fmt.Errorf("%s has more than %d values, counting those that its aliases (*NAME) repeat: check that it is the right file, "+
			"and that no alias refers to itself", path, valuesMax)
	}
	return d, nil
}

// valuesMax bounds the nodes of a document. Aliases could otherwise turn a small file into billions of them.
const valuesMax = 100_000

// expandedValues counts a node and all that it contains or refers to. It stops once the count exceeds limit.
func expandedValues(node *yaml.Node, limit int) int {
	children := node.Content
	if node.Kind == yaml.AliasNode {
		children = []*yaml.Node{node.Alias}
	}
	count := 1
	for _, child := range children {
		if count > limit {
			break
		}
		count += expandedValues(child, limit-count)
	}
	return count
}

// decode parses the given number of leading lines. It skips empty documents after the first one.
func (d *YAMLDocument) decode(lines int) (docs []*yaml.Node, err error) {
	for dec := yaml.NewDecoder(strings.NewReader(strings.Join(d.lines[:lines], ""))); ; {
		doc := &yaml.Node{}
		if err := dec.Decode(doc); errors.Is(err, io.EOF) {
			return docs, nil
		} else if err != nil {
			return nil, err
		}
		if len(docs) == 0 || len(doc.Content) > 0 && doc.Content[0].Tag != "!!null" {
			docs = append(docs, doc)
		}
	}
}

// splitYAMLError splits a parser error into its line number (0 if there is none) and message.
func splitYAMLError(err error) (line int, message string) {
	m := yamlErrorLine.FindStringSubmatch(fmt.Sprint(err))
	if m == nil {
		return 0, "it is not valid YAML"
	}
	line, _ = strconv.Atoi(m[1])
	return line, m[2]
}

// syntaxError explains a parser error. The parser often reports no line, or the start of the enclosing block, so
// syntaxError searches from there for the first line that triggers the error.
func (d *YAMLDocument) syntaxError(err error) error {
	line, message := splitYAMLError(err)
	line = min(max(line, 1), len(d.lines))
	line += sort.Search(len(d.lines)-line, func(i int) bool {
		_, err := d.decode(line + i)
		_, other := splitYAMLError(err)
		return err != nil && other == message
	})
	if err := d.checkInvisible(line); err != nil {
		return err
	}
	for i, l := range d.lines[:line] {
		switch {
		case strings.HasPrefix(l, "```"):
			return fmt.Errorf("%s:%d: ``` marks a code block in Markdown: remove these lines", d.path, i+1)
		case tabIndent.MatchString(l):
			return fmt.Errorf("%s:%d: the line is indented with a tab: use spaces", d.path, i+1)
		case gluedValue.MatchString(l) && (strings.Contains(message, "mapping values") || strings.Contains(message, "':'")):
			return fmt.Errorf("%s:%d: a line needs the form KEY: VALUE, with a space after the colon", d.path, i+1)
		}
	}
	for _, u := range yamlErrorCauses {
		if strings.Contains(message, u.says) {
			message = u.means
			break
		}
	}
	return fmt.Errorf("%s:%d: %s", d.path, line, message)
}

// CheckInvisible returns an error for the first character outside quotes and comments that looks like a space or like nothing, but is
// text to YAML. Web pages and word processors add such characters.
func (d *YAMLDocument) CheckInvisible() error { return d.checkInvisible(len(d.lines)) }

func (d *YAMLDocument) checkInvisible(lines int) error {
	for i, l := range d.lines[:lines] {
		for _, r := range notSyntax.ReplaceAllString(l, "") {
			switch {
			case r == '\u00a0':
				return fmt.Errorf("%s:%d: the line has a no-break space (%U): replace it with a normal space", d.path, i+1, r)
			case !unicode.IsPrint(r) && r != '\t' && r != '\n':
				return fmt.Errorf("%s:%d: the line has an invisible character (%U): type the line again", d.path, i+1, r)
			}
		}
	}
	return nil
}
