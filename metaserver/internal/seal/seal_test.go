package seal

import (
	"errors"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/trust"
)

func TestSeal(t *testing.T) {
	key := strings.Repeat("k", trust.SealKeySize)
	s, err := New([]byte(key))
	if err != nil {
		t.Fatal(err)
	}
	const secret, place = "0123456789ab", "target\x00host\x00chap"
	if Place("target", "host", Chap) != place {
		t.Error("secrets on record are sealed for another place")
	}
	sealed := s.Seal(secret, place)
	if strings.Contains(string(sealed), secret) {
		t.Error("sealed in the clear")
	}
	if string(s.Seal(secret, place)) == string(sealed) {
		t.Error("sealing twice gives the same")
	}
	if got, err := s.Open(sealed, place); got != secret || err != nil {
		t.Errorf("opened %q, %v", got, err)
	}
	if _, err := s.Open(sealed, place+"x"); !errors.Is(err, errDamaged) {
		t.Errorf("in another place: %v", err)
	}
	for i := range sealed {
		if _, err := s.Open(sealed[:i], place); err == nil {
			t.Errorf("opened when cut at %d", i)
		}
		bad := append([]byte(nil), sealed...)
		bad[i] ^= 1
		if _, err := s.Open(bad, place); err == nil {
			t.Errorf("opened with byte %d changed", i)
		}
	}
	other, err := New([]byte(strings.Repeat("a1", trust.SealKeySize) + "\n"))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := other.Open(sealed, place); !errors.Is(err, ErrKey) {
		t.Errorf("with another key: %v", err)
	}
	for _, bad := range []string{"", "short", strings.Repeat("zz", trust.SealKeySize), strings.Repeat("a", 33)} {
		if _, err := New([]byte(bad)); err == nil {
			t.Errorf("the key %q was taken", bad)
		}
	}
}

func TestCheck(t *testing.T) {
	for _, c := range []struct {
		size int
		long bool
		ok   bool
	}{{0, false, true}, {11, false, false}, {12, false, true}, {16, false, true}, {17, false, false}, {11, true, false}, {255, true, true}, {256, true, false}} {
		if err := Check(strings.Repeat("s", c.size), c.long); (err == nil) != c.ok {
			t.Errorf("%d bytes, long %v: %v", c.size, c.long, err)
		}
	}
}
