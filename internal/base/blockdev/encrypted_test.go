package blockdev

import (
	"strings"
	"testing"
)

func TestEncrypted(t *testing.T) {
	s := fakeSystem(t, "", map[string]map[string]string{
		"sda": {"dev": "8:0"}, "sdb": {"dev": "8:16"},
		"dm-0": {"dev": "253:0", "dm/uuid": "CRYPT-LUKS2-0f8f-data", "slaves/sda": ""},
		"dm-1": {"dev": "253:1", "dm/uuid": "CRYPT-PLAIN-other", "slaves/sdb": ""},
		"dm-2": {"dev": "253:2", "dm/uuid": "LVM-x", "slaves/dm-0": ""},
		"dm-3": {"dev": "253:3", "dm/uuid": "CRYPT-INTEGRITY-x", "slaves/sdb": ""},
		"dm-4": {"dev": "253:4", "slaves/dm-4": ""},
		"md0":  {"dev": "9:0", "slaves/dm-1": "", "slaves/dm-2": ""}, "md0/md0p1": {"dev": "259:0", "partition": "1"},
		"md1": {"dev": "9:1", "slaves/dm-0": "", "slaves/sdb": ""},
		"md2": {"dev": "9:2", "slaves/dm-0": "", "slaves/gone": ""},
	})
	for name, want := range map[string]bool{
		"dm-0": true, "dm-1": true, "dm-2": true, "md0p1": true, "sda": false, "dm-3": false, "dm-4": false, "md1": false, "md2": false,
	} {
		d, err := s.Device(name)
		if l := s.Describe(d); err != nil || l.Encrypted != want || strings.HasSuffix(l.String(), ", encrypted") != want {
			t.Errorf("%s: %q, %v", name, l, err)
		}
	}
	if (&Location{Encrypted: true}).Equal(&Location{}) {
		t.Error("a change of the encryption would not be stored")
	}
}
