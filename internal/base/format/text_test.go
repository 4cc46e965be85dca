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

func TestEnumerate(t *testing.T) {
	items := []string{"a", "b", "c", "d"}
	for n, want := range []string{"", "a", "a and b", "a, b and c", "a, b, c and 1 more"} {
		if got := Enumerate(items[:n], 3); got != want {
			t.Errorf("%d items: %q, want %q", n, got, want)
		}
	}
}

func TestCounted(t *testing.T) {
	for n, want := range []string{"0 disks", "1 disk", "2 disks"} {
		if got := Counted(n, "disk"); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
