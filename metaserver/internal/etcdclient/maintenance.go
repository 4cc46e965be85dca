package etcdclient

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// A Maintainer keeps etcd small and measures how full it is.
//
// etcd keeps every version of a record until it is compacted, and rejects all changes once its file reaches a quota (2
// GiB by default). No metaserver can be elected then, so an active one could not free any space. Therefore every
// metaserver, active or not, does the following:
//
//	every 2 s     poll each member for its size and its alarms
//	compact       versions older than 5 minutes; all old versions if the content has grown by 32 MiB since the last compaction
//	defragment    one member at a time, if the file is at 80 % of the quota and its content at half or less, or if etcd is full
//	disarm        the NOSPACE alarm, once there is free space again
//
// etcd before 3.6 does not report its quota. When it is full, it is defragmented and the alarm is disarmed tentatively:
// etcd raises it again if there is no free space. With authentication, all three steps require the root role.
//
// Nothing in ashlar reads old versions. Other users of the same etcd also lose its history after 5 minutes.

const (
	// pollEvery is the interval between polls, and pollTimeout the timeout of one request.
	pollEvery, pollTimeout = 2 * time.Second, time.Second
	// historyKept is how long old versions are kept while there is free space.
	historyKept = 5 * time.Minute
	// slowCompactPause is the time between two compactions of a slow etcd, unless it grows.
	slowCompactPause = 30 * time.Minute
	// compactGrowth is the growth of the content, in bytes, after which all old versions are compacted immediately.
	compactGrowth = 32 << 20
	// defaultQuota is etcd's default quota in bytes, assumed for members that do not report theirs.
	defaultQuota = 2 << 30
	// defragMax is the timeout for defragmenting one member, which does not respond meanwhile. defragPause is the
	// minimum interval between rounds.
	defragMax, defragPause = time.Minute, 10 * time.Minute
	// againPause replaces defragPause for an etcd that is full.
	againPause = 20 * time.Second
	// largePercent is the percentage of the quota at which a file counts as large.
	largePercent = 80
	// fullFor is how long etcd stays full before the Maintainer frees space, so that the status can show it.
	fullFor = 10 * time.Second
	// silentAfter is the number of consecutive failed polls after which a member is Silent.
	silentAfter = 3
)

// MemberStatus is the state of one etcd member. Sizes are in bytes: Size is that of the file, and InUse that of its
// content.
type MemberStatus struct {
	Endpoint           string
	Size, InUse, Quota int64
	// Silent is set if the member does not respond.
	Silent bool
	// Responded is the time of its last response.
	Responded time.Time
	// QuotaGuessed is set if the member does not report its quota. Quota is then defaultQuota, or Size while etcd is
	// full.
	QuotaGuessed bool
	// Denied is set if etcd does not let the metaserver free space and does not free enough by itself. It is the same
	// for all members.
	Denied bool

	missed int
}

// Full returns the size of the file as a percentage of the quota.
func (m *MemberStatus) Full() int64 { return m.Size * 100 / m.Quota }

// maintenanceClient is the part of the etcd client that a Maintainer uses.
type maintenanceClient interface {
	Get(ctx context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error)
	Compact(ctx context.Context, rev int64, opts ...clientv3.CompactOption) (*clientv3.CompactResponse, error)
	clientv3.Maintenance
}

// Maintainer keeps one etcd small.
type Maintainer struct {
	c         maintenanceClient
	endpoints func() []string
	key       string
	log       *zap.Logger

	// Owned by Run.
	samples      []revisionSample // of the last minutes, oldest first
	inUse        int64            // the smallest content size since the last compaction
	compacted    int64
	resting      time.Time // until when nothing is compacted because of its age
	defragmented time.Time
	rights       deniedRights

	mu      sync.Mutex
	members []MemberStatus
	full    time.Time // when the alarm was first seen; zero if there is none
}

