package auth

import (
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
)

// TestRevocationsSpareSurvivor: a list removes neither the machines on which the restored cluster runs, nor a newer user.
func TestRevocationsSpareSurvivor(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		b := newBench(t)
		b.user("anna")
		ids := b.credentialIDs()
		member := b.Find("b").ID
		local := b.Find("a").ID
		b.o.Local = func() string { return local }
		b.o.Needed = func(machine string) bool { return machine == member }
		hear := func() {
			_, err := b.Revocations.Hear(t.Context(), Keeper{Chunkserver: 1}, &RevocationsReport{Sum: 1, HasIDs: true, IDs: ids})
			b.must(err)
		}

		hear()
		if b.Users.Named("anna") == nil || b.Find("c") == nil {
			t.Fatal("a list counts without a restore")
		}

		b.restart(&State{}, true)
		b.user("ben")
		ids = append(ids, b.Users.Named("ben").tokenID())
		hear()
		if b.Users.Named("anna") != nil || b.Find("c") != nil {
			t.Error("revoked credentials are back")
		}
		if b.Find("a") == nil || b.Find("b") == nil || b.Users.Named("ben") == nil {
			t.Errorf("too much was revoked: %v and %v are left", b.Machines(), b.Users.List())
		}
	})
}
