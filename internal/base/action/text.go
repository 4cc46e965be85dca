package action

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// Text is some words or sentences, with the actions in them. It is immutable, and the zero value is empty. It has no
// String method, so that package fmt cannot drop the actions unnoticed.
type Text struct {
	plain   string
	actions []Action
}

// Words returns a text without actions.
func Words(plain string) Text { return Text{plain: plain} }

// Format is fmt.Sprintf for texts. The result has the actions of each operand of type Text that it prints.
func Format(format string, operands ...any) Text {
	var out Text
	wrapped := slices.Clone(operands)
	for i, operand := range operands {
		if t, ok := operand.(Text); ok {
			wrapped[i] = collector{t, &out}
		}
	}
	plain := fmt.Sprintf(format, wrapped...)
	out.plain = plain
	return out
}

// collector prints a text, and adds its actions to another.
type collector struct {
	text Text
	into *Text
}

func (c collector) String() string {
	c.into.actions = append(c.into.actions, c.text.actions...)
	return c.text.plain
}

// Join concatenates texts, with a separator between them.
func Join(texts []Text, separator string) Text {
	var out Text
	for i, t := range texts {
		if i > 0 {
			out.plain += separator
		}
		out.plain += t.plain
		out.actions = append(out.actions, t.actions...)
	}
	return out
}

// Plain returns the text for a reader.
func (t Text) Plain() string { return t.plain }

// Actions returns the commands in the text, in their order. The caller must not modify them.
func (t Text) Actions() []Action { return t.actions }

// Empty reports whether the text has no words.
func (t Text) Empty() bool { return t.plain == "" }

// Or returns the text, or other if it is empty.
func (t Text) Or(other Text) Text {
	if t.Empty() {
		return other
	}
	return t
}

// Capital capitalizes the first letter. The text must begin with a word that is not part of a command.
func (t Text) Capital() Text { return Text{strings.ToUpper(t.plain[:1]) + t.plain[1:], t.actions} }

// If sets the condition of all actions in the text.
func (t Text) If(c Condition) Text { return t.edit(func(a *Action) { a.Condition = c }) }

// On sets the machine on which the actions in the text have to run.
func (t Text) On(machine string) Text { return t.edit(func(a *Action) { a.Machine = machine }) }

func (t Text) edit(change func(*Action)) Text {
	t.actions = slices.Clone(t.actions)
	for i := range t.actions {
		change(&t.actions[i])
	}
	return t
}

var valueForm = regexp.MustCompile(`\{(\w+)\}`)

// With fills in the {name} values of a command, in their order.
func (t Text) With(values ...any) Text {
	named := map[string]any{}
	for i, m := range valueForm.FindAllStringSubmatch(t.plain, len(values)) {
		named[m[1]] = values[i]
	}
	return t.Fill(named)
}

// Fill replaces each {name} by its value. In a command, the text shows the value quoted for a shell.
func (t Text) Fill(values map[string]any) Text {
	var inCommands, inSentences, lines []string
	for name, v := range values {
		inCommands = append(inCommands, "{"+name+"}", Argument(v))
		inSentences = append(inSentences, "{"+name+"}", fmt.Sprint(v))
	}
	fill := strings.NewReplacer(inCommands...).Replace
	out := t.edit(func(a *Action) {
		template := a.line(unquoted)
		a.Machine = fill(a.Machine)
		a.Arguments = slices.Clone(a.Arguments)
		for i, argument := range a.Arguments {
			a.Arguments[i] = fill(argument)
		}
		lines = append(lines, template, a.line(Quote))
	})
	out.plain = strings.NewReplacer(slices.Concat(lines, inSentences)...).Replace(t.plain)
	return out
}

// Find adds actions to a text that was stored without them. It finds only the given commands, and the longest where
// several match.
func Find(plain string, commands ...Text) Text {
	out := Words(plain)
	for i := range plain {
		var longest Text
		for _, c := range commands {
			rest, ok := strings.CutPrefix(plain[i:], c.plain)
			if ok && len(c.plain) > len(longest.plain) && wordEnd.MatchString(rest) {
				longest = c
			}
		}
		out.actions = append(out.actions, longest.actions...)
	}
	return out
}

// wordEnd matches what can follow a command. A full stop within a name does not end it.
var wordEnd = regexp.MustCompile(`^\.?($|[ ),;:])`)
