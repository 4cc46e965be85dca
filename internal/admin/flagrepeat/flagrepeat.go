// Package flagrepeat handles flags that are given more than once. A flag that takes a list appends. Any other flag keeps
// its last value, and Dropped names it for a warning.
package flagrepeat

import (
	"slices"

	"github.com/spf13/pflag"
)

// list is a comma-separated list. Its first value replaces the default, and later ones are appended.
type list struct {
	text  *string
	given bool
}

// Set, String and Type implement pflag.Value.
func (l *list) Set(value string) error {
	if l.given {
		value = *l.text + "," + value
	}
	*l.text = value
	l.given = true
	return nil
}

func (l *list) String() string { return *l.text }
func (l *list) Type() string   { return "string" }

// List returns the value of a flag that takes a comma-separated list, and stores it in text. Unlike pflag's slices, it
// leaves splitting to the command, and does not interpret quotes. The present content of text is the default.
func List(text *string) pflag.Value { return &list{text: text} }

// Appends reports whether a flag keeps all its values.
func Appends(f *pflag.Flag) bool {
	switch f.Value.(type) {
	case *list, pflag.SliceValue:
		return true
	}
	return false
}

// Dropped returns the names of the flags that lose a value in a command line, and the last value of each flag that it
// has. It sets no flag, and leaves errors to the real parse.
func Dropped(flags *pflag.FlagSet, args []string) (names []string, last map[string]string) {
	trial := pflag.NewFlagSet("", pflag.ContinueOnError)
	trial.Usage = func() {}
	trial.AddFlagSet(flags)
	last = map[string]string{}
	err := trial.ParseAll(args, func(f *pflag.Flag, value string) error {
		previous, repeated := last[f.Name]
		if repeated && previous != value && !Appends(f) && !slices.Contains(names, f.Name) {
			names = append(names, f.Name)
		}
		last[f.Name] = value
		return nil
	})
	if err != nil {
		return nil, nil
	}
	return names, last
}
