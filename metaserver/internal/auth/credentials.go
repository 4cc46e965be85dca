package auth

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// Tables of the store.
const (
	stateTable      = "trust"
	stateKey        = "state"
	machineTable    = "machine"
	invitationTable = "invitation"
	userTable       = "user"
	anonymousTable  = "stranger"
	passwordTable   = "password"
	restoredTable   = "restored"
	restoredKey     = "users"
)

// Options configure Credentials.
type Options struct {
	Store *metastore.Store
	Log   *zap.Logger
	// Sealer seals authority keys and password hashes. If it is nil, neither can be created.
	Sealer *seal.Sealer
	// Level is the feature level of the term.
	Level level.Level
	// Cluster is the cluster's id.
	Cluster [16]byte
	// Changed is called after each change of the State. It must not block for long.
	Changed func(*State)
	// HasEtcd reports whether the embedded etcd runs on a machine. No metaserver can work without that machine's
	// certificate.
	HasEtcd func(machine string) bool
	// Needed reports whether a machine that is leaving still has a member of the built-in etcd. It may be nil.
	Needed func(machine string) bool
	// NeededKnown reports whether Needed knows the members yet. It may be nil.
	NeededKnown func() bool
	// Release gives up the gateways and chunkservers of a machine before its removal completes. It may be called several
	// times, and may be nil.
	Release func(ctx context.Context, machine string, chunkservers []layout.ChunkserverID) error
	// HasMajorities reports whether some chunkservers include a majority of each copyset. It may be nil.
	HasMajorities func(among func(layout.ChunkserverID) bool) bool
	// CertificateEnd returns when this machine's certificate expires, or the zero time if it has none. It may be nil.
	CertificateEnd func() time.Time
	// Local returns the id of this metaserver's machine. It may be nil.
	Local func() string
	// Now is the clock. It defaults to time.Now.
	Now func() time.Time
}

// Credentials holds the cluster's credentials during one term of the active metaserver. It is safe for concurrent use.
type Credentials struct {
	Users            *Users
	Followers        *Followers
	Rotation         *Rotation
	Removals         *Removals
	Revocations      *Revocations
	AnonymousCallers *AnonymousCallers

	o Options
	w *metastore.Writer

	mu struct {
		*sync.RWMutex // the Writer's
		state         *State
		machines      map[string]*Machine    // by id
		invitations   map[string]*invitation // by the SHA-256 of the secret
		diskKey       *DiskKey               // nil if there is none
	}
}

// Open loads the credentials from the store.
func Open(ctx context.Context, o Options) (*Credentials, error) {
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.Local == nil {
		o.Local = func() string { return "" }
	}
	if o.HasEtcd == nil {
		o.HasEtcd = func(string) bool { return false }
	}
	if o.Needed == nil {
		o.Needed = func(string) bool { return false }
	}
	if o.Release == nil {
		o.Release = func(context.Context, string, []layout.ChunkserverID) error { return nil }
	}
	if o.HasMajorities == nil {
		o.HasMajorities = func(func(layout.ChunkserverID) bool) bool { return true }
	}
	if o.CertificateEnd == nil {
		o.CertificateEnd = func() time.Time { return time.Time{} }
	}
	if o.Changed == nil {
		o.Changed = func(*State) {}
	}
	c := &Credentials{o: o, w: metastore.NewWriter(o.Store, func() {})}
	c.Users, c.Rotation = &Users{c: c}, &Rotation{c: c}
	c.Followers = &Followers{c: c, began: o.Now(), machines: map[string]map[string]report{}, readings: map[string]clockReading{}}
	c.Removals = &Removals{c: c, since: map[string]time.Time{}}
	c.Revocations = &Revocations{c: c, heard: map[Keeper]bool{}, pending: map[Keeper][]uint64{}}
	c.AnonymousCallers = &AnonymousCallers{c: c, last: map[string]int64{}, news: map[string]int64{}}
	c.mu.RWMutex, c.Users.mu.RWMutex = &c.w.RWMutex, &c.w.RWMutex
	c.mu.state = &State{}
	c.mu.machines = map[string]*Machine{}
	c.mu.invitations = map[string]*invitation{}
	c.Users.mu.users = map[string]*User{}
	err := cmp.Or(
		metastore.LoadAll(ctx, o.Store, stateTable, func(key string, v *State) error {
			if key == stateKey {
				c.mu.state = v
			}
			return nil
		}),
		metastore.LoadAll(ctx, o.Store, machineTable, func(_ string, v *Machine) error {
			c.mu.machines[v.ID] = v
			return nil
		}),
		metastore.LoadAll(ctx, o.Store, invitationTable, func(key string, v *invitation) error {
			c.mu.invitations[key] = v
			return nil
		}),
		metastore.LoadAll(ctx, o.Store, userTable, func(_ string, v *User) error {
			c.Users.mu.users[v.Name] = v
			return nil
		}),
		c.Users.loadPasswords(ctx),
		metastore.LoadAll(ctx, o.Store, diskKeyTable, func(key string, v *DiskKey) error {
			if key == diskKeyRecord {
				c.mu.diskKey = v
			}
			return nil
		}),
		metastore.LoadAll(ctx, o.Store, restoredTable, func(_ string, v *Restored) error {
			c.Users.mu.restored = v
			return nil
		}),
		metastore.LoadAll(ctx, o.Store, anonymousTable, func(address string, unixMs *int64) error {
			c.AnonymousCallers.last[address] = *unixMs
			return nil
		}),
	)
	return c, err
}

// stepEvery is the interval at which rotations and removals advance.
const stepEvery = 500 * time.Millisecond

