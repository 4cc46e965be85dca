package auth

import (
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// graceLife is the time that machines have to renew their expired certificates after a long outage.
const graceLife = 14 * 24 * time.Hour

// Grace is a period in which all machines accept certificates that expired while the cluster was off, or because all
// clocks jumped ahead. Without it the first machine to renew would reject the others, which could then never renew.
//
// The period also has a start time, so one that was granted under a wrong clock no longer applies once the clock is
// corrected.
type Grace struct {
	// ExpiredAfterUnixMs is the last time at which the cluster is known to have run. Earlier expiries stay in force.
	ExpiredAfterUnixMs int64 `json:"expired_after_unix_ms"`
	FromUnixMs         int64 `json:"from_unix_ms"`
	UntilUnixMs        int64 `json:"until_unix_ms"`
}

func (g *Grace) active(now time.Time) bool {
	return g != nil && g.FromUnixMs <= now.UnixMilli() && now.UnixMilli() < g.UntilUnixMs
}

// extend returns until when a certificate with the given expiry is accepted.
func (g *Grace) extend(expiresUnixMs int64, now time.Time) int64 {
	if g.active(now) && expiresUnixMs > g.ExpiredAfterUnixMs {
		return max(expiresUnixMs, g.UntilUnixMs)
	}
	return expiresUnixMs
}

// graceDue returns the Grace that s lacks, or nil. One is due while the certificate of this machine is overdue, and
// the metaserver therefore accepts expired certificates anyway.
func (c *Credentials) graceDue(s *State) *Grace {
	now, ends := c.o.Now(), c.o.CertificateEnd()
	signed := ends.Add(-trust.Life)
	if s.Access == AccessOpen || ends.IsZero() || now.Sub(signed) < trust.OverdueAfter-clockMax || s.Grace.active(now) {
		return nil
	}
	return &Grace{signed.UnixMilli(), now.Add(-clockMax).UnixMilli(), now.Add(graceLife).UnixMilli()}
}

// grantGrace stores a Grace that is due.
func (c *Credentials) grantGrace(ctx context.Context) error {
	if c.graceDue(c.State()) == nil {
		return nil
	}
	return c.update(ctx, func(x *metastore.Tx) error {
		s := c.State().next(time.Time{}) // the clock may be wrong, so it must not raise the revision
		s.Grace = c.graceDue(s)
		if s.Grace != nil {
			c.o.Log.Warn("the cluster was off for months, or the clock has jumped ahead: expired certificates are accepted for a grace period",
				zap.Time("until", time.UnixMilli(s.Grace.UntilUnixMs)))
			c.put(x, s)
		}
		return nil
	})
}
