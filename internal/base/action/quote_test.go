package action

import "testing"

func TestQuoteUnless(t *testing.T) {
	for word, want := range map[string]string{
		"/srv/d1": "/srv/d1", "": "''", "a b": "'a b'", "a:b": "'a:b'", "a\n": "'a\n'", "é": "'é'", "it's": `'it'\''s'`,
	} {
		if got := QuoteUnless(word, "/"); got != want {
			t.Errorf("%q is quoted as %q, want %q", word, got, want)
		}
	}
}
