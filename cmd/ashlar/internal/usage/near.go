package usage

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// suggestionsMax bounds the proposed commands.
const suggestionsMax = 6

// unknownCommand returns the error text for an unknown command after c, with similar commands.
func unknownCommand(c *cobra.Command, words []string) string {
	near := similarSubcommands(c, words[0])
	if len(near) == 0 && !c.HasParent() {
		near = verbFirstCommands(c, words)
	}
	text := fmt.Sprintf("unknown command %q for %q", words[0], c.CommandPath())
	if len(near) > 0 {
		return text + ": did you mean " + strings.Join(near[:min(len(near), suggestionsMax)], " or ") + "?"
	}
	var all []string
	for _, v := range c.Commands() {
		if v.IsAvailableCommand() {
			all = append(all, v.Name())
		}
	}
	return text + ": choose " + strings.Join(all, ", ")
}

// similarSubcommands returns the direct subcommands of c that a word may mean.
func similarSubcommands(c *cobra.Command, word string) []string {
	var out []string
	for _, v := range c.Commands() {
		if v.IsAvailableCommand() && (slices.Contains(v.SuggestFor, strings.ToLower(word)) || similar(word, v.Name())) {
			out = append(out, v.CommandPath())
		}
	}
	return out
}

// verbFirstCommands returns commands for words that begin with the verb: "create volume vm-1", "status". It prefers commands in
// the group that the second word names, then commands with exactly that verb.
func verbFirstCommands(root *cobra.Command, words []string) []string {
	var grouped, named, all []string
	for _, group := range root.Commands() {
		for _, v := range group.Commands() {
			if !v.IsAvailableCommand() || v.Name() != words[0] && !v.HasAlias(words[0]) && !slices.Contains(v.SuggestFor, words[0]) {
				continue
			}
			all = append(all, v.CommandPath())
			if v.Name() == words[0] {
				named = append(named, v.CommandPath())
			}
			if len(words) > 1 && similar(words[1], group.Name()) {
				grouped = append(grouped, v.CommandPath())
			}
		}
	}
	for _, list := range [][]string{grouped, named} {
		if len(list) > 0 {
			return list
		}
	}
	return all
}

// similar tells whether a typed word may mean name: another spelling, the first letters, or one or two letters off.
func similar(typed, name string) bool {
	bare := func(s string) string { return strings.NewReplacer("-", "", "_", "").Replace(strings.ToLower(s)) }
	typed, name = bare(typed), bare(name)
	if len(typed) < 2 {
		return false
	}
	return strings.HasPrefix(name, typed) || editDistance(typed, name) <= min(2, len(name)/3)
}

// editDistance returns the number of letters to insert, delete or replace to make b of a.
func editDistance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			change := diagonal
			if a[i] != b[j] {
				change++
			}
			diagonal = row[j+1]
			row[j+1] = min(change, row[j]+1, diagonal+1)
		}
	}
	return row[len(b)]
}
