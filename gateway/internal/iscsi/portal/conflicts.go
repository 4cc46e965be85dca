package portal

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/login"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
)

const (
	// takeoversMin is the number of takeovers of one session that counts as a conflict. A host that moves to another
	// address and back causes two.
	takeoversMin = 3
	// takeoverFor is how long the takeovers of a session are remembered after the last one.
	takeoverFor = time.Minute
	// takenOverMax bounds the sessions whose takeovers are remembered.
	takenOverMax = 1024
	// conflictsMax bounds the conflicts that are reported.
	conflictsMax = 16
)

// Conflict is an initiator name that two hosts use with the same ISID, as cloned hosts do. Each login of one host ends the
// session of the other (RFC 7143 section 6.3.5), which then logs in again.
type Conflict struct {
	Initiator string
	// Addresses are the IP addresses of the hosts, sorted.
	Addresses [2]string
}

// sessionName identifies a session across its logins.
type sessionName struct {
	initiator, target string
	isid              pdu.ISID
}

type takeover struct {
	Conflict
	count int
	last  time.Time
}

// takeovers counts the logins that replaced a session from another address. The zero value is ready to use.
type takeovers struct {
	mu       sync.Mutex
	sessions map[sessionName]takeover
}

// note records the login l from the address by, which replaces a session from the address of. It reports whether this
// starts a conflict.
func (t *takeovers) note(l *login.Result, of, by string, now time.Time) bool {
	if of == by {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.expireLocked(now)
	name := sessionName{l.InitiatorName, l.TargetName, l.ISID}
	was, known := t.sessions[name]
	if !known && len(t.sessions) >= takenOverMax {
		return false
	}
	if t.sessions == nil {
		t.sessions = map[sessionName]takeover{}
	}
	t.sessions[name] = takeover{Conflict{l.InitiatorName, [2]string{min(of, by), max(of, by)}}, was.count + 1, now}
	return was.count+1 == takeoversMin
}

func (t *takeovers) expireLocked(now time.Time) {
	maps.DeleteFunc(t.sessions, func(_ sessionName, o takeover) bool { return now.Sub(o.last) > takeoverFor })
}

// conflicts returns one conflict for each initiator name, sorted by name.
func (t *takeovers) conflicts(now time.Time) (out []Conflict) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.expireLocked(now)
	for _, o := range t.sessions {
		if o.count >= takeoversMin {
			out = append(out, o.Conflict)
		}
	}
	slices.SortFunc(out, func(a, b Conflict) int {
		return cmp.Or(cmp.Compare(a.Initiator, b.Initiator), slices.Compare(a.Addresses[:], b.Addresses[:]))
	})
	out = slices.CompactFunc(out, func(a, b Conflict) bool { return a.Initiator == b.Initiator })
	return out[:min(len(out), conflictsMax)]
}

// noteTakeover counts a login on c that replaces the session old, which may be nil.
func (c *conn) noteTakeover(old *runner, l *login.Result) {
	if old != nil && c.p.takeovers.note(l, old.host, c.host, time.Now()) {
		c.log.Warn("two hosts use the same initiator name and keep ending each other's session: give each host its own name",
			zap.String("initiator", l.InitiatorName), zap.String("other", old.host))
	}
}

// Conflicts returns the initiator names for which two hosts have competed within the last minute.
func (p *Portal) Conflicts() []Conflict { return p.takeovers.conflicts(time.Now()) }
