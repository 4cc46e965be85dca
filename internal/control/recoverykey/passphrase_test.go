package recoverykey

import (
	"bytes"
	"strings"
	"testing"
)

const uuid = "0f8fad5b-d9cb-469f-a165-70867728950e"

// TestPassphrase: the value comes from the openssl command in docs/encryption.md.
func TestPassphrase(t *testing.T) {
	const want = "b73466353164775596f407834f9fb3d902cefba4f6846c5443ca69b243cff55b"
	if got := DiskPassphrase(bytes.Repeat([]byte{3}, DiskKeySize), uuid); got != want {
		t.Errorf("%s, want %s", got, want)
	}
}

func TestOpens(t *testing.T) {
	for name, want := range map[string]bool{
		"ashlar-" + uuid: true, "ashlar-data": false, "luks-" + uuid: false, "ashlar-" + strings.ToUpper(uuid): false, "ashlar-" + uuid + "\n": false,
	} {
		if OpensDisk("/dev/mapper/"+name) != want {
			t.Errorf("%q: want %t", name, want)
		}
	}
}
