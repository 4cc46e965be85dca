package access

import (
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/storage/trust"
)

func TestSpan(t *testing.T) {
	for text, want := range map[string]time.Duration{"90d": 90 * day, "1h30m": 90 * time.Minute, "90": 0, "0d": 0, "-1h": 0, "d": 0, "999999d": 0} {
		if got, err := parseSpan("expires", text); got != want || (err == nil) != (want > 0) {
			t.Errorf("%s: %v, %v", text, got, err)
		}
	}
}

// TestTokenFiles: a token is read as Notepad, PowerShell and mail programs save it.
func TestTokenFiles(t *testing.T) {
	token := (&trust.Invitation{Metaservers: []string{"meta:7400"}, Secret: "secret"}).String()
	wide := "\xff\xfe" + strings.Join(strings.Split(token+"\r\n", ""), "\x00") + "\x00"
	for _, file := range []string{token, "\ufeff" + token + " \r\n", token[:50] + "\n" + token[50:], wide} {
		if v, err := readToken(t.Context(), "-", strings.NewReader(file)); err != nil || v.Secret != "secret" {
			t.Errorf("%q: %v", file, err)
		}
	}
}
