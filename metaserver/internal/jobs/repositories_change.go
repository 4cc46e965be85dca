package jobs

import (
	"cmp"
	"context"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
)

// Limits of repositories.
const (
	repositoriesMax = 16
	scrubDaysMax    = 3650
	// keySize is the size of a repository's key, and accessMax limits all its settings, in bytes.
	keySize, accessMax = 32, 256 << 10
)

func (rs *Repositories) checkAccess(a *metav1.RepositoryAccess) error {
	switch {
	case rs.e.o.Sealer == nil:
		return apierr.New(apierr.Precondition, "the metaserver has no key to encrypt the secrets of a repository: set seal-key-file in its configuration")
	case len(a.GetKey()) != keySize && len(a.GetRecoverySecrets()) == 0:
		return apierr.New(apierr.Invalid, "the key of a repository must have %d bytes, but this one has %d", keySize, len(a.GetKey()))
	case proto.Size(a) > accessMax:
		return apierr.New(apierr.Invalid, "the settings of a repository may have %d KiB: give only the certificate of the server's authority", accessMax>>10)
	}
	c := bucket.Config{
		URL: a.GetUrl(), Endpoint: a.GetEndpoint(), Region: a.GetRegion(), Addressing: a.GetAddressing(), CAPEM: a.GetCaPem(), ProxySecret: a.GetProxySecret(),
		AccessKeyID: a.GetAccessKeyId(), AccessKeySecret: a.GetAccessKeySecret(),
	}
	if err := c.Validate(); err != nil {
		return apierr.New(apierr.Invalid, "%v", err)
	}
	return names.Printable("the location", a.GetUrl()+a.GetEndpoint()+a.GetRegion())
}

// checkAdd returns the error with which Add would reject a request without asking a worker.
func (rs *Repositories) checkAdd(q *metav1.AddRepositoryRequest) error {
	if err := cmp.Or(names.Repository(q.GetName()), rs.checkAccess(q.GetAccess()), checkNewFormat(q.GetFormat())); err != nil {
		return err
	}
	all := rs.records()
	for _, r := range all {
		switch a := q.GetAccess(); {
		case r.Name == q.GetName():
			return apierr.New(apierr.Exists, "repository %s already exists: choose another name, or change it with ashlar repository update", r.Name)
		case r.isAt(a):
			return alreadyAdded(a.GetUrl(), r)
		}
	}
	if len(all) >= repositoriesMax {
		return apierr.New(apierr.Exhausted, "the cluster has %d repositories, which is the limit: remove one first", len(all))
	}
	return nil
}

func alreadyAdded(url string, r *repository) error {
	return apierr.New(apierr.Exists, "the repository at %s has already been added as %s: use that name", url, r.Name)
}

// Add adds a repository after a worker has opened or created it. call identifies the call across its attempts.
func (rs *Repositories) Add(ctx context.Context, q *metav1.AddRepositoryRequest, call string) (*metav1.Repository, error) {
	r, err := rs.find(q.GetName(), false)
	if err != nil || call == "" || r.Call != call {
		if r, err = rs.add(ctx, q, call); err != nil {
			return nil, err
		}
	}
	m := rs.message(r)
	m.Created = r.Created
	m.Warnings = r.warnings
	return m, nil
}