// revisionSample is etcd's revision at a point in time.
type revisionSample struct {
	at       time.Time
	revision int64
}

// NewMaintainer returns a Maintainer that does nothing until Run is called. The client is borrowed, and must be allowed
// to read key. endpoints returns the current members.
func NewMaintainer(c maintenanceClient, endpoints func() []string, key string, log *zap.Logger) *Maintainer {
	u := &Maintainer{c: c, endpoints: endpoints, key: key, log: log}
	u.members = u.current()
	return u
}

// current returns the last state of each current member.
func (u *Maintainer) current() (members []MemberStatus) {
	before, _ := u.Members()
	for _, e := range u.endpoints() {
		m := MemberStatus{Endpoint: e, Quota: defaultQuota}
		if i := slices.IndexFunc(before, func(m MemberStatus) bool { return m.Endpoint == e }); i >= 0 {
			m = before[i]
		}
		members = append(members, m)
	}
	return members
}

// Members returns the state of the members, and whether etcd is full and rejects all changes.
func (u *Maintainer) Members() (all []MemberStatus, full bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	return append(all, u.members...), !u.full.IsZero()
}

// Run maintains etcd until ctx is done.
func (u *Maintainer) Run(ctx context.Context) {
	tick := time.NewTicker(pollEvery)
	defer tick.Stop()
	for {
		if revision := u.poll(ctx); revision > 0 {
			u.compact(ctx, time.Now(), revision)
			u.freeSpace(ctx, time.Now())
			u.reportDenied()
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// poll queries all members. It returns the current revision, or 0 if none responds.
func (u *Maintainer) poll(ctx context.Context) int64 {
	members := u.current()
	var revision int64
	complaints := false
	var wg sync.WaitGroup
	responses := make([]*clientv3.StatusResponse, len(members))
	for i := range members {
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, pollTimeout)
			defer cancel()
			responses[i], _ = u.c.Status(ctx, members[i].Endpoint) // nil if there is no response
		})
	}
	wg.Wait()
	for i, r := range responses {
		m := &members[i]
		if r == nil {
			m.missed++
			m.Silent = m.missed >= silentAfter
			continue
		}
		m.missed = 0
		m.Silent = false
		m.Responded = time.Now()
		m.Size, m.InUse = r.DbSize, r.DbSizeInUse
		m.Quota = defaultQuota
		m.QuotaGuessed = r.DbSizeQuota == 0
		if r.DbSizeQuota > 0 {
			m.Quota = r.DbSizeQuota
		}
		revision = max(revision, r.Header.GetRevision())
		complaints = complaints || len(r.Errors) > 0
	}
	full := complaints && u.alarm(ctx) // listing the alarms costs every member a sync
	for i := range members {
		if m := &members[i]; full && m.QuotaGuessed {
			m.Quota = max(m.Size, 1)
		}
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.members = members
	switch {
	case revision == 0: // no member has responded
	case !full:
		u.full = time.Time{}
	case u.full.IsZero():
		u.full = time.Now()
		u.log.Error("etcd is full: every change is refused")
	}
	return revision
}

// alarm reports whether any member has the NOSPACE alarm.
func (u *Maintainer) alarm(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, 10*pollTimeout)
	defer cancel()
	alarms, err := u.alarms(ctx)
	if err != nil {
		_, full := u.Members()
		return full
	}
	return len(alarms) > 0
}

// alarms returns the NOSPACE alarms. Alarms of other kinds need an administrator.
func (u *Maintainer) alarms(ctx context.Context) ([]*clientv3.AlarmMember, error) {
	r, err := u.c.AlarmList(ctx)
	if err != nil {
		return nil, err
	}
	var out []*clientv3.AlarmMember
	for _, a := range r.Alarms {
		if a.Alarm == etcdserverpb.AlarmType_NOSPACE {
			out = append(out, (*clientv3.AlarmMember)(a))
		}
	}
	return out, nil
}