// Run drives rotations and removals to completion, and stores anonymous callers, grace periods and expiries, until ctx is
// done or the term ends.
func (c *Credentials) Run(ctx context.Context) error {
	step := func(ctx context.Context) error {
		return errors.Join(c.encryptByDefault(ctx), c.grantGrace(ctx), c.Removals.step(ctx), c.Rotation.step(ctx),
			c.AnonymousCallers.step(ctx), c.Followers.recordMoves(ctx), c.storeExpiries(ctx), c.Revocations.step(ctx))
	}
	return metastore.Loop{
		Every: stepEvery, Step: step,
		Log: c.o.Log, Failure: "cannot store a change to the cluster's credentials, retrying",
	}.Run(ctx)
}

// SealKey returns the key that seals secrets in etcd, to pass to another metaserver. It returns nil if there is none.
func (c *Credentials) SealKey() []byte {
	if c.o.Sealer == nil {
		return nil
	}
	return c.o.Sealer.Key()
}

// State returns the current state.
func (c *Credentials) State() *State {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.mu.state
}

// Machines returns all machines, sorted by name. The caller must not modify them.
func (c *Credentials) Machines() []*Machine {
	c.mu.RLock()
	defer c.mu.RUnlock()
	out := make([]*Machine, 0, len(c.mu.machines))
	for _, m := range c.mu.machines {
		out = append(out, m)
	}
	slices.SortFunc(out, func(a, b *Machine) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID)) })
	return out
}

// update calls Writer.Update, then Options.Changed if the State has changed.
func (c *Credentials) update(ctx context.Context, f func(*metastore.Tx) error) error {
	before := c.State()
	err := c.w.Update(ctx, f)
	if s := c.State(); s != before {
		c.o.Changed(s)
	}
	return err
}

// put stores the next state.
func (c *Credentials) put(x *metastore.Tx, s *State) {
	x.Put(stateTable, stateKey, s)
	x.Apply(func() { c.mu.state = s })
}

// Settings are changes to a State. A nil field leaves its setting unchanged.
type Settings struct {
	Access      *Access
	EncryptData *bool
}

// SetTrust changes settings.
func (c *Credentials) SetTrust(ctx context.Context, want Settings) error {
	return c.update(ctx, func(x *metastore.Tx) error {
		s := c.State().next(c.o.Now())
		if s.Access == AccessOpen {
			return errOpen
		}
		before := *s
		if want.Access != nil {
			s.Access = *want.Access
			s.ClosePending = false
		}
		if want.EncryptData != nil {
			s.EncryptData = *want.EncryptData
			s.EncryptionDeclined = !s.EncryptData
		}
		if s.Access != before.Access || s.EncryptData != before.EncryptData || s.EncryptionDeclined != before.EncryptionDeclined ||
			s.ClosePending != before.ClosePending {
			c.put(x, s)
		}
		return nil
	})
}

// encryptByDefault turns EncryptData on in a cluster from before level.Safeguards, once its upgrade is finished.
func (c *Credentials) encryptByDefault(ctx context.Context) error {
	due := func() bool {
		s := c.State()
		return c.o.Store.Level() >= level.Safeguards && s.Access != AccessOpen && !s.EncryptData && !s.EncryptionDeclined
	}
	if !due() {
		return nil
	}
	return c.update(ctx, func(x *metastore.Tx) error {
		if due() {
			s := c.State().next(c.o.Now())
			s.EncryptData = true
			c.put(x, s)
			c.o.Log.Info("turning on the encryption of volume data between machines")
		}
		return nil
	})
}

// Bind records the machine on which a chunkserver runs. machine is empty if it has no certificate.
func (c *Credentials) Bind(ctx context.Context, chunkserver uint64, machine string) error {
	if s := c.State(); s.Chunkservers[chunkserver] == machine || s.Access == AccessOpen {
		return nil
	}
	return c.update(ctx, func(x *metastore.Tx) error {
		s := c.State().next(c.o.Now())
		s.Chunkservers[chunkserver] = machine
		if machine == "" || s.HasRemoved(machine) {
			delete(s.Chunkservers, chunkserver)
		}
		c.put(x, s)
		return nil
	})
}

// catchUp adopts the state on this machine's disk if the metadata is older, as after a restore. That keeps a closed
// cluster closed and removed machines out. If an authority's key was lost, it starts a rotation.
func (c *Credentials) catchUp(ctx context.Context, kept *State) error {
	return c.update(ctx, func(x *metastore.Tx) error {
		old := c.State()
		if kept.Revision <= old.Revision {
			return nil
		}
		s := kept.next(c.o.Now())
		s.EncryptionDeclined = old.EncryptionDeclined && !s.EncryptData // machines do not store it
		s.revoke(old.Revoked...)
		lost := false
		for n, a := range s.Authorities {
			at := slices.IndexFunc(old.Authorities, func(o Authority) bool { return bytes.Equal(o.Certificate, a.Certificate) })
			lost = lost || at < 0
			if at >= 0 {
				s.Authorities[n] = old.Authorities[at]
			}
		}
		if lost && c.o.Sealer != nil {
			if err := c.addAuthority(s, old); err != nil {
				return err
			}
		}
		c.o.Log.Warn("the metadata is older than this machine's trust state: adopting the local state", zap.Bool("new authority", lost))
		c.put(x, s)
		return nil
	})
}

// errOpen rejects a call that needs a certificate authority.
var errOpen = apierr.New(apierr.Precondition, "the cluster has no certificate authority yet: run ashlar cluster init as root on a metaserver's machine")
