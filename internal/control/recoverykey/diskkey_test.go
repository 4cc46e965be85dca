package recoverykey

import (
	"bytes"
	"reflect"
	"strings"
	"testing"
)

// TestDiskKey: a damaged or truncated file does not pass for one without a disk key.
func TestDiskKey(t *testing.T) {
	want := example
	want.Disk = bytes.Repeat([]byte{3}, 32)
	line := "disk-key: " + strings.Repeat("03", 32) + "\n"
	file := want.Text()
	for _, good := range []string{file, version1 + line} {
		if got, err := Parse([]byte(good)); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%q: %v, %v", good, got, err)
		}
	}
	bad := []string{file + line, strings.Replace(file, "0303\n", "03\n", 1)}
	for n := range len(file) - 1 {
		bad = append(bad, file[:n])
	}
	for _, text := range bad {
		if _, err := Parse([]byte(text)); err == nil || strings.Contains(err.Error(), "0303") {
			t.Errorf("%q: %v", text, err)
		}
	}
}
