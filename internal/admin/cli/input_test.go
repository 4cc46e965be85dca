package cli

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// TestEndlessFile: each reader of a file that a user names stops at its limit.
func TestEndlessFile(t *testing.T) {
	const endless = "/dev/zero"
	_, text := readText(endless, nil)
	_, secret := readSecret(t.Context(), "--secret-file", endless)
	_, certificates := readCertificates("--ca-file", endless)
	_, recoveryKey := readRecoveryKey(t.Context(), endless)
	_, sealKey := (&Joiner{}).Init(t.Context(), nil, endless, false)
	for i, err := range []error{text, secret, certificates, recoveryKey, sealKey} {
		if !strings.Contains(fmt.Sprint(err), "/dev/zero is larger than") {
			t.Errorf("reader %d: %v", i, err)
		}
	}
	if _, err := readText("-", strings.NewReader(strings.Repeat("a", format.SmallFileMax+1))); !strings.Contains(fmt.Sprint(err), "standard input is larger") {
		t.Errorf("standard input: %v", err)
	}
}
