package format

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"unicode"

	"go.yaml.in/yaml/v3"
)

// ParseYAML parses a YAML file with one document, in UTF-8 or UTF-16. It returns nil for a file without content. An error
// never quotes the file, which may contain secrets.
func ParseYAML(path string, content []byte) (*yaml.Node, error) {
	return ParseLargeYAML(path, content, valuesMax)
}

// ParseLargeYAML is ParseYAML with another limit on the number of values.
func ParseLargeYAML(path string, content []byte, limit int) (root *yaml.Node, err error) {
	text, err := DecodeText(content)
	if err != nil {
		return nil, fmt.Errorf("%s %w", path, err)
	}

	for decoder := yaml.NewDecoder(strings.NewReader(text)); ; {
		var doc yaml.Node
		switch err := decoder.Decode(&doc); {
		case errors.Is(err, io.EOF):
			return root, nil
		case err != nil && strings.Contains(err.Error(), "unknown anchor"): // the only error of the parser that quotes a value
			return nil, fmt.Errorf("%s: a value that begins with * needs quotes", path)
		case err != nil:
			return nil, fmt.Errorf("%s: %w (the usual causes are tabs, no-break spaces, uneven indentation and missing quotes)", path, err)
		case len(doc.Content) == 0 || doc.Content[0].Tag == "!!null":
			continue
		case root != nil:
			return nil, fmt.Errorf("%s:%d: a second YAML document begins here: only one is allowed", path, doc.Line)
		case expandedValues(&doc, limit) > limit:
			return nil, fmt.Errorf("%s has more than %d values, counting those that its aliases (*NAME) repeat: check that it is the right file, "+
				"and that no alias refers to itself", path, limit)
		}
		root = doc.Content[0]
	}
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

// scriptJoiner matches the invisible joiners of emoji, and of scripts such as Persian.
var scriptJoiner = regexp.MustCompile(`[^[:ascii:]\pZ\pC][\x{200c}\x{200d}]`)

// CheckInvisible returns an error for the first key or value without quotes that has a character which looks like a space
// or like nothing, but is text to YAML. Web pages and word processors add such characters.
func CheckInvisible(path string, node *yaml.Node) error {
	if node.Style == 0 {
		for _, r := range scriptJoiner.ReplaceAllString(node.Value, "") {
			if !unicode.IsPrint(r) && r != '\t' && r != '\n' {
				return fmt.Errorf("%s:%d: the line has an invisible character (%U): type the line again", path, node.Line, r)
			}
		}
	}
	for _, child := range node.Content {
		if err := CheckInvisible(path, child); err != nil {
			return err
		}
	}
	return nil
}
