package portal

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/login"
)

// refusedFor is how long a portal keeps reporting that it refused a host at a limit. Hosts retry within seconds.
const refusedFor = time.Minute

// refused records the last refusal at a limit.
type refused struct {
	sync.Mutex
	at  time.Time
	why string
}

// refuse records that a host was refused at a limit.
func (p *Portal) refuse(format string, args ...any) {
	p.refused.Lock()
	defer p.refused.Unlock()
	p.refused.at = time.Now()
	p.refused.why = fmt.Sprintf(format, args...)
}

// refuseLogin records a login that failed with err, if a limit was the cause.
func (p *Portal) refuseLogin(err error) {
	if s, ok := errors.AsType[*login.StatusError](err); ok && s.Status == login.StatusOutOfResources {
		p.refuse("%s", s.Detail)
	}
}

// Refusing returns the limit at which the portal refused a host within the last minute, or "".
func (p *Portal) Refusing() string {
	p.refused.Lock()
	defer p.refused.Unlock()
	if p.refused.at.IsZero() || time.Since(p.refused.at) > refusedFor {
		return ""
	}
	return p.refused.why
}
