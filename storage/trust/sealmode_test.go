package trust_test

import (
	"os"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/trust"
)

func TestSealKeyMode(t *testing.T) {
	path := t.TempDir() + "/seal.key"
	for mode, warned := range map[os.FileMode]bool{0o600: false, 0o640: false, 0o644: true} {
		check(t, os.WriteFile(path, nil, 0o600), os.Chmod(path, mode))
		if err := trust.CheckSealKeyMode(path); (err != nil) != warned {
			t.Errorf("%v: %v", mode, err)
		}
	}
}