func (rs *Repositories) add(ctx context.Context, q *metav1.AddRepositoryRequest, call string) (*repository, error) {
	if err := rs.checkAdd(q); err != nil {
		return nil, err
	}
	r := withAccess(Repository{Name: q.GetName(), ReadOnly: q.GetReadOnly(), AddedUnixMs: rs.e.o.Now().UnixMilli()}, q.GetAccess())
	if err := rs.recoverKey(ctx, r); err != nil {
		return nil, err
	}
	create := !q.GetExisting() && !q.GetReadOnly()
	refuse := !q.GetReadOnly() && rs.refusesSystemDisk(q.GetForce())
	// A directory that only some workers see must not be created again by another one.
	opened, err := rs.openToWrite(ctx, r, &metav1.OpenWork{Create: create && !isDirectory(r.URL), Format: repositoryFormat, RefuseSystemDisk: refuse}, false)
	if create && isDirectory(r.URL) && FailureOf(err) == metav1.FailureKind_FAILURE_KIND_NO_REPOSITORY {
		opened, err = rs.openToWrite(ctx, r, &metav1.OpenWork{Create: true, Format: repositoryFormat, RefuseSystemDisk: refuse}, false)
	}
	switch kind := FailureOf(err); {
	case kind == metav1.FailureKind_FAILURE_KIND_NO_REPOSITORY && !create:
		return nil, apierr.New(apierr.NotFound, "%v", err)
	case kind == metav1.FailureKind_FAILURE_KIND_WRONG_KEY:
		return nil, apierr.New(apierr.Exists, "%v", err)
	case err != nil:
		return nil, err
	}
	next := *r
	next.ID = opened.GetRepositoryId()
	next.Created = opened.GetCreated()
	next.Format = opened.GetRepositoryFormat()
	next.Call = call
	next.warnings = opened.GetWarnings()
	return &next, rs.store(ctx, &next, func() error {
		for _, other := range rs.records() {
			if other.ID == next.ID && other.Name != next.Name {
				return alreadyAdded(next.URL, other)
			}
		}
		return rs.checkAdd(q)
	})
}

func (rs *Repositories) refusesSystemDisk(force bool) bool {
	return !force && rs.e.o.Installed != nil && rs.e.o.Installed()
}

func withAccess(r Repository, a *metav1.RepositoryAccess) *repository {
	r.URL = a.GetUrl()
	return &repository{Repository: r, Endpoint: a.GetEndpoint(), Region: a.GetRegion(), Addressing: a.GetAddressing(), CA: a.GetCaPem(), access: a}
}

// open lets a worker open a repository that is not stored yet.
func (rs *Repositories) open(ctx context.Context, r *repository, work *metav1.OpenWork) (*metav1.WorkResult, error) {
	work.Write = !r.ReadOnly
	opened, err := rs.e.ask(ctx, r, &metav1.WorkSpec{Work: &metav1.WorkSpec_Open{Open: work}})
	switch id := opened.GetRepositoryId(); {
	case err != nil:
		return nil, err
	case id == "" || id != names.Clean(id, textMax):
		return nil, apierr.New(apierr.Precondition, "the repository at %s has no valid id", r.URL)
	case r.ID != "" && id != r.ID:
		return nil, apierr.New(apierr.Precondition, "%s holds another repository than %s: add it under a new name with ashlar repository add", r.URL, r.Name)
	}
	return opened, nil
}

// store seals and stores a repository, unless check fails while the turn is held.
func (rs *Repositories) store(ctx context.Context, r *repository, check func() error) error {
	text, err := proto.Marshal(r.access)
	if err != nil {
		return err
	}
	r.Sealed = rs.e.o.Sealer.Seal(string(text), r.place())
	err = rs.e.o.Writer.Update(ctx, func(x *metastore.Tx) error {
		x.Put(repositoryTable, r.Name, r)
		rs.e.apply(x, func() {
			rs.all[r.Name] = r
			delete(rs.troubles, r.Name)
			for _, s := range rs.e.mu.jobs {
				if s.job.Repository == r.Name {
					clear(s.avoid)
					clear(s.declined)
				}
			}
		})
		return check()
	})
	for _, h := range rs.hooks {
		if err == nil && h.Changed != nil {
			h.Changed(&r.Repository)
		}
	}
	return err
}

// merged returns the settings of a repository with those of change that are not empty.
func (r *repository) merged(change *metav1.RepositoryAccess) *metav1.RepositoryAccess {
	a := proto.CloneOf(r.access)
	if a == nil {
		a = &metav1.RepositoryAccess{Url: r.URL, Endpoint: r.Endpoint, Region: r.Region, Addressing: r.Addressing, CaPem: r.CA}
	}
	if isDirectory(change.GetUrl()) { // the repository may have been copied out of its bucket
		a = &metav1.RepositoryAccess{Key: a.GetKey()}
	}
	if change != nil {
		proto.Merge(a, change)
	}
	return a
}

