package repository

import (
	"bytes"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/control/recoverykey"
	"github.com/ashlar-storage/ashlar/internal/testsupport/buckettest"
)

func TestSealedKey(t *testing.T) {
	s := newSite(t)
	first := recoverykey.Key{Cluster: [16]byte{1}, Seal: bytes.Repeat([]byte{1}, 32)}
	second := recoverykey.Key{Cluster: first.Cluster, Seal: bytes.Repeat([]byte{2}, 32), Earlier: [][]byte{first.Seal}}
	store := func(file recoverykey.Key, retired ...string) string {
		secret := recoverykey.RepositorySecretOf(file.Seal)
		s.check(s.StoreSealedKey(t.Context(), clusterA, secret.ID(), secret.Seal(testKey[:]), retired))
		return secret.ID()
	}
	opens := func(file recoverykey.Key, want bool) {
		t.Helper()
		given, secrets, err := ParseAnyKey([]byte(file.Text()))
		s.check(err)
		key, err := KeyOf(t.Context(), s.mem, given, secrets)
		if !want {
			s.expect(err, ErrWrongKey, "recovery key")
		} else if err != nil || key != testKey {
			t.Fatalf("the file does not give the key: %v", err)
		}
	}
	opens(first, false)
	id := store(first)
	opens(first, true)
	opens(second, true)

	s.mem.ResetCounters()
	store(first)
	if c := s.mem.Counters(); c.Calls() != 1 {
		t.Errorf("an intact key costs %+v", c)
	}
	s.flip(clusterA+sealedKeyDir+id, 20)
	opens(first, false)
	store(first)

	store(second)
	opens(first, true)
	store(second, id)
	opens(first, false)
	opens(second, true)

	mistyped := strings.Replace(second.Text(), "seal-key: 02", "seal-key: 03", 1)
	if _, _, err := ParseAnyKey([]byte(mistyped)); err == nil || !strings.Contains(err.Error(), "a digit is wrong") {
		t.Errorf("a mistyped recovery key: %v", err)
	}
}

// TestSealedKeyInVersions: object lock also keeps the sealed key from an attacker who overwrites and deletes it.
func TestSealedKeyInVersions(t *testing.T) {
	ctx := t.Context()
	b := must(bucket.Open(buckettest.StartLockedServer(t).NewConfig()))
	r := must(Open(ctx, b, Options{Key: testKey, Pool: smallPool(), Create: true}))
	secret := recoverykey.RepositorySecretOf(bytes.Repeat([]byte{1}, 32))
	name := clusterA + sealedKeyDir + secret.ID()
	for _, step := range []func() error{
		func() error { return r.StoreSealedKey(ctx, clusterA, secret.ID(), secret.Seal(testKey[:]), nil) },
		func() error { return b.Put(ctx, name, []byte("overwritten")) },
		func() error { return b.Delete(ctx, name) },
	} {
		if err := step(); err != nil {
			t.Fatal(err)
		}
		if key, err := KeyOf(ctx, b, nil, [][]byte{secret}); err != nil || key != testKey {
			t.Fatalf("the key is not found: %v", err)
		}
	}
}
