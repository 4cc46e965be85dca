package portal

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/login"
)

const (
	// refusalFor is how long a refused login is remembered.
	refusalFor = 10 * time.Minute
	// refusalsMax bounds the refusals of initiators with access, and separately those of all others, so that strangers
	// cannot displace the former.
	refusalsMax = 32
	// detailMax bounds the detail of a refusal, in bytes. It may quote the initiator.
	detailMax = 600
)

// Refusal counts the logins of an initiator to a target that were refused with one status.
type Refusal struct {
	// Initiator and Target are empty if the login did not have valid names. Target is also empty for a discovery.
	Initiator, Target string
	// Status is StatusSuccess for a discovery that only an entry for any initiator has permitted. See noteLogin.
	Status login.Status
	// Host and Detail are those of the last attempt.
	Host, Detail string
	Count        uint64
	First, Last  time.Time
	// HasAccess means that the target's access list has the initiator's name.
	HasAccess bool
}

// refusals holds the recent refusals, the latest last.
type refusals struct {
	mu   sync.Mutex
	list []Refusal
}

// noteRefusal records a login that has failed with err, if the portal has refused it.
func (c *conn) noteRefusal(e *loginEnv, err error) {
	s, ok := errors.AsType[*login.StatusError](err)
	if !ok || s.Address != "" || e.sentAway { // the host is only meant to go elsewhere
		return
	}
	r := Refusal{
		Initiator: strings.Clone(e.initiator), Target: strings.Clone(e.target), Status: s.Status, Host: c.host,
		Detail: strings.Clone(strings.ToValidUTF8(s.Detail[:min(len(s.Detail), detailMax)], "")),
		Count:  1, First: time.Now(), Last: time.Now(), HasAccess: c.p.registry.Lists(e.target, e.initiator),
	}
	if e.heldOff {
		r.Status = login.StatusAuthenticationFailure
	}
	c.p.refusals.add(r, e.heldOff)
}

// noteLogin removes the refusals that a successful login makes obsolete. The discovery of an initiator that no access list
// names is recorded although it has succeeded: otherwise one target for any initiator would hide all new hosts.
func (c *conn) noteLogin() {
	c.p.refusals.forget(c.login)
	if c.login.Type != login.SessionDiscovery || c.p.registry.ListsAnywhere(c.login.InitiatorName) {
		return
	}
	c.p.refusals.add(Refusal{
		Initiator: strings.Clone(c.login.InitiatorName), Status: login.StatusSuccess, Host: c.host,
		Detail: "the discovery has found only targets that allow any host", Count: 1, First: time.Now(), Last: time.Now(),
	}, false)
}

// add records a refusal. If it is only the consequence of earlier ones, their detail stays.
func (t *refusals) add(r Refusal, consequence bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.expireLocked()
	at := slices.IndexFunc(t.list, func(o Refusal) bool {
		return o.Initiator == r.Initiator && o.Target == r.Target && o.Status == r.Status
	})
	if at >= 0 {
		r.Count += t.list[at].Count
		r.First = t.list[at].First
		if consequence {
			r.Detail = t.list[at].Detail
		}
		t.list = slices.Delete(t.list, at, at+1)
	}
	t.list = append(t.list, r)
	alike := 0
	for i, o := range slices.Backward(t.list) {
		if o.HasAccess == r.HasAccess {
			alike++
		}
		if alike > refusalsMax {
			t.list = slices.Delete(t.list, i, i+1)
			return
		}
	}
}

func (t *refusals) expireLocked() {
	t.list = slices.DeleteFunc(t.list, func(r Refusal) bool { return time.Since(r.Last) > refusalFor })
}

// forget is called when a login has succeeded.
func (t *refusals) forget(l *login.Result) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.list = slices.DeleteFunc(t.list, func(r Refusal) bool {
		return r.Initiator == l.InitiatorName && (r.Target == l.TargetName || r.Status == login.StatusSuccess)
	})
}

// Refusals returns the logins that were refused recently, and have not succeeded since.
func (p *Portal) Refusals() []Refusal {
	p.refusals.mu.Lock()
	p.refusals.expireLocked()
	out := slices.Clone(p.refusals.list)
	p.refusals.mu.Unlock()
	for i := range out {
		out[i].HasAccess = p.registry.Lists(out[i].Target, out[i].Initiator) // it may have changed
	}
	return out
}
