package site

import (
	"encoding/binary"
	"fmt"
	"strings"
	"testing"
	"unicode/utf16"
	"unicode/utf8"
)

// printed reads a file, and prints it again.
func printed(text string) (string, error) {
	f, err := Read("f", ".", []byte(text))
	if err != nil {
		return "", err
	}
	var w strings.Builder
	for _, k := range root.children {
		if s := f.root.sections[k.section]; s != nil {
			writeSection(&w, "", s)
		}
	}
	return w.String(), nil
}

const cleanFile = `volumes:
  "no":
    size: 1GiB
    reserve: false
    labels:
      "on": "1.10"
  "1e3":
    size: 1GiB
  "007":
    size: 1536MiB
schedules:
  "1e3,no":
    every: 1w
    at: "02:00"
    keep: 24h,7d
`

func TestFilesAsPeopleSaveThem(t *testing.T) {
	wide := []byte{0xff, 0xfe}
	for _, unit := range utf16.Encode([]rune(cleanFile)) {
		wide = binary.LittleEndian.AppendUint16(wide, unit)
	}
	for name, text := range map[string]string{
		"clean":           cleanFile,
		"Windows":         "\ufeff" + strings.ReplaceAll(cleanFile, "\n", "\r\n"),
		"UTF-16":          string(wide),
		"without quotes":  strings.ReplaceAll(cleanFile, `"`, ""),
		"document marks":  "---\n" + cleanFile + "...\n",
		"trailing spaces": strings.ReplaceAll(cleanFile, "\n", "  \n"),
		"other spellings": strings.NewReplacer("1GiB", "1 GB", "1536MiB", "1.5g", "false", "No", "1w", "7d", `"02:00"`, "monday 2:00",
			"24h,7d", "[7D, 24h]", `"1e3,no"`, "no, 1e3").Replace(cleanFile),
		"merged": strings.NewReplacer(`"1e3":`, `"1e3": &base`, `"007":`, "\"007\":\n    <<: *base").Replace(cleanFile),
	} {
		if got, err := printed(text); err != nil || got != cleanFile {
			t.Errorf("%s: %v\n%s", name, err, got)
		}
	}
}

func TestMistakesHaveTheirLine(t *testing.T) {
	for text, want := range map[string]string{
		"# nothing\n":                                            "f is empty",
		"volumes:\n\ta: {size: 1G}\n":                            "line 2",
		"volumes:\n  a:\n  size: 1G\n":                           "f:2: volume a: size is missing",
		"volumes:\n  - name: a\n":                                "f:2: volumes: expected indented lines",
		"volumes:\n  a:\n    sise: 1G\n":                         `f:3: volume a: unknown key "sise"`,
		"volumes:\n  a:\n    size:\n":                            "f:3: volume a: size: the value is missing",
		"volumes:\n  a: {size: 1G}\n  a: {size: 2G}\n":           "f:3: volumes: a is already in line 2",
		"volumes:\n  a:\n    size:\u00a01G\n":                    "f:3: the line has an invisible character",
		"host-groups:\n  g:\n    luns:\n      1: a\n      01: b": "f:5: LUN 1 of g is already in line 4",
		"schedules:\n  a: {every: 1d, keep: 7d, at: 720}\n":      "f:2: schedule a: at: expected a time",
		"channels:\n  c:\n    webhook: https://h/SECRET\n":       "f:3: channel c: webhook: expected {file: PATH}",
		"volumes: {}\n---\npools: {}\n":                          "f:2: a second YAML document",
	} {
		if _, err := printed(text); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "SECRET") {
			t.Errorf("%q: %v, want %s", text, err, want)
		}
	}
}

func TestAliasesCountAgainstTheLimit(t *testing.T) {
	text := "a0: &a0 [x]\n"
	for i := range 40 {
		text += fmt.Sprintf("a%d: &a%[1]d [*a%d, *a%[2]d]\n", i+1, i)
	}
	if _, err := printed(text); err == nil || !strings.Contains(err.Error(), fmt.Sprint("more than ", valuesMax)) {
		t.Error(err)
	}
}

// FuzzLabel checks that any printed text is read back as it was.
func FuzzLabel(f *testing.F) {
	for _, text := range []string{"", "no", "~", "null", "a: b", "a #b", "a:", "1d", "1_0", "12:30", "*x", "<<", `"\`, "größe\u00a0", "- a"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if !utf8.ValidString(text) {
			t.Skip()
		}
		file, err := Read("f", ".", []byte("volumes:\n  a:\n    size: 1G\n    labels:\n      k: "+textForm.quote(text)+"\n"))
		if err != nil {
			t.Fatal(err)
		}
		if got := file.root.sections["volumes"].find("a").values[labelPrefix+"k"]; got != text {
			t.Errorf("%q is read as %q", text, got)
		}
	})
}
