package target

import (
	"errors"
	"maps"
	"testing"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/login"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
)

// TestNameChangesBinding: the exports go straight from one binding of a name to the next. Nothing that began under the first one
// reaches the backend of the second.
func TestNameChangesBinding(t *testing.T) {
	r, m := newRegistry(t, roomy)
	bind := func(number uint64) {
		c := config()
		c.Targets = []Target{{Name: nameA, LUNs: []LUN{{Volume: 1}}, Access: []Access{{Initiator: host1, Binding: number}}}}
		if err := r.Apply(c); err != nil {
			t.Fatal(err)
		}
	}
	begin := func() *Env {
		e := r.NewEnv(Port{Group: 1, RelativeID: 1})
		e.LookupTarget(host1, nameA)
		return e
	}
	finish := func(e *Env, isid byte, tsih pdu.TSIH) error {
		_, err := e.Admit(login.Admission{InitiatorName: host1, TargetName: nameA, ISID: pdu.ISID{5: isid}, TSIH: tsih})
		return err
	}
	logIn := func(isid byte) (*Session, *control) {
		e := begin()
		c := &control{}
		if err := finish(e, isid, 0); err != nil {
			t.Fatal(err)
		}
		if _, err := e.Admitted().Attach(c); err != nil {
			t.Fatal(err)
		}
		return e.Admitted(), c
	}
	bind(1)
	old, oldControl := logIn(1)
	authenticating, joining := begin(), begin()
	bind(2)
	if len(oldControl.closed) != 1 || !errors.Is(oldControl.closed[0], ErrUnbound) || len(m.uses) != 0 {
		t.Errorf("the old session was closed for %v, and has the backends %v", oldControl.closed, m.uses)
	}
	next, nextControl := logIn(2)
	if err := finish(authenticating, 2, 0); status(err) != login.StatusAuthorizationFailure {
		t.Errorf("a login with the old secret: %v", err)
	}
	if err := finish(joining, 2, next.TSIH()); status(err) != login.StatusSessionDoesNotExist {
		t.Errorf("a connection with the old secret in the new session: %v", err)
	}
	old.End()
	bind(2)
	if want := map[nothing]int{{1, backend.BoundName(host1, 2)}: 1}; !maps.Equal(m.uses, want) || len(nextControl.closed) != 0 {
		t.Errorf("backends %v, want %v; the new session was closed for %v", m.uses, want, nextControl.closed)
	}
}
