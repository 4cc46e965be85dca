package action

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Text is some words or sentences, with the actions in them. It is immutable, and the zero value is empty. It has no
// String method, so that package fmt cannot drop the actions unnoticed.
type Text struct{ parts []part }

// part is never empty, and two parts with words never follow each other.
type part struct {
	Part
	// action is nil unless the part is an ashlar command.
	action *Action
}

// Words returns a text without actions.
func Words(plain string) Text {
	if plain == "" {
		return Text{}
	}
	return single(Part{Text: plain})
}

// add appends another text. t must not share its parts.
func (t *Text) add(other Text) {
	for _, p := range other.parts {
		if n := len(t.parts); n > 0 && p.Kind == "" && t.parts[n-1].Kind == "" {
			t.parts[n-1].Text += p.Text
		} else {
			t.parts = append(t.parts, p)
		}
	}
}

// verbForm matches a verb of package fmt. Its groups are the flags, the index of the operand, and the letter.
var verbForm = regexp.MustCompile(`%([-+# .\d]*)(?:\[(\d+)\])?([a-zA-Z%])`)

// Format is fmt.Sprintf for texts. The result has the parts of each operand of type Text that it prints.
func Format(format string, operands ...any) Text {
	var out Text
	done, next := 0, 0
	for _, m := range verbForm.FindAllStringSubmatchIndex(format, -1) {
		out.add(Words(format[done:m[0]]))
		done = m[1]

		verb := "%" + format[m[2]:m[3]] + format[m[6]:m[7]]
		if verb == "%%" {
			out.add(Words("%"))
			continue
		}
		if m[4] >= 0 {
			position, _ := strconv.Atoi(format[m[4]:m[5]])
			next = position - 1
		}
		if next >= 0 && next < len(operands) {
			out.addValue(verb, operands[next])
		} else {
			out.add(Words(verb + "(MISSING)"))
		}
		next++
	}
	out.add(Words(format[done:]))
	return out
}

// Join concatenates texts, with a separator between them.
func Join(texts []Text, separator string) Text {
	var out Text
	for i, t := range texts {
		if i > 0 {
			out.add(Words(separator))
		}
		out.add(t)
	}
	return out
}

// Plain returns the text for a reader.
func (t Text) Plain() string {
	var b strings.Builder
	for _, p := range t.parts {
		b.WriteString(p.Text)
	}
	return b.String()
}

// Caption returns the text for a reader who sees its commands below it. It omits a text's only command if that is in
// parentheses, or ends the text after a colon. Several commands stay, because the text says which is for what.
func (t Text) Caption() string {
	if len(t.Actions()) != 1 {
		return t.Plain()
	}

	at := slices.IndexFunc(t.parts, func(p part) bool { return p.action != nil })
	before, after := Text{t.parts[:at]}.Plain(), Text{t.parts[at+1:]}.Plain()
	switch {
	case strings.HasSuffix(before, " (") && strings.HasPrefix(after, ")"):
		return strings.TrimSuffix(before, " (") + strings.TrimPrefix(after, ")")
	case strings.HasSuffix(before, ": ") && (after == "" || after == "."):
		return strings.TrimSuffix(before, " ")
	}
	return t.Plain()
}

// Actions returns the commands in the text, in their order. The caller must not modify their arguments.
func (t Text) Actions() (out []Action) {
	for _, p := range t.parts {
		if p.action != nil {
			out = append(out, *p.action)
		}
	}
	return out
}

// Empty reports whether the text has no words.
func (t Text) Empty() bool { return len(t.parts) == 0 }

// Capital capitalizes the first letter. The text must begin with a word that is not part of a command.
func (t Text) Capital() Text {
	parts := slices.Clone(t.parts)
	parts[0].Text = strings.ToUpper(parts[0].Text[:1]) + parts[0].Text[1:]
	return Text{parts}
}

// If sets the condition of all actions in the text.
func (t Text) If(c Condition) Text { return t.edit(func(a *Action) { a.Condition = c }) }

// On sets the machine on which the actions in the text have to run.
func (t Text) On(machine string) Text { return t.edit(func(a *Action) { a.Machine = machine }) }

// edit returns a copy of the text with modified actions.
func (t Text) edit(change func(*Action)) Text {
	parts := slices.Clone(t.parts)
	for i, p := range parts {
		if p.action != nil {
			parts[i].action = new(*p.action)
			change(parts[i].action)
		}
	}
	return Text{parts}
}

var valueForm = regexp.MustCompile(`\{(\w+)\}`)

// With fills in the {name} values of a command, in their order.
func (t Text) With(values ...any) Text {
	named := map[string]any{}
	for i, m := range valueForm.FindAllStringSubmatch(t.Plain(), len(values)) {
		named[m[1]] = values[i]
	}
	return t.Fill(named)
}

// Fill replaces each {name} by its value. In a command, the text shows the value quoted for a shell. In a sentence, a
// value of type Text keeps its parts.
func (t Text) Fill(values map[string]any) Text {
	fillCommand := func(word string) string {
		return valueForm.ReplaceAllStringFunc(word, func(placeholder string) string {
			if v, ok := values[strings.Trim(placeholder, "{}")]; ok {
				return Argument(v)
			}
			return placeholder
		})
	}

	var out Text
	for _, p := range t.parts {
		switch p.Kind {
		case "":
			out.addFilled(p.Text, values)
		case ActionPart:
			a := *p.action
			a.Machine = fillCommand(a.Machine)
			a.Arguments = slices.Clone(a.Arguments)
			for i, argument := range a.Arguments {
				a.Arguments[i] = fillCommand(argument)
			}
			out.parts = append(out.parts, part{Part{Kind: ActionPart, Text: Line(a.Command, a.Arguments)}, &a})
		default:
			out.parts = append(out.parts, p)
		}
	}
	return out
}

// addFilled appends words with their values. A placeholder without a value stays.
func (t *Text) addFilled(words string, values map[string]any) {
	done := 0
	for _, m := range valueForm.FindAllStringSubmatchIndex(words, -1) {
		if v, ok := values[words[m[2]:m[3]]]; ok {
			t.add(Words(words[done:m[0]]))
			t.addValue("%v", v)
			done = m[1]
		}
	}
	t.add(Words(words[done:]))
}
