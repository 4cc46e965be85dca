package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestHelpGroups: the help begins with the way in, and every command that it lists has a group.
func TestHelpGroups(t *testing.T) {
	for line, want := range map[string]string{
		"--help": `Start:\n  dev .*\n  setup .*\n  status .*\n\nMachines and disks:\n(  .*\n)+\nVolumes and hosts:\n(  .*\n)+\n` +
			`Backups and recovery:\n(  .*\n)+\nAdministration:\n(  .*\n)+\n` +
			`Additional Commands:\n  completion .*\n  help .*\n  version .*\n\nFlags:(?s:.*)\nAdvanced .*\n  chunkserver  console `,
		"cluster --help": `Inspect:\n(  .*\n)+\nOperate:\n(  .*\n)+\nSecurity:\n(  .*\n)+\nRepair:\n(  .*\n)+\nFlags:`,
	} {
		help, err := enter(t, strings.Fields(line)...)
		if err != nil || !regexp.MustCompile(want).MatchString(help) {
			t.Errorf("ashlar %s: %v\n%s", line, err, help)
		}
	}
	for parent, groups := range helpGroups {
		for _, g := range groups {
			for _, name := range g.commands {
				c, _, err := newRoot().Find(append(strings.Fields(parent)[1:], name))
				if err != nil || c.GroupID != g.title {
					t.Errorf("%s %s is not in the group %s: %v", parent, name, g.title, err)
				}
			}
		}
	}
}

// TestManualOnlyCommands: the help does not list them, but the manual pages do.
func TestManualOnlyCommands(t *testing.T) {
	dir := t.TempDir()
	if _, err := enter(t, "man", dir); err != nil {
		t.Fatal(err)
	}
	for _, path := range manualOnly {
		words := strings.Fields(path)
		help, err := enter(t, words[1], "--help")
		if err != nil || strings.Contains(help, "\n  "+words[2]+" ") || !strings.Contains(help, "man ashlar-"+words[1]) {
			t.Errorf("%s: %v\n%s", path, err, help)
		}
		page, err := os.ReadFile(filepath.Join(dir, "ashlar-"+words[1]+".1"))
		if err != nil || !strings.Contains(string(page), strings.Join(words, "-")+"(1)") {
			t.Errorf("%s: %v\n%s", path, err, page)
		}
	}
	page, err := os.ReadFile(filepath.Join(dir, "ashlar.1"))
	if err != nil || !strings.Contains(string(page), ".SH COMMANDS\n") || !strings.Contains(string(page), ".TP\n\\fBcopyset\\fP\n") {
		t.Errorf("%v\n%s", err, page)
	}
}
