package main

import (
	"regexp"
	"strings"
	"testing"
)

func TestProxmoxPageCommands(t *testing.T) {
	commands := regexp.MustCompile("(?m)(?:^    |; |`)ashlar ([a-z][^`#>\n]*)").FindAllStringSubmatch(readText(t, "../../docs/proxmox.md"), -1)
	if len(commands) == 0 {
		t.Fatal("the page has no commands")
	}
	for _, c := range commands {
		if err := checkCommand(strings.Fields(c[1])); err != nil {
			t.Errorf("ashlar %s: %v", c[1], err)
		}
	}
}
