package portal

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/login"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/target"
	"github.com/ashlar-storage/ashlar/storage/iscsiname"
)

// chapEntry returns an access entry for the CHAP user u.
func chapEntry(initiator, secret string) target.Access {
	credentials := &login.Credentials{User: "u", Secrets: []login.Secret{login.Secret(secret)}}
	return target.Access{Initiator: initiator, Auth: login.Auth{Initiator: credentials}}
}

// addTarget adds a target that sorts before testTarget, and returns its name.
func addTarget(c *target.Config, entry target.Access) string {
	name := fmt.Sprintf("iqn.2001-04.com.example:%04d", len(c.Targets))
	c.Targets = append(c.Targets, target.Target{Name: name, Access: []target.Access{entry}})
	return name
}

// chapLogin logs in as the CHAP user u, to a target or, if that is empty, for discovery. It closes the connection.
func chapLogin(t *testing.T, p *Portal, name, to, secret string, more ...string) login.Status {
	t.Helper()
	i := dial(t, p)
	defer i.nc.Close() //nolint:errcheck // the login is over
	first := []string{"InitiatorName=" + name, "AuthMethod=CHAP", "SessionType=Discovery"}
	if to != "" {
		first = []string{"InitiatorName=" + name, "AuthMethod=CHAP", "TargetName=" + to}
	}
	s, _ := i.security(false, first...)
	if s != login.StatusSuccess {
		return s
	}
	s, challenge := i.security(false, "CHAP_A=5")
	if s != login.StatusSuccess {
		return s
	}
	s, _ = i.security(true, append(more, "CHAP_N=u", "CHAP_R="+responseTo(t, challenge, secret))...)
	return s
}

// TestDiscoveryWithManySecrets: valid credentials pass, however many others the initiator could use.
func TestDiscoveryWithManySecrets(t *testing.T) {
	const each = 200
	p := guarded(t, nil, func(c *target.Config) {
		for n := range each {
			addTarget(c, chapEntry(target.AnyInitiator, fmt.Sprint("for-any-host-", n)))
			addTarget(c, chapEntry(testInitiator, fmt.Sprint("for-one-host-", n)))
		}
	})
	for _, secret := range []string{guardSecret, "for-any-host-0", fmt.Sprint("for-any-host-", each-1), fmt.Sprint("for-one-host-", each-1)} {
		if s := chapLogin(t, p, testInitiator, "", secret); s != login.StatusSuccess {
			t.Errorf("with %s: %v", secret, s)
		}
	}
	if s := chapLogin(t, p, testInitiator+".other", "", "for-one-host-0"); s != login.StatusAuthenticationFailure {
		t.Errorf("with the secret of another initiator: %v", s)
	}
}

// TestMutualDiscovery: an entry with the same secret and no mutual credentials does not hide the one that has them.
func TestMutualDiscovery(t *testing.T) {
	p := guarded(t, nil, func(c *target.Config) { addTarget(c, chapEntry(testInitiator, guardSecret)) })
	if s := chapLogin(t, p, testInitiator, "", guardSecret, "CHAP_I=1", "CHAP_C=0x"+strings.Repeat("ab", 16)); s != login.StatusSuccess {
		t.Error(s)
	}
}

// TestWildcardOmitsVolumeNames: a name that belongs to a volume neither finds nor uses a target that allows any initiator.
func TestWildcardOmitsVolumeNames(t *testing.T) {
	const name = iscsiname.VolumePrefix + "60.0"
	var own, wildcard string
	p := guarded(t, nil, func(c *target.Config) {
		own = addTarget(c, chapEntry(name, guardSecret))
		wildcard = addTarget(c, chapEntry(target.AnyInitiator, guardSecret))
	})
	if s := chapLogin(t, p, name, wildcard, guardSecret); s != login.StatusAuthorizationFailure {
		t.Errorf("login: %v", s)
	}
	if found := p.registry.Targets(name, ""); len(found) != 1 || found[0].Name != own {
		t.Errorf("discovery finds %v", found)
	}
}
