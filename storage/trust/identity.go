package trust

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// Identity holds this machine's certificate or a user's token, and the state needed to verify peers. A nil Identity has
// neither, and all its connections are plaintext. It is safe for concurrent use.
type Identity struct {
	dir   string
	role  Role // empty: the certificate is not read
	log   *zap.Logger
	token string
	known atomic.Pointer[known]
	// met is the SHA-256 of the authority of the last server that an invited caller has trusted.
	met      atomic.Pointer[[sha256.Size]byte]
	turns    turns
	conns    conns
	refusals refusals
	stored   storedAddresses
	// local is set by LocalUntilJoined.
	local atomic.Bool
	// private is set if the directory has privateFile.
	private bool
	// clock is set by SetClock.
	clock func() time.Time
	// dialer is set by SetDialer.
	dialer func(ctx context.Context, d *net.Dialer, address string) (net.Conn, error)

	mu   sync.Mutex // serializes changes to known and to the files
	seen stamps     // of the files that known was read from
}

func newIdentity(k *known, log *zap.Logger) *Identity {
	i := &Identity{log: cmp.Or(log, zap.NewNop()), turns: make(turns, 1)}
	i.known.Store(k)
	return i
}

// SetClock replaces the clock of the machine, for a test that runs several in one process. Call it before any other method.
func (i *Identity) SetClock(now func() time.Time) { i.clock = now }

// Now returns the time on this machine.
func (i *Identity) Now() time.Time {
	if i == nil || i.clock == nil {
		return time.Now()
	}
	return i.clock()
}

// Open returns the Identity of a daemon with the given role. If the files are missing, it has no certificate until
// Reload finds them. A certificate without the role is not used. If dir is empty, Open returns a nil Identity.
func Open(dir string, role Role, log *zap.Logger) (*Identity, error) {
	if dir == "" {
		return nil, nil //nolint:nilnil // a nil Identity is usable
	}
	i := newIdentity(nothing, log)
	i.dir, i.role = dir, role
	i.private = isPrivate(dir)
	return i, i.Reload()
}

// Unjoined returns the Identity of a daemon that never gets a certificate. Unlike a nil one, it supports LocalUntilJoined.
func Unjoined(log *zap.Logger) *Identity { return newIdentity(nothing, log) }

// OpenAnonymous returns an Identity that verifies the cluster of the machine, but presents no certificate. It needs only
// the files that every user can read.
func OpenAnonymous(dir string) (*Identity, error) { return Open(dir, "", nil) }

// Anonymous returns an Identity that verifies the same cluster as i, but presents neither a certificate nor a token.
func (i *Identity) Anonymous() (*Identity, error) {
	if pin := i.now().pin; pin != nil {
		return Invited(&Invitation{Authority: *pin}), nil
	}
	return OpenAnonymous(i.Dir())
}

// Invited returns the Identity of a machine that has only an invitation. It connects only to the invitation's cluster.
func Invited(v *Invitation) *Identity {
	return newIdentity(&known{state: &metav1.TrustState{Access: metav1.Access_ACCESS_CLOSED}, pin: &v.Authority}, nil)
}

// User is Invited for a user. Each call carries the secret of the invitation as its token.
func User(v *Invitation) *Identity {
	i := Invited(v)
	i.token = v.Secret
	return i
}

// Pin makes an Identity from Invited or User expect another authority, and closes the connections that were verified with
// the previous one. It does nothing for other identities.
func (i *Identity) Pin(authority [sha256.Size]byte) {
	if old := i.now(); old.pin != nil && *old.pin != authority {
		i.mu.Lock()
		defer i.mu.Unlock()
		i.take(&known{state: old.state, pin: &authority})
	}
}

// Met returns the SHA-256 of the cluster's current authority, or nil before a user's first connection.
func (i *Identity) Met() *[sha256.Size]byte { return i.met.Load() }

func (i *Identity) now() *known {
	if i == nil {
		return nothing
	}
	return i.known.Load()
}

// Dir returns the directory with the files, empty without one.
func (i *Identity) Dir() string {
	if i == nil {
		return ""
	}
	return i.dir
}

