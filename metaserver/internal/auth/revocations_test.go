package auth

import (
	"errors"
	"testing"
	"testing/synctest"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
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
			b.Revocations.Hear(Keeper{Chunkserver: 1}, &RevocationsReport{Sum: 1, HasIDs: true, IDs: ids})
			b.must(b.Revocations.step(t.Context()))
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

// TestReportDoesNotWaitForEtcd: a heartbeat is answered while another change holds the turn. Its list is not replaced until it is merged.
func TestReportDoesNotWaitForEtcd(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		b := newBench(t)
		b.user("anna")
		b.restart(&State{}, true)
		disk := Keeper{Chunkserver: 1}
		hear := func(report *RevocationsReport, wantWanted, wantHeard bool) {
			t.Helper()
			if wanted, heard := b.Revocations.Hear(disk, report); wanted != wantWanted || heard != wantHeard {
				t.Errorf("%+v is wanted: %v, and heard: %v", report, wanted, heard)
			}
		}

		release := make(chan struct{})
		done := make(chan error)
		go func() { done <- b.update(t.Context(), func(*metastore.Tx) error { <-release; return nil }) }()
		synctest.Wait()
		hear(&RevocationsReport{Sum: 1}, true, false)
		hear(&RevocationsReport{Sum: 1, HasIDs: true, IDs: b.Users.Named("anna").ids()}, false, false)
		go func() { done <- b.Revocations.step(t.Context()) }()
		synctest.Wait()
		hear(&RevocationsReport{Sum: 1}, false, false)

		close(release)
		b.must(<-done)
		b.must(<-done)
		hear(&RevocationsReport{Sum: 1}, false, true)
		if b.Users.Named("anna") != nil {
			t.Error("the list was not merged")
		}
	})
}

// TestFailedRevocationIsNotLogged: on a full etcd, each step tries again.
func TestFailedRevocationIsNotLogged(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		b := newBench(t)
		b.user("anna")
		b.restart(&State{}, true)
		core, logs := observer.New(zap.WarnLevel)
		b.o.Log = zap.New(core)

		for want, failure := range []error{errors.New("etcd is full"), nil} {
			err := b.update(t.Context(), func(x *metastore.Tx) error {
				b.Revocations.revokeUser(x, "anna", map[uint64]bool{b.Users.Named("anna").tokenID(): true})
				return failure
			})
			if !errors.Is(err, failure) || logs.Len() != want {
				t.Errorf("%d warnings after the result %v", logs.Len(), err)
			}
		}
	})
}
