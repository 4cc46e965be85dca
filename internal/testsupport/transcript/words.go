package transcript

import (
	"regexp"
	"strings"
)

// word is a word of a step. A quoted word is never an operator such as "|".
type word struct {
	text   string
	quoted bool
}

func (w word) is(operator string) bool { return !w.quoted && w.text == operator }

func texts(words []word) []string {
	out := []string{}
	for _, w := range words {
		out = append(out, w.text)
	}
	return out
}

var (
	// wordPart matches the start of a word: text in single or double quotes, an escaped character, or plain text.
	wordPart = regexp.MustCompile(`^(?:'[^']*'|"[^"]*"|\\.|[^'"\\ ]+)`)
	variable = regexp.MustCompile(`\$[A-Z][A-Z0-9_]*`)
)

// split splits a line into words, and replaces the variables outside single quotes.
func (s *Script) split(line string) ([]word, error) {
	var words []word
	for rest := strings.TrimSpace(line); rest != ""; rest = strings.TrimLeft(rest, " ") {
		var w word
		for rest != "" && rest[0] != ' ' {
			part := wordPart.FindString(rest)
			if part == "" {
				return nil, mistakef("a quote is not closed: %s", rest)
			}
			rest = rest[len(part):]
			w.quoted = w.quoted || strings.ContainsAny(part[:1], `'"\`)
			switch part[0] {
			case '\'':
				w.text += part[1 : len(part)-1]
			case '"':
				w.text += s.expand(part[1 : len(part)-1])
			case '\\':
				w.text += part[1:]
			default:
				w.text += s.expand(part)
			}
		}
		words = append(words, w)
	}
	return words, nil
}

// expand replaces the variables that are set, and leaves the others.
func (s *Script) expand(text string) string {
	return variable.ReplaceAllStringFunc(text, func(name string) string {
		if name == "$META" && s.site != nil {
			return strings.Join(s.site.MetaAddresses(), ",")
		}
		value, ok := s.variables[name[1:]]
		if !ok {
			return name
		}
		return value
	})
}