// State returns the cluster's trust state as this machine knows it. The caller must not modify it.
func (i *Identity) State() *metav1.TrustState { return i.now().state }

// Machine returns this machine, the zero value without a certificate.
func (i *Identity) Machine() Machine { return i.now().machine() }

// Holder returns the machine that the certificate on disk names, even if it lacks the role of this daemon.
func (i *Identity) Holder() Machine {
	k := i.now()
	if k.unused.ID != "" {
		return k.unused
	}
	return k.machine()
}

// Expires returns when this machine's certificate expires, or the zero time if it has none.
func (i *Identity) Expires() time.Time {
	if c := i.now().certificate; c != nil {
		return c.Leaf.NotAfter
	}
	return time.Time{}
}

// Certified reports whether this machine has a certificate that the current state has not revoked.
func (i *Identity) Certified() bool {
	k := i.now()
	return k.certificate != nil && !k.revoked(k.certificate.Leaf)
}

// Reload reads the files again if they have changed.
func (i *Identity) Reload() error {
	if i.Dir() == "" {
		return nil
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.reloadLocked()
}

// refresh reloads before a new connection, because another process on this machine may have just changed the files. It
// does not wait for a goroutine that is using the disk. Errors are left for Follow to log.
func (i *Identity) refresh() {
	if i.Dir() != "" && i.mu.TryLock() {
		defer i.mu.Unlock()
		_ = i.reloadLocked()
	}
}

func (i *Identity) reloadLocked() error {
	seen, err := stamp(i.dir)
	if err != nil || seen == i.seen || seen == (stamps{}) {
		return err
	}
	k, err := read(i.dir, i.role != "")
	if err != nil {
		return err
	}
	i.seen = seen
	old := i.now()
	switch m := k.machine(); {
	case k.certificate == nil:
		i.log.Warn("this machine has lost " + machineFile + ": " + rejoinHint)
	case !m.Runs(i.role):
		i.log.Warn("the certificate of this machine lacks the role of this daemon, and is not used: join the machine again, with a token that has the role",
			zap.Any("role", i.role), zap.Any("roles", m.Roles))
		k.certificate = nil
		k.unused = m
	}
	k.certificate = cmp.Or(k.certificate, old.certificate)
	if later(old.state, k.state) { // the file could not be written
		k.state, k.authorities = old.state, old.authorities
	}
	i.take(k)
	return nil
}

// later reports whether a is a later state of the same cluster as b.
func later(a, b *metav1.TrustState) bool {
	return a.GetRevision() > b.GetRevision() && bytes.Equal(a.GetClusterId(), b.GetClusterId())
}

// Learn applies a later state of this machine's cluster, and saves it. The state takes effect even if saving fails.
func (i *Identity) Learn(s *metav1.TrustState) error {
	if i == nil {
		return nil
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	old := i.now()
	if !old.trusts() || !later(s, old.state) {
		return nil
	}
	k, err := newKnown(s, old.certificate)
	if err != nil {
		return err
	}
	k.unused = old.unused
	i.take(k)
	return locked(i.dir, func(dir *node) error { return saveState(dir, s) })
}

// take makes k the current state, and closes the connections that k would treat differently. The caller holds mu.
func (i *Identity) take(k *known) {
	if old := i.known.Swap(k); old.state.GetRevision() != k.state.GetRevision() {
		i.log.Info("the cluster's trust state has changed", zap.Uint64("revision", k.state.GetRevision()), zap.Stringer("access", k.state.GetAccess()),
			zap.Int("authorities", len(k.authorities)), zap.Int("removed machines", len(k.state.GetRemoved())))
	}
	now := i.Now()
	for _, c := range i.conns.all() {
		if k.ends(c, now) {
			_ = c.Close() // the error is irrelevant
		}
	}
}

// conns are the open connections of an Identity.
type conns struct {
	mu   sync.Mutex
	open map[*Conn]struct{}
}

func (s *conns) all() []*Conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.open))
}

func (s *conns) add(c *Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open == nil {
		s.open = map[*Conn]struct{}{}
	}
	s.open[c] = struct{}{}
}

func (s *conns) drop(c *Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.open, c)
}
