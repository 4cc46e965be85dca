package recoverykey

import (
	"bytes"
	"reflect"
	"strings"
	"testing"
)

const (
	sealDigits = "0202020202020202020202020202020202020202020202020202020202020202"
	// version1 is what releases have written. It must stay readable.
	version1 = `ashlar recovery key, version 1
# Keep this file outside the cluster, and keep it secret.
# If all system disks are lost: ashlar setup --recover --recovery-key-file FILE
cluster: 01000000000000000000000000000000
seal-key: ` + sealDigits + "\n"
)

var example = Key{Cluster: [16]byte{1}, Seal: bytes.Repeat([]byte{2}, 32)}

// utf16LE encodes ASCII text as PowerShell does.
func utf16LE(text string) string {
	return "\xff\xfe" + strings.Join(strings.Split(text, ""), "\x00") + "\x00"
}

func TestParse(t *testing.T) {
	bare := Key{Seal: example.Seal}
	checked := example
	checked.Checked = true
	for file, want := range map[string]Key{
		version1:                                 example,
		example.Text():                           checked,
		strings.ToUpper(example.Text()):          checked,
		utf16LE(example.Text()):                  checked,
		utf16LE(sealDigits + "\r\n"):             bare,
		strings.ReplaceAll(version1, "\n", "\r"): example,
		"\uFEFF\n" + strings.ReplaceAll(version1, "\n", " \r\n"): example,
		sealDigits + "\n":    bare,
		string(example.Seal): bare,
	} {
		if got, err := Parse([]byte(file)); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%q: %v, %v", file, got, err)
		}
	}
}

func TestParseRefusals(t *testing.T) {
	for file, want := range map[string]string{
		"":                                   "neither",
		sealDigits[1:]:                       "neither",
		"\xff\xfea\x00":                      "neither",
		version1 + version1:                  "line 6 does not begin with a known name",
		version1 + "disk_key: " + sealDigits: "line 6 does not begin with a known name",
		version1 + "disk-key " + sealDigits:  "line 6 does not begin with a known name",
		version1 + "Seal-key: " + sealDigits: `one line "seal-key", and has 2`,
		strings.Replace(version1, "version 1", "version 2", 1): "install the release that wrote it",
		strings.Replace(version1, "0202\n", "020x\n", 1):       "64 hexadecimal digits",
	} {
		_, err := Parse([]byte(file))
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "0202") {
			t.Errorf("%q: %v, want %s", file, err, want)
		}
	}
}

// TestTruncated: no part of a file passes for a key, also not one that is as long as a binary seal key.
func TestTruncated(t *testing.T) {
	for n := range len(version1) - 1 {
		if _, err := Parse([]byte(version1[:n])); err == nil {
			t.Errorf("the first %d bytes are accepted", n)
		}
	}
}

func TestEarlierKeys(t *testing.T) {
	key := Key{Checked: true, Seal: bytes.Repeat([]byte{3}, 32), Earlier: [][]byte{bytes.Repeat([]byte{1}, 32), bytes.Repeat([]byte{2}, 32)}}
	if have, err := Parse([]byte(key.Text())); err != nil || !reflect.DeepEqual(have, key) {
		t.Errorf("%v, %v", have, err)
	}
	if _, err := Parse([]byte(strings.Replace(key.Text(), "0101", "01", 1))); err == nil {
		t.Error("an earlier key with a missing byte is accepted")
	}
}