func (u *Maintainer) disarm(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 10*pollTimeout)
	defer cancel()
	alarms, err := u.alarms(ctx)
	for _, a := range alarms {
		_, failed := u.c.AlarmDisarm(ctx, a)
		err = errors.Join(err, failed)
	}
	return err
}

// compact deletes expired old versions.
func (u *Maintainer) compact(ctx context.Context, now time.Time, revision int64) {
	members, full := u.Members()
	var inUse int64
	for _, m := range members {
		inUse = max(inUse, m.InUse)
	}
	if u.inUse == 0 || inUse < u.inUse {
		u.inUse = inUse
	}
	if n := len(u.samples); revision < u.compacted || n > 0 && revision < u.samples[n-1].revision { // etcd was restored from a backup
		u.compacted = 0
		u.samples = nil
	}
	upTo := int64(0)
	for len(u.samples) > 0 && now.Sub(u.samples[0].at) >= historyKept && now.After(u.resting) {
		upTo = u.samples[0].revision
		u.samples = u.samples[1:]
	}
	if inUse-u.inUse > compactGrowth || full {
		upTo = revision
		u.inUse = 0
		u.samples = nil
	}
	if n := len(u.samples); n == 0 || now.Sub(u.samples[n-1].at) >= historyKept/5 {
		u.samples = append(u.samples, revisionSample{now, revision})
	}
	if upTo <= u.compacted {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 10*pollTimeout)
	defer cancel()
	began := time.Now()
	_, err := u.c.Compact(ctx, upTo)
	if time.Since(began) > pollTimeout { // a compaction blocks etcd for several syncs
		u.resting = now.Add(slowCompactPause)
	}
	u.afterCompact(ctx, now, upTo, err)
	if err != nil && !errors.Is(err, rpctypes.ErrCompacted) { // by another metaserver
		u.log.Debug("cannot compact etcd", zap.Error(err))
		return
	}
	u.compacted = upTo
}

// freeSpace defragments the members if that would help, and disarms the alarm once there is free space.
func (u *Maintainer) freeSpace(ctx context.Context, now time.Time) {
	members, _ := u.Members()
	u.mu.Lock()
	full := !u.full.IsZero() && now.Sub(u.full) >= fullFor
	u.mu.Unlock()
	large := false
	helps := true
	guessed := false
	for _, m := range members {
		large = large || m.Full() >= largePercent
		guessed = guessed || m.QuotaGuessed
		helps = helps && m.InUse <= m.Quota/2
	}
	pause := defragPause
	if full {
		pause = againPause
	}
	switch {
	case full && !large:
		if err := u.disarm(ctx); err != nil {
			u.log.Warn("etcd has free space again, but its alarm cannot be disarmed", zap.Error(err))
			return
		}
		u.log.Info("etcd has free space again")
	case large && (full || helps) && now.Sub(u.defragmented) >= pause: // a full member reports a wrong content size
		u.defragmented = now
		u.defragmentAll(ctx, members)
		if full && guessed {
			u.log.Info("disarming the alarm of etcd, which does not report its quota: the alarm returns if etcd is still full", zap.Error(u.disarm(ctx)))
		}
	}
}

// defragmentAll defragments the members with large files one at a time, up to the first failure.
func (u *Maintainer) defragmentAll(ctx context.Context, members []MemberStatus) {
	for _, m := range members {
		if m.Silent || m.Full() < largePercent/2 {
			continue
		}
		err := u.defragment(ctx, m.Endpoint)
		u.rights.defragmentDenied = denied(err)
		if err != nil {
			u.log.Warn("cannot defragment an etcd member", zap.String("member", m.Endpoint), zap.Error(err))
			return
		}
	}
}

func (u *Maintainer) defragment(ctx context.Context, endpoint string) error {
	ctx, cancel := context.WithTimeout(ctx, defragMax)
	defer cancel()
	_, err := u.c.Defragment(ctx, endpoint)
	return err
}
