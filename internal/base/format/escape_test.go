package format

import (
	"encoding/json"
	"testing"
)

func TestEscape(t *testing.T) {
	for text, want := range map[string]string{
		`Büro "1" \n …` + "\uFFFD": `Büro "1" \n …` + "\uFFFD",
		"a\x1b[2K\r\n\tb\x00\x7f":  `a\x1b[2K\r\n\tb\x00\x7f`,
		"\u009b2J\u202e\u2028":     `\u009b2J\u202e\u2028`,
		"B\xfcro\xff":              `B\xfcro\xff`,
	} {
		if got := Escape(text); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
	if got, want := EscapeLines("a\r\n\tb\x1b\n"), "a\\r\n\tb\\x1b\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestEscapeJSON(t *testing.T) {
	const value = "ü\x7f\u009b\U000e0041"
	text := EscapeJSON(`"` + value + "\"\n")
	var back string
	if err := json.Unmarshal([]byte(text), &back); err != nil || back != value || text != `"ü\u007f\u009b\udb40\udc41"`+"\n" {
		t.Errorf("%s is %q, %v", text, back, err)
	}
}
