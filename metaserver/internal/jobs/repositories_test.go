package jobs

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
)

var scan = &metav1.WorkSpec{Work: &metav1.WorkSpec_Scan{Scan: &metav1.ScanWork{}}}

func (w *world) ask(ctx context.Context) <-chan error {
	return w.async(func() error {
		_, err := w.e.Ask(ctx, "r", scan)
		return err
	})
}

func (w *world) change(q *metav1.UpdateRepositoryRequest) <-chan error {
	return w.async(func() error {
		_, err := w.e.Repositories.Update(w.t.Context(), q)
		return err
	})
}

func (w *world) refused(err error, kind apierr.Kind, text string) {
	w.t.Helper()
	if !apierr.Is(err, kind) || !strings.Contains(err.Error(), text) {
		w.t.Fatalf("got %v, want an error of kind %d with %q", err, kind, text)
	}
}

func TestSecretsReachOnlyWorkers(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.failover()
		visible := fmt.Sprint(w.stored(repositoryTable), w.e.Repositories.Messages())
		a := access("s3://bucket/r")
		for _, secret := range []string{a.GetAccessKeySecret(), string(a.GetKey()), base64.StdEncoding.EncodeToString(a.GetKey())} {
			if strings.Contains(visible, secret) {
				t.Errorf("%q is in %s", secret, visible)
			}
		}
		w.start("backup", "a")
		if got := w.claim("w"); !proto.Equal(got.GetAccess(), a) || got.GetRepositoryId() != "id-r" {
			t.Errorf("the worker got %v", got)
		}
	})
}

func TestRepositoryHasOneName(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.refused(<-w.add("r", "s3://bucket/other"), apierr.Exists, "already exists")
		w.refused(<-w.add("s", "s3://bucket/r/"), apierr.Exists, "added as r")
		w.refused(<-w.add("s", "bucket"), apierr.Invalid, "")
		added := w.add("s", "s3://alias/r")
		w.finish("w", w.claim("w"), &metav1.WorkResult{RepositoryId: "id-r"})
		w.refused(<-added, apierr.Exists, "added as r")
		changed := w.change(&metav1.UpdateRepositoryRequest{Name: "r", Access: &metav1.RepositoryAccess{Url: "s3://bucket/other"}})
		w.finish("w", w.claim("w"), &metav1.WorkResult{RepositoryId: "id-other"})
		w.refused(<-changed, apierr.Precondition, "another repository")
	})
}

func TestDirectoryOfOneWorkerIsNotCreatedAgain(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.report("v")
		added := w.add("d", "/mnt/backups")
		for _, name := range []string{"w", "v"} {
			a := w.claim(name)
			if a.GetSpec().GetOpen().GetCreate() {
				t.Fatalf("%s was asked to create it", name)
			}
			if name == "w" {
				w.fail(name, a, noRepository, "not mounted")
			} else {
				w.finish(name, a, &metav1.WorkResult{RepositoryId: "id-d"})
			}
		}
		w.must(<-added)
	})
}

func TestLostSealKey(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		id := w.start("backup", "a")
		w.sealKey++
		w.failover()
		const remedy = "ashlar repository update r --key-file FILE --credentials-file FILE"
		w.await(id, "waiting", remedy)
		w.refused(<-w.ask(t.Context()), apierr.Precondition, remedy)
		w.refused(<-w.change(&metav1.UpdateRepositoryRequest{Name: "r"}), apierr.Precondition, remedy)
		secrets := access("")
		changed := w.change(&metav1.UpdateRepositoryRequest{Name: "r", Access: secrets})
		w.finish("w", w.claim("w"), &metav1.WorkResult{RepositoryId: "id-r"})
		w.must(<-changed)
		if a := w.claim("w"); a.GetJob() != id || !proto.Equal(a.GetAccess(), access("s3://bucket/r")) || w.e.Repositories.Messages()[0].GetError() != "" {
			t.Errorf("after the update: %v, %v", a, w.e.Repositories.Messages())
		}
	})
}

func TestRepositoryInUse(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		id := w.start("backup", "a")
		readOnly := &metav1.UpdateRepositoryRequest{Name: "r", ReadOnly: new(true)}
		w.refused(w.e.Repositories.Remove(t.Context(), "r"), apierr.Precondition, "ashlar backup cancel 1")
		w.refused(<-w.change(readOnly), apierr.Precondition, "ashlar backup cancel 1")
		w.must(w.e.CancelJob(t.Context(), id))
		w.await(id, "canceled", "")
		w.must(<-w.change(readOnly))
		_, err := w.e.Ask(t.Context(), "r", &metav1.WorkSpec{Work: &metav1.WorkSpec_PutDocument{PutDocument: &metav1.PutDocumentWork{}}})
		w.refused(err, apierr.Precondition, "read-only")
		w.must(w.e.Repositories.Remove(t.Context(), "r"))
		w.failover()
		w.refused(<-w.ask(t.Context()), apierr.NotFound, "no repository")
	})
}

func TestQuestionOutlastsAnAttempt(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		call := WithCall(t.Context(), "call")
		attempt, cancel := context.WithCancel(call)
		first := w.ask(attempt)
		a := w.claim("w")
		cancel()
		if !errors.Is(<-first, context.Canceled) {
			t.Fatal("the first attempt did not end")
		}
		w.finish("w", a, &metav1.WorkResult{})
		w.must(<-w.ask(call))
		w.idle("w")

		w.e.EndCall("call")
		again := w.ask(call) // an answer is not reused after the call
		a = w.claim("w")
		w.elapsed.Add(int64(callWait + time.Second))
		w.report("w", &metav1.ClaimProgress{Claim: a.GetClaim(), Trouble: "connection refused"})
		w.refused(<-again, apierr.Precondition, "connection refused")
	})
}

func TestQuestionFails(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.report("v")
		asked := w.ask(t.Context())
		w.fail("w", w.claim("w"), temporary, "503")
		w.fail("v", w.claim("v"), noRepository, "not mounted")
		if err := <-asked; FailureOf(err) != temporary {
			t.Errorf("got %v", err)
		}
		asked = w.ask(t.Context())
		w.until("the question fails", func() bool { w.pass(time.Second); return len(asked) > 0 })
		w.refused(<-asked, apierr.Precondition, "no worker is up")
	})
}

func TestTroubledRepositoryDoesNotOccupyAWorker(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		first := w.ask(t.Context())
		a := w.claim("w")
		w.report("w", &metav1.ClaimProgress{Claim: a.GetClaim(), Trouble: "timeout"})
		second, call := w.ask(t.Context()), w.ask(WithCall(t.Context(), "call"))
		w.finish("w", w.claim("w"), &metav1.WorkResult{})
		w.must(<-call)
		w.idle("w")
		w.finish("w", a, &metav1.WorkResult{})
		w.finish("w", w.claim("w"), &metav1.WorkResult{})
		w.must(errors.Join(<-first, <-second))
	})
}
