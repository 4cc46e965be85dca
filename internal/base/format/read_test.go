package format

import (
	"strings"
	"testing"
)

func TestReadLimit(t *testing.T) {
	if got, err := ReadAll("input", strings.NewReader("1234"), 4); string(got) != "1234" || err != nil {
		t.Errorf("at the limit: %q, %v", got, err)
	}
	if got, err := ReadAll("input", strings.NewReader("12345"), 4); got != nil || err == nil {
		t.Errorf("beyond the limit: %q, %v", got, err)
	}
	if _, err := ReadFile("/dev/zero", SmallFileMax); err == nil || !strings.Contains(err.Error(), "/dev/zero is larger than") {
		t.Errorf("an endless file: %v", err)
	}
}

func TestYAMLAliases(t *testing.T) {
	list := func(name, item string) string {
		return name + ": &" + name + " [" + strings.Repeat(item+", ", 1000) + "]\n"
	}
	for text, fits := range map[string]bool{
		list("a", "1") + "b: *a":                           true,
		list("a", "1") + list("b", "*a") + list("c", "*b"): false,
		"a: &a {b: *a}":                                    false,
	} {
		if _, err := ParseYAML("file", []byte(text)); (err == nil) != fits {
			t.Errorf("%.20q: %v", text, err)
		}
	}
}
