package format

import (
	"strings"
	"testing"
)

func TestLine(t *testing.T) {
	for _, c := range []struct{ file, want, err string }{
		{"secret123456", "secret123456", ""},
		{"secret123456\n", "secret123456", ""},
		{"secret123456\r\n", "secret123456", ""},
		{"secret123456\n\n", "secret123456", ""},
		{"\xEF\xBB\xBFsecret\r\n", "secret", ""},
		{"\xFF\xFEs\x00e\x00c\x00\r\x00\n\x00", "sec", ""},
		{"\xFE\xFF\x00s\x00e\x00c", "sec", ""},
		{"s\x00e\x00", "", "UTF-16 with a byte-order mark, in line 1"},
		{"pass word ünï", "pass word ünï", ""},
		{"", "", "is empty"},
		{"\xEF\xBB\xBF\r\n", "", "is empty"},
		{"a\nb\n", "", "more than one line"},
		{"secret \r\n", "", "ends with a space"},
		{"\tsecret", "", "begins or ends with a space"},
		{"\"secret\"\r\n", "", "begins or ends with a quotation mark"},
		{"secret’", "", "ends with a quotation mark"},
		{"secret\u00A0", "", "ends with a space"},
		{"sec\u200Bret", "sec\u200Bret", ""},
		{"secret\u200B", "", "ends with a space"},
		{"sec\u200Eret", "", "invisible character (U+200E)"},
		{"sec\x07ret", "", "invisible character (U+0007)"},
		{"\n\nse\xFCcret", "", "in line 3"},
		{"se\xFCcret", "", "neither UTF-8 nor UTF-16"},
		{"\xFF\xFEs\x00e", "", "neither UTF-8 nor UTF-16"},
	} {
		got, err := DecodeLine([]byte(c.file))
		switch {
		case c.err == "" && (err != nil || got != c.want):
			t.Errorf("%q: %q, %v", c.file, got, err)
		case c.err != "" && (err == nil || !strings.Contains(err.Error(), c.err)):
			t.Errorf("%q: %v, want %q", c.file, err, c.err)
		}
	}
}
