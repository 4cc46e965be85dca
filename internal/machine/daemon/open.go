package daemon

import (
	"fmt"
	"net"

	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Access is the setting of the roles that accept calls from other daemons and from administrators.
type Access struct {
	// Open admits other machines while this one has no certificate. Everybody who reaches the port then has all rights.
	Open bool `yaml:"open"`
}

func (a *Access) access() *Access { return a }

// accessOf returns the Access of a configuration, or nil for a gateway.
func accessOf(cfg Config) *Access {
	if c, ok := cfg.(interface{ access() *Access }); ok {
		return c.access()
	}
	return nil
}

// SetOpen sets Access.Open, if the role has it.
func SetOpen(cfg Config, open bool) {
	if a := accessOf(cfg); a != nil {
		a.Open = open
	}
}

// localUntilJoined reports whether a daemon refuses other machines as long as its own has no certificate.
func localUntilJoined(cfg Config) bool {
	a := accessOf(cfg)
	return a != nil && !a.Open
}

// localOnlyNote returns a note if a daemon listens on the network, but would refuse other machines now. Otherwise it returns "".
func localOnlyNote(cfg Config) string {
	m := cfg.member()
	host, _, _ := net.SplitHostPort(m.listen)
	if !localUntilJoined(cfg) || network.IsLoopback(host) {
		return ""
	}
	if id, err := trust.OpenAnonymous(cfg.Base().IdentityDir); err != nil || len(id.State().GetAuthorities()) > 0 {
		return ""
	}
	return fmt.Sprintf("%s refuses other machines until this one has a certificate (ashlar cluster init, ashlar machine join). "+
		"In a cluster without certificates, set open: true, which admits everybody", m.listen)
}
