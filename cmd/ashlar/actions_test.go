package main

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/base/action"
)

// exampleValues has a valid value for each {name} in the commands of package action.
var exampleValues = map[string]any{
	"job": "7", "daemon": "chunkserver-1",
	"backup": "20260101-000000-abcd", "channel": "chat", "chunkserver": 3, "chunkservers": "1,2", "copyset": 7, "count": 3,
	"dir": "/srv/disk 1", "gateway": "g1", "machine": "m1", "name": "meta-1", "peer": 12, "pool": "fast", "repository": "offsite",
	"device": "/dev/sdb", "serial": "S3Z9NB0K", "size": "2048KiB", "volume": "db", "volumes": "db,log", "user": "anna",
}

var placeholder = regexp.MustCompile(`^[A-Z]+$`)

// parseAction checks an action as the CLI does before it runs a command. An incomplete action may lack arguments.
func parseAction(a action.Action) error {
	c, rest, err := newRoot().Find(append(strings.Fields(a.Command), a.Arguments...))
	if err != nil {
		return err
	}
	if c.CommandPath() != "ashlar "+a.Command || !c.Runnable() || c.Hidden || c.Deprecated != "" {
		return fmt.Errorf("it selects %q, which is another command or not a supported one", c.CommandPath())
	}
	c.InitDefaultHelpFlag()
	if a.Incomplete {
		rest = append(rest, "MORE") // the last flag may lack its value
	}
	if err := c.ParseFlags(rest); err != nil {
		return err
	}
	if a.Incomplete || c.Flags().Changed("help") {
		return nil
	}
	if slices.ContainsFunc(a.Arguments, func(s string) bool { return placeholder.MatchString(s) || strings.Contains(s, "{") }) {
		return fmt.Errorf("it is marked as complete, but has a placeholder: %q", a.Arguments)
	}
	if err := c.ValidateArgs(c.Flags().Args()); err != nil {
		return err
	}
	if err := c.ValidateRequiredFlags(); err != nil {
		return err
	}
	return c.ValidateFlagGroups()
}

// TestActionsParse: every command that a remedy or a note can propose is a command line of this CLI.
func TestActionsParse(t *testing.T) {
	for _, template := range action.All {
		text := template.Fill(exampleValues)
		if err := parseAction(text.Actions()[0]); err != nil {
			t.Errorf("%s: %v", text.Plain(), err)
		}
	}
	for _, wrong := range []action.Action{
		{Command: "cluster task"},
		{Command: "disk remove"},
		{Command: "disk remove", Arguments: []string{"3", "--stop"}},
		{Command: "volume show", Arguments: []string{"VOLUME"}},
		{Command: "pool set", Arguments: []string{"fast", "--replicas", "many"}},
		{Command: "pool set", Arguments: []string{"--copies"}, Incomplete: true},
	} {
		if parseAction(wrong) == nil {
			t.Errorf("%+v is accepted", wrong)
		}
	}
}
