package etcdmember

import (
	"errors"
	"strings"
	"testing"
)

func TestFullDiskIsNoDamage(t *testing.T) {
	d := New(Options{Dir: t.TempDir()})
	for cause, damaged := range map[string]bool{
		"wal: cannot be repaired: no space left on device": false,
		"write snap/db: disk quota exceeded":               false,
		"wal: crc mismatch":                                true,
	} {
		if err := d.ifDamaged(errors.New(cause)); strings.Contains(err.Error(), "damaged") != damaged {
			t.Error(err)
		}
	}
}