// Update changes the settings of a repository after a worker has found the same repository with them and, at a new
// location, all its backups.
func (rs *Repositories) Update(ctx context.Context, q *metav1.UpdateRepositoryRequest) (*metav1.Repository, error) {
	old, err := rs.find(q.GetName(), false)
	if err != nil {
		return nil, err
	}
	if old.access == nil && len(q.GetAccess().GetKey()) == 0 && len(q.GetAccess().GetRecoverySecrets()) == 0 {
		return nil, old.sealError()
	}
	r := withAccess(old.Repository, old.merged(q.GetAccess()))
	r.Call, r.Created = old.Call, old.Created
	r.Format = old.Format
	if q.ReadOnly != nil {
		r.ReadOnly = q.GetReadOnly()
	}
	if q.GetClaim() && r.ReadOnly {
		return nil, apierr.New(apierr.Precondition, "repository %s is read-only in this cluster: to claim it, add --read-only=false", r.Name)
	}
	if q.GetScrubDays() > scrubDaysMax {
		return nil, apierr.New(apierr.Invalid, "a scrub may take at most %d days: to turn it off, specify 0", scrubDaysMax)
	}
	r.ScrubDays = cmp.Or(q.ScrubDays, r.ScrubDays)
	if err := cmp.Or(rs.checkAccess(r.access), checkUpgrade(r, q.GetFormat())); err != nil {
		return nil, err
	}
	if err := rs.recoverKey(ctx, r); err != nil {
		return nil, err
	}
	moves := !old.isAt(r.access)
	recheck := func() error { return nil }
	if moves {
		if recheck, err = rs.checkCopy(ctx, r); err != nil {
			return nil, err
		}
	}
	if !r.ReadOnly || !proto.Equal(r.access, old.access) { // writes can be stopped while the repository is unreachable
		probe := *r
		opened, err := rs.openToWrite(ctx, &probe, &metav1.OpenWork{
			Create: !r.ReadOnly, Format: repositoryFormat, Upgrade: q.GetFormat() == repositoryFormat,
			RefuseSystemDisk: moves && rs.refusesSystemDisk(q.GetForce()),
		}, q.GetClaim())
		if err != nil {
			return nil, err
		}
		r.Format = opened.GetRepositoryFormat()
		r.warnings = opened.GetWarnings()
	}
	err = rs.store(ctx, r, func() error {
		if now, _ := rs.find(old.Name, false); now != old { // nil if it was removed
			return apierr.New(apierr.Precondition, "repository %s was changed or removed meanwhile: try again", old.Name)
		}
		return cmp.Or(recheck(), rs.checkUnused(r.Name, func(k *Kind) bool { return r.ReadOnly && k != nil && k.Writes }))
	})
	if err != nil {
		return nil, err
	}
	m := rs.message(r)
	m.Warnings = r.warnings
	return m, nil
}

// checkUnused fails if a job of the selected kinds uses a repository.
func (rs *Repositories) checkUnused(name string, selected func(*Kind) bool) error {
	for _, j := range rs.e.Jobs() {
		if j.Repository == name && selected(rs.e.kinds[j.Kind]) {
			return apierr.New(apierr.Precondition, "job %d, a %s, uses repository %s: wait for it, or run ashlar backup cancel %[1]d", j.ID, j.Kind, name)
		}
	}
	return nil
}

// Remove removes a repository that nothing uses. Its content is left as it is.
func (rs *Repositories) Remove(ctx context.Context, name string) error {
	if err := names.Repository(name); err != nil {
		return err
	}
	return rs.e.o.Writer.Update(ctx, func(x *metastore.Tx) error {
		r, err := rs.find(name, false)
		if err != nil {
			return err
		}
		for _, h := range rs.hooks {
			if h.Remove == nil {
				continue
			}
			if err := h.Remove(x, &r.Repository); err != nil {
				return err
			}
		}
		x.Delete(repositoryTable, name)
		rs.e.apply(x, func() {
			delete(rs.all, name)
			delete(rs.troubles, name)
		})
		return rs.checkUnused(name, func(*Kind) bool { return true })
	})
}
