package action

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Text is some words or sentences, with the actions in them. It is immutable, and the zero value is empty. It has no
// String method, so that package fmt cannot drop the actions unnoticed.
type Text struct{ parts []part }

// part is a command, or all the words between two commands. It is never empty.
type part struct {
	plain string
	// action is nil unless the part is a command.
	action *Action
}

// Words returns a text without actions.
func Words(plain string) Text {
	if plain == "" {
		return Text{}
	}
	return Text{[]part{{plain: plain}}}
}

// add appends another text. t must not share its parts.
func (t *Text) add(other Text) {
	for _, p := range other.parts {
		if n := len(t.parts); n > 0 && p.action == nil && t.parts[n-1].action == nil {
			t.parts[n-1].plain += p.plain
		} else {
			t.parts = append(t.parts, p)
		}
	}
}

// verbForm matches a verb of package fmt. Its groups are the flags, the index of the operand, and the letter.
var verbForm = regexp.MustCompile(`%([-+# .\d]*)(?:\[(\d+)\])?([a-zA-Z%])`)

// Format is fmt.Sprintf for texts. The result has the actions of each operand of type Text that it prints.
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
		out.add(formatOperand(verb, operands, next))
		next++
	}
	out.add(Words(format[done:]))
	return out
}

func formatOperand(verb string, operands []any, index int) Text {
	if index < 0 || index >= len(operands) {
		return Words(verb + "(MISSING)")
	}
	if t, ok := operands[index].(Text); ok {
		return t
	}
	return Words(fmt.Sprintf(verb, operands[index]))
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
		b.WriteString(p.plain)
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

// Or returns the text, or other if it is empty.
func (t Text) Or(other Text) Text {
	if t.Empty() {
		return other
	}
	return t
}

// Capital capitalizes the first letter. The text must begin with a word that is not part of a command.
func (t Text) Capital() Text {
	parts := slices.Clone(t.parts)
	parts[0].plain = strings.ToUpper(parts[0].plain[:1]) + parts[0].plain[1:]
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

// Fill replaces each {name} by its value. In a command, the text shows the value quoted for a shell.
func (t Text) Fill(values map[string]any) Text {
	var inCommands, inSentences []string
	for name, v := range values {
		inCommands = append(inCommands, "{"+name+"}", Argument(v))
		inSentences = append(inSentences, "{"+name+"}", fmt.Sprint(v))
	}
	fillCommand := strings.NewReplacer(inCommands...).Replace
	fillWords := strings.NewReplacer(inSentences...).Replace

	var out Text
	for _, p := range t.parts {
		if p.action == nil {
			out.add(Words(fillWords(p.plain)))
			continue
		}
		a := *p.action
		a.Machine = fillCommand(a.Machine)
		a.Arguments = slices.Clone(a.Arguments)
		for i, argument := range a.Arguments {
			a.Arguments[i] = fillCommand(argument)
		}
		out.parts = append(out.parts, part{Line(a.Command, a.Arguments), &a})
	}
	return out
}
