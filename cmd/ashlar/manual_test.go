package main

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"unicode"

	"github.com/spf13/cobra"
)

// checkCommand reports a command or flag in args that the program does not have.
func checkCommand(root *cobra.Command, args []string) error {
	c, rest, err := root.Find(args)
	if err != nil {
		return err
	}
	// After a group, a word can only be an argument that its usage names, as in "selftest windows".
	if c.HasSubCommands() && len(rest) > 0 && unicode.IsLetter([]rune(rest[0])[0]) && !strings.Contains(c.Use, rest[0]) {
		return fmt.Errorf("%s has no command %s", c.CommandPath(), rest[0])
	}
	c.InitDefaultHelpFlag()
	for _, arg := range args {
		flag, isFlag := strings.CutPrefix(arg, "--")
		name, _, _ := strings.Cut(flag, "=")
		if isFlag && c.Flag(name) == nil {
			return fmt.Errorf("%s has no flag --%s", c.CommandPath(), name)
		}
	}
	return nil
}

// manualCommand matches the arguments of a command in a code block or in backquotes, up to the shell's next word.
var manualCommand = regexp.MustCompile("(?m)(?:^ {4,}(?:sudo )?|; |`)ashlar ([a-z][^`#>|;&\n]*)")

// TestManualCommands: the program has each command and flag that the manual shows.
func TestManualCommands(t *testing.T) {
	pages, err := filepath.Glob("../../docs/*.md")
	if err != nil {
		t.Fatal(err)
	}
	root := newRoot()
	found := 0
	for _, page := range append(pages, "../../docs/reference/scsi.md", "../../README.md") {
		for _, c := range manualCommand.FindAllStringSubmatch(readText(t, page), -1) {
			found++
			if err := checkCommand(root, strings.Fields(c[1])); err != nil {
				t.Errorf("%s: ashlar %s: %v", filepath.Base(page), c[1], err)
			}
		}
	}
	if found == 0 {
		t.Error("the manual has no commands")
	}
}

func TestManualCommandsCatches(t *testing.T) {
	for _, line := range []string{"volumes list", "volume lost", "volume list --lost"} {
		if checkCommand(newRoot(), strings.Fields(line)) == nil {
			t.Errorf("ashlar %s is accepted", line)
		}
	}
}
