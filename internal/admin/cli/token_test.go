package cli

import (
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/trust"
)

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
