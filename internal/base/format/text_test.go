package format

import "testing"

func TestFew(t *testing.T) {
	items := []string{"a", "b", "c"}
	for n, want := range []string{"", "a", "a, b", "a, b and 1 more"} {
		if got := Few(items[:n], 2); got != want {
			t.Errorf("%d items: %q, want %q", n, got, want)
		}
	}
}
