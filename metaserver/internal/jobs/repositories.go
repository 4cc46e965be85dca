package jobs

import (
	"cmp"
	"context"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
)

// Repository is a repository without its secrets. The caller must not modify it.
type Repository struct {
	Name        string `json:"name"`
	ID          string `json:"id"`
	URL         string `json:"url"`
	ReadOnly    bool   `json:"read_only,omitempty"`
	AddedUnixMs int64  `json:"added_unix_ms"`
	// ScrubDays is as in metav1.RepositoryScrub, or nil for the default.
	ScrubDays *uint32 `json:"scrub_days,omitempty"`
}

// repository is the record of a repository. It is replaced, never modified.
type repository struct {
	Repository
	Endpoint   string `json:"endpoint,omitempty"`
	Region     string `json:"region,omitempty"`
	Addressing string `json:"addressing,omitempty"`
	CA         []byte `json:"ca,omitempty"`
	// Sealed is the whole RepositoryAccess. Whoever can only write to etcd therefore cannot redirect the credentials.
	Sealed []byte `json:"sealed"`
	// Format is the format that a worker has last found. 0 means 1.
	Format uint32 `json:"format,omitempty"`
	// Call identifies the call that added the repository, and Created is its result.
	Call    string `json:"call,omitempty"`
	Created bool   `json:"created,omitempty"`

	// access is nil if Sealed cannot be opened.
	access *metav1.RepositoryAccess
	// warnings are from the call that has added or last updated it. They are not stored.
	warnings []string
}

func (r *repository) place() string { return "repository\x00" + r.Name + "\x00" + r.ID }

// sealError says how to replace secrets that cannot be opened.
func (r *repository) sealError() error {
	flags := "--key-file FILE"
	if !isDirectory(r.URL) {
		flags += " --credentials-file FILE"
	}
	return apierr.New(apierr.Precondition, "the secrets of repository %s were encrypted with another seal key: give this metaserver the seal-key-file "+
		"of the others. If that key is lost, run ashlar repository update %s %s", r.Name, names.Shell(r.Name), flags)
}

func isDirectory(url string) bool { return strings.HasPrefix(url, "/") }

// trouble is the last failure of a repository, and since when it has been failing.
type trouble struct {
	text  string
	since time.Time
	// write means that a write has failed, so a successful read does not end the trouble.
	write bool
}

// RepositoryHooks let another package take part in the changes of repositories. Each function may be nil.
type RepositoryHooks struct {
	// Changed is called after a repository was added or updated. It must not block.
	Changed func(r *Repository)
	// Remove is called with the turn held. It refuses the removal, or adds a few changes of its own to x.
	Remove func(x *metastore.Tx, r *Repository) error
	// Describe completes the message of a repository. It is called without any lock of this package.
	Describe func(m *metav1.Repository)
	// Listed returns the backups that a new location must have, sorted by family. The turn may be held.
	Listed func(repository string) []Listed
}

// Repositories holds the repositories.
type Repositories struct {
	e     *Engine
	hooks []RepositoryHooks
	// all, troubles and owners are guarded by the Engine's lock.
	all      map[string]*repository
	troubles map[string]trouble
	// owners is keyed by the id of the repository.
	owners map[string]*owner
}

func (rs *Repositories) load(ctx context.Context) error {
	rs.troubles = map[string]trouble{}
	return metastore.LoadAll(ctx, rs.e.o.Store, repositoryTable, func(_ string, r *repository) error {
		rs.all[r.Name] = r
		if rs.e.o.Sealer != nil {
			access := &metav1.RepositoryAccess{}
			if text, err := rs.e.o.Sealer.Open(r.Sealed, r.place()); err == nil && proto.Unmarshal([]byte(text), access) == nil {
				r.access = access
			}
		}
		if r.access == nil {
			rs.failedLocked(r.Name, true, r.sealError().Error())
		}
		return nil
	})
}

// Hook adds hooks. It must be called before the Engine is shared.
func (rs *Repositories) Hook(h RepositoryHooks) { rs.hooks = append(rs.hooks, h) }

