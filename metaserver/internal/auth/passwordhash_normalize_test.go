package auth

import (
	"testing"
	"time"
)

// TestNormalization: a password works composed and decomposed, also with a hash of the bytes as they were typed.
func TestNormalization(t *testing.T) {
	const composed, decomposed = "gr\u00fcne Wiese 1", "gru\u0308ne Wiese 1"
	var g passwordGuard
	made, err := g.hash(t.Context(), decomposed)
	if err != nil {
		t.Fatal(err)
	}
	typed := &PasswordHash{Passes: 1, Memory: 8, Salt: made.Salt}
	typed.Sum = typed.of(decomposed)
	for name, h := range map[string]*PasswordHash{"new": made, "as typed": typed} {
		for text, want := range map[string]bool{composed: true, decomposed: true, "grune Wiese 1": false} {
			if got, err := g.check(t.Context(), name, text, h, time.Now()); got != want || err != nil {
				t.Errorf("%s, %+q: %v, %v", name, text, got, err)
			}
		}
	}
	if _, err := g.hash(t.Context(), "u\u0308u\u0308u\u0308u\u0308u\u0308u\u0308"); err == nil {
		t.Error("six characters were accepted as twelve")
	}
}
