package portal

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/login"
)

// refusedFor is how long a portal reports that a limit has refused a host. Hosts try again after seconds.
const refusedFor = time.Minute

// refused is the last refusal because of a limit.
type refused struct {
	sync.Mutex
	at  time.Time
	why string
}

// refuse notes a host that a limit keeps out.
func (p *Portal) refuse(format string, args ...any) {
	p.refused.Lock()
	defer p.refused.Unlock()
	p.refused.at, p.refused.why = time.Now(), fmt.Sprintf(format, args...)
}

// refuseLogin notes a login that failed with err, if that was for a limit.
func (p *Portal) refuseLogin(err error) {
	if s, ok := errors.AsType[*login.StatusError](err); ok && s.Status == login.StatusOutOfResources {
		p.refuse("%s", s.Detail)
	}
}

// Refusing returns the limit at which the portal has refused a host within the last minute, empty if it has not.
func (p *Portal) Refusing() string {
	p.refused.Lock()
	defer p.refused.Unlock()
	if p.refused.at.IsZero() || time.Since(p.refused.at) > refusedFor {
		return ""
	}
	return p.refused.why
}
