package recoverykey

import (
	"bytes"
	"encoding/hex"
	"testing"
)

// TestRepositorySecret has values that another program has computed from the description of the backup format.
func TestRepositorySecret(t *testing.T) {
	const (
		key    = "a key for tests and nothing else"
		id     = "3f91d7e4758894b8f8dccc8036028cea"
		sealed = "c8231a6bde9e07582c9d9dbd61d3af952573d73adc8884859ec086412382386ece11195db936f049f314ad696566c85f0da47588e517013c8c182cd2"
	)
	s := RepositorySecretOf(bytes.Repeat([]byte{1}, 32))
	got := s.Seal([]byte(key))
	if s.ID() != id || hex.EncodeToString(got) != sealed {
		t.Errorf("%s has %x", s.ID(), got)
	}
	if opened, err := s.Open(got); err != nil || string(opened) != key {
		t.Errorf("%q, %v", opened, err)
	}
	if _, err := RepositorySecretOf(bytes.Repeat([]byte{2}, 32)).Open(got); err == nil {
		t.Error("another seal key opens it")
	}
}
