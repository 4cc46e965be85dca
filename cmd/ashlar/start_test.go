package main

import (
	"regexp"
	"strconv"
	"testing"
)

// TestInitializers: every command pays for the initializers of all packages. Build what is large on first use, with
// sync.OnceValue. A regular expression with a count such as {1,200} is large.
func TestInitializers(t *testing.T) {
	const bytesMax = 2500 << 10
	cmd := program(t.Context(), "version")
	cmd.Env = append(cmd.Env, "GODEBUG=inittrace=1")
	trace, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatal(err)
	}
	total, large := 0, ""
	for _, line := range regexp.MustCompile(`init github.com/ashlar-storage/ashlar/.* (\d+) bytes.*\n`).FindAllStringSubmatch(string(trace), -1) {
		n, err := strconv.Atoi(line[1])
		if err != nil {
			t.Fatal(err)
		}
		total += n
		if n > bytesMax/50 {
			large += line[0]
		}
	}
	if total == 0 || total > bytesMax {
		t.Errorf("the initializers allocate %d bytes, want 1 to %d. The largest:\n%s", total, bytesMax, large)
	}
}
