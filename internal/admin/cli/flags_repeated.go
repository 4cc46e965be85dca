package cli

import (
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// A flag that takes a list appends when it is given more than once. Any other flag keeps its last value, with a warning.

// listFlag is a comma-separated list. Its first value replaces the default, and later ones are appended.
type listFlag struct {
	text  *string
	given bool
}

// Set, String and Type implement pflag.Value.
func (l *listFlag) Set(value string) error {
	if l.given {
		value = *l.text + "," + value
	}
	*l.text = value
	l.given = true
	return nil
}

func (l *listFlag) String() string { return *l.text }
func (l *listFlag) Type() string   { return "string" }

// ListFlag returns the value of a flag that takes a comma-separated list, and stores it in text. Unlike pflag's slices, it
// leaves splitting to the command, and does not interpret quotes. The present content of text is the default.
func ListFlag(text *string) pflag.Value { return &listFlag{text: text} }

// FlagAppends reports whether a flag keeps all its values.
func FlagAppends(f *pflag.Flag) bool {
	switch f.Value.(type) {
	case *listFlag, pflag.SliceValue:
		return true
	}
	return false
}

// droppedValues returns the names of the flags that lose a value in a command line, and the last value of each flag that it
// has. It sets no flag, and leaves errors to the real parse.
func droppedValues(flags *pflag.FlagSet, args []string) (names []string, last map[string]string) {
	trial := pflag.NewFlagSet("", pflag.ContinueOnError)
	trial.Usage = func() {}
	trial.AddFlagSet(flags)
	last = map[string]string{}
	err := trial.ParseAll(args, func(f *pflag.Flag, value string) error {
		previous, repeated := last[f.Name]
		if repeated && previous != value && !FlagAppends(f) && !slices.Contains(names, f.Name) {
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

// WarnOfDroppedValues prints a warning for each flag that takes one value, and has several in a command line. The values
// are not shown, because they may be secret.
func WarnOfDroppedValues(root *cobra.Command, args []string) {
	c, rest, err := root.Find(args)
	if err != nil {
		return
	}
	c.Flags().AddFlagSet(c.InheritedFlags())
	names, last := droppedValues(c.Flags(), rest)
	if last["output"] == "json" && sameOutput(c.OutOrStdout(), c.ErrOrStderr()) {
		return
	}
	for _, name := range names {
		writeRow(c.ErrOrStderr(), "Warning: --"+name+" takes one value, but has several. Only the last one is used.")
	}
}
