package recoverykey

import (
	"bytes"
	"reflect"
	"strings"
	"testing"
)

// TestDiskKey: a damaged or truncated file does not pass for one without a disk key.
func TestDiskKey(t *testing.T) {
	want := example
	want.Disk = keysOf(3)
	line := "disk-key: " + strings.Repeat("03", 32) + "\n"
	file := want.Text()
	for _, good := range []string{file, version1 + line, version1 + "D" + line[1:]} {
		want.Checked = good == file
		if got, err := Parse([]byte(good)); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%q: %v, %v", good, got, err)
		}
	}
	bad := []string{file + line, strings.Replace(file, "0303\n", "03\n", 1)}
	for n := range len(file) - 1 {
		bad = append(bad, file[:n])
	}
	for _, text := range bad {
		if _, err := Parse([]byte(text)); err == nil || strings.Contains(err.Error(), "0303") {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func keysOf(bytesOfKeys ...byte) (keys DiskKeys) {
	for _, b := range bytesOfKeys {
		keys = append(keys, bytes.Repeat([]byte{b}, DiskKeySize))
	}
	return keys
}

// checkedFile is what release 0.5.0 writes. It must stay readable.
const checkedFile = `ashlar recovery key, version 1
check: 956b7e7e
cluster: 01000000000000000000000000000000
disk-key: 0505050505050505050505050505050505050505050505050505050505050505
earlier-disk-key: 0404040404040404040404040404040404040404040404040404040404040404
earlier-seal-key: 0303030303030303030303030303030303030303030303030303030303030303
seal-key: ` + sealDigits + "\n"

// TestTypingMistakes: no wrong character and no missing line goes unnoticed.
func TestTypingMistakes(t *testing.T) {
	want := Key{Cluster: example.Cluster, Seal: example.Seal, Earlier: keysOf(3), Disk: keysOf(5, 4), Checked: true}
	for _, good := range []string{checkedFile, want.Text()} {
		if got, err := Parse([]byte(good)); err != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("%q: %v, %v", good, got, err)
		}
	}
	var bad []string
	for i, c := range checkedFile {
		for _, typed := range "07f#" {
			if typed != c {
				bad = append(bad, checkedFile[:i]+string(typed)+checkedFile[i+1:])
			}
		}
	}
	for line := range strings.Lines(checkedFile) {
		bad = append(bad, strings.Replace(checkedFile, line, "", 1))
	}
	for _, text := range bad {
		if _, err := Parse([]byte(text)); err == nil {
			t.Errorf("accepted:\n%s", text)
		}
	}
}

// TestMerge: no key is lost, and a replaced one does not become the current one.
func TestMerge(t *testing.T) {
	for _, c := range [][3]DiskKeys{
		{nil, nil, nil},
		{nil, keysOf(2, 1), keysOf(2, 1)},
		{keysOf(1), keysOf(2, 1), keysOf(2, 1)},
		{keysOf(2, 1), keysOf(1), keysOf(2, 1)},
		{keysOf(3, 1), keysOf(2, 1), keysOf(3, 1, 2)},
		{keysOf(2, 4, 1), keysOf(3, 2, 1), keysOf(3, 2, 1, 4)},
	} {
		if got := c[0].Merge(c[1]); !reflect.DeepEqual(got, c[2]) {
			t.Errorf("%x and %x give %x", c[0], c[1], got)
		}
	}
}
