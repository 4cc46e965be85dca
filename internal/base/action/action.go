// Package action builds the remedies of alarms and the notes of the cluster status, together with the ashlar commands
// that they propose. It does no I/O.
//
// A Text has exactly the actions that it prints, in the same order. The only source of an action is the table in
// commands.go, and a test fails if a remedy spells out a command instead. A Remedy is a list of such texts, one
// for each step. A Text also knows its other parts, such as times and disks, so that no client has to parse sentences.
package action

import (
	"fmt"
	"strings"
)

// Condition says when an action applies. The zero value means that it applies now.
type Condition string

// The conditions. Their values are part of the API.
const (
	// Lost means that the disk, machine or daemon is permanently gone.
	Lost Condition = "lost"
	// Checked means that a person has done or checked what the text asks for first.
	Checked Condition = "checked"
	// Otherwise means that what the text proposes first is impossible or unwanted.
	Otherwise Condition = "otherwise"
)

// Action is a proposed command. See metav1.Action for the fields.
type Action struct {
	Command    string
	Arguments  []string
	Incomplete bool
	Changes    bool
	Condition  Condition
	Machine    string
}

// Line returns an action's command line, quoted for a shell.
func Line(command string, arguments []string) string {
	words := []string{"ashlar", command}
	for _, argument := range arguments {
		words = append(words, Quote(argument))
	}
	return strings.Join(words, " ")
}

// Quote quotes a text as one POSIX shell word, if it needs that.
func Quote(word string) string { return QuoteUnless(word, "_.:,-") }

// QuoteUnless quotes a text as one POSIX shell word, unless it consists of ASCII letters, digits and the given
// punctuation. The punctuation must have no special meaning to a shell.
func QuoteUnless(word, punctuation string) string {
	const alphanumeric = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789"
	if word != "" && strings.Trim(word, alphanumeric+punctuation) == "" {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}

// Name is a value that sentences show in the same way as commands do: quoted for a shell, if it needs that.
type Name string

func (n Name) String() string { return Quote(string(n)) }

// Argument formats a value as an argument of a command, without quotes.
func Argument(value any) string {
	if name, ok := value.(Name); ok {
		return string(name)
	}
	return fmt.Sprint(value)
}
