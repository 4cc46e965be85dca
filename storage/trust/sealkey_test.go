package trust

import (
	"bytes"
	"encoding/hex"
	"strings"
	"testing"
)

func TestSealKey(t *testing.T) {
	want := bytes.Repeat([]byte{0xA7}, SealKeySize)
	digits := hex.EncodeToString(want)
	for name, file := range map[string]string{
		"bytes": string(want), "digits": digits, "line": digits + "\n", "Windows": "\uFEFF" + digits + "\r\n", "capitals": " " + strings.ToUpper(digits),
	} {
		if got, err := ParseSealKey([]byte(file)); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s: %x, %v", name, got, err)
		}
	}
	for name, file := range map[string]string{"empty": "", "short": digits[1:], "letters": "x" + digits[1:], "two": digits + digits} {
		if _, err := ParseSealKey([]byte(file)); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
	// RFC 4231, test case 2.
	if got := hex.EncodeToString(proof([]byte("Jefe"), []byte("what do ya want for nothing?"))); got != "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843" {
		t.Error(got)
	}
}