func (rs *Repositories) find(name string, write bool) (*repository, error) {
	all := rs.records()
	var found *repository
	var list []string
	for _, r := range all {
		list = append(list, r.Name)
		if r.Name == name || name == "" && len(all) == 1 {
			found = r
		}
	}
	switch {
	case len(all) == 0:
		return nil, apierr.New(apierr.NotFound, "the cluster has no repository: add one with ashlar repository add")
	case found == nil && name == "":
		return nil, apierr.New(apierr.Invalid, "the cluster has several repositories (%s): choose one with --repository", strings.Join(list, ", "))
	case found == nil:
		return nil, apierr.New(apierr.NotFound, "there is no repository %.80q: the cluster has %s", name, strings.Join(list, ", "))
	case write && found.ReadOnly:
		return nil, apierr.New(apierr.Precondition, "repository %s is read-only in this cluster: to write to it, run ashlar repository update %s --read-only=false",
			found.Name, names.Shell(found.Name))
	case write && rs.NeedsClaim(&found.Repository):
		return nil, rs.claimError(&found.Repository)
	}
	return found, nil
}

// records returns all repositories, sorted by name.
func (rs *Repositories) records() []*repository {
	rs.e.mu.Lock()
	defer rs.e.mu.Unlock()
	return sorted(rs.all)
}

func public(r *repository, err error) (*Repository, error) {
	if err != nil {
		return nil, err
	}
	return &r.Repository, nil
}

// Find returns a repository. The empty name selects the only one.
func (rs *Repositories) Find(name string) (*Repository, error) { return public(rs.find(name, false)) }

// FindWritable is like Find, but fails for a repository that is read-only, or needs a claim.
func (rs *Repositories) FindWritable(name string) (*Repository, error) {
	return public(rs.find(name, true))
}

// Access returns the name and the secrets of the repository with an id. The caller must not modify them.
func (rs *Repositories) Access(id string) (name string, access *metav1.RepositoryAccess, err error) {
	for _, r := range rs.records() {
		switch {
		case r.ID != id:
		case r.access == nil:
			return "", nil, r.sealError()
		default:
			return r.Name, r.access, nil
		}
	}
	return "", nil, apierr.New(apierr.NotFound, "the repository has been removed: see ashlar repository list")
}

// All returns the repositories, sorted by name.
func (rs *Repositories) All() []*Repository {
	var out []*Repository
	for _, r := range rs.records() {
		out = append(out, &r.Repository)
	}
	return out
}

// Messages returns the repositories with their last errors, sorted by name.
func (rs *Repositories) Messages() []*metav1.Repository {
	var out []*metav1.Repository
	for _, r := range rs.records() {
		out = append(out, rs.message(r))
	}
	return out
}

func (rs *Repositories) message(r *repository) *metav1.Repository {
	m := &metav1.Repository{Name: r.Name, Id: r.ID, Url: r.URL, Endpoint: r.Endpoint, Region: r.Region, ReadOnly: r.ReadOnly, AddedUnixMs: r.AddedUnixMs}
	m.Format = max(r.Format, 1)
	m.RecoveryKeyOpens = rs.storesKey(r)
	m.Error, _ = rs.Trouble(r.Name)
	m.NeedsClaim = rs.NeedsClaim(&r.Repository)
	if m.GetNeedsClaim() {
		m.Error = cmp.Or(m.GetError(), rs.claimError(&r.Repository).Error())
	}
	for _, h := range rs.hooks {
		if h.Describe != nil {
			h.Describe(m)
		}
	}
	return m
}

// Trouble returns why the last access to a repository failed, or "", and since when accesses have failed in this term.
func (rs *Repositories) Trouble(name string) (text string, since time.Time) {
	rs.e.mu.Lock()
	defer rs.e.mu.Unlock()
	return rs.troubles[name].text, rs.troubles[name].since
}

func (rs *Repositories) failedLocked(name string, write bool, text string) {
	t, ok := rs.troubles[name]
	if !ok {
		t.since = rs.e.o.Now()
	}
	rs.troubles[name] = trouble{text: text, since: t.since, write: write || t.write}
}

func (rs *Repositories) reachedLocked(name string, write bool) {
	if write || !rs.troubles[name].write {
		delete(rs.troubles, name)
	}
}
