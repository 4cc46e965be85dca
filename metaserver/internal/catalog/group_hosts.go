package catalog

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/control/initiatorname"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/storage/iscsiname"
)

// A host group is a target whose access list has several hosts. metaserver/DESIGN.md ("Host groups") has the invariants.

// hostsPerCallMax bounds the hosts of a HostsRequest, so that their entries and the target fit into one transaction.
const hostsPerCallMax = 96

// Host is a member of a host group.
type Host struct {
	// Initiator is an iSCSI name. In a request, it may also be the readable name of a known host.
	Initiator string
	// Name is the readable name, or empty.
	Name string
}

// HostsRequest asks to add hosts to a target, or to update their entries.
type HostsRequest struct {
	Target string
	// Create creates the target. Request identifies the call.
	Create  bool
	Request string
	Hosts   []Host
	// Credentials has the CHAP credentials of all hosts, and no name. Its Replace without a user means no CHAP.
	Credentials Grant
	// Generate gives each host a generated secret, unless it has one.
	Generate bool
	Consent  Consent
}

// chosen reports whether the request has credentials for the hosts, or asks for none.
func (q *HostsRequest) chosen() bool { return q.Credentials.ChapUser != "" || q.Credentials.Replace }

func (q *HostsRequest) check() error {
	c := q.Credentials
	given := c.ChapUser+c.MutualUser != ""
	switch {
	case len(q.Hosts) == 0:
		return apierr.New(apierr.Invalid, "the list of hosts is empty")
	case len(q.Hosts) > hostsPerCallMax:
		return apierr.New(apierr.Invalid, "a request can have at most %d hosts, not %d: add the others afterwards with ashlar target allow",
			hostsPerCallMax, len(q.Hosts))
	case c.Replace && (given || q.Generate), q.Generate && given:
		return apierr.New(apierr.Invalid, "choose only one of these: credentials, generated secrets, or no CHAP")
	}
	return nil
}

// AllowHosts adds hosts to a target or updates their entries, in one transaction. Without q.Create it is idempotent.
func (ts *Targets) AllowHosts(ctx context.Context, q *HostsRequest) (*TargetRecord, error) {
	if err := q.check(); err != nil {
		return nil, err
	}
	if q.Create {
		return ts.create(ctx, q.Target, q.Request, func(x *metastore.Tx, t *TargetRecord) error { return ts.allowHosts(x, t, q) })
	}
	return ts.change(ctx, q.Target, q.Consent, func(x *metastore.Tx, t *TargetRecord) (bool, error) { return true, ts.allowHosts(x, t, q) })
}

// allowHosts adds the entries of a request to x. The caller must add t to x afterwards.
func (ts *Targets) allowHosts(x *metastore.Tx, t *TargetRecord, q *HostsRequest) error {
	if err := t.checkGroup(); err != nil {
		return err
	}
	known := ts.knownHosts(t)
	hosts, err := known.identify(q.Hosts)
	if err != nil {
		return err
	}
	common := ts.commonCredentials(t)
	for _, h := range hosts {
		old := t.entry(h.Initiator)
		if err := initiatorname.Check(h.Initiator); err != nil && old == nil && known.names[h.Initiator] == "" {
			return apierr.New(apierr.Invalid, "%v", err)
		}
		g := q.Credentials
		g.Name = h.Initiator
		g.HostName = h.Name
		if err := g.check(); err != nil {
			return err
		}
		switch {
		case q.chosen():
		case q.Generate, old != nil && old.Generated, old == nil && common == nil:
			if err := ts.giveHostSecret(&g, known); err != nil {
				return err
			}
		case old == nil:
			g.inherit(common)
		}
		if err := ts.allowHost(x, t, old, g); err != nil {
			return err
		}
	}
	return nil
}

// allowHost adds an entry to x, unless that changes nothing. old is the existing entry, or nil.
func (ts *Targets) allowHost(x *metastore.Tx, t *TargetRecord, old *SealedGrant, g Grant) error {
	if old == nil {
		return ts.allow(x, t, &g)
	}
	next, err := ts.updated(t.IQN, old, g)
	if err != nil || ts.holds(t.IQN, old, &next) && !t.Suspends(*old) {
		return err
	}
	return ts.allow(x, t, &next)
}

// IsBindingTarget reports whether an iSCSI name is that of a volume's own target.
func IsBindingTarget(iqn string) bool { return strings.HasPrefix(iqn, bindingTargetPrefix) }

// checkGroup rejects a volume's own target, where entries and LUNs come and go with the volume's bindings.
func (t *TargetRecord) checkGroup() error {
	if IsBindingTarget(t.IQN) {
		return apierr.New(apierr.Precondition, "target %s belongs to one volume: use ashlar volume bind, or create a host group "+
			"with ashlar target create", t.IQN)
	}
	return nil
}

// inherit takes the credentials of another entry, except mutual ones that g has itself.
func (g *Grant) inherit(from *Grant) {
	g.ChapUser = from.ChapUser
	g.ChapSecret = from.ChapSecret
	if g.MutualUser == "" {
		g.MutualUser = from.MutualUser
		g.MutualSecret = from.MutualSecret
	}
}

// commonCredentials returns the credentials that all entries of t have, which may be none. It returns nil if t has no
// entry, if they differ, or if they are generated, because a generated secret belongs to one host. Nor does a lack of CHAP
// pass on, unless a request has chosen it, or anything from a suspended entry, which may have been revoked.
func (ts *Targets) commonCredentials(t *TargetRecord) *Grant {
	var common *Grant
	for _, sealed := range t.Grants {
		g, err := ts.secrets.open(t.IQN, sealed)
		credentials := &Grant{}
		credentials.inherit(&g)
		unchosen := sealed.ChapUser == "" && !sealed.NoCHAP
		if err != nil || unchosen || g.Generated || t.Suspends(sealed) || common != nil && *common != *credentials {
			return nil
		}
		common = credentials
	}
	return common
}

// errNoSealKey rejects a request that needs a generated secret.
var errNoSealKey = apierr.New(apierr.Precondition, "the metaserver has no key to encrypt CHAP secrets: set seal-key-file in its "+
	"configuration, or let the hosts log in without CHAP (--no-chap)")

// giveHostSecret gives an entry the generated secret that its host has in other targets, or else a new one.
func (ts *Targets) giveHostSecret(g *Grant, known *hostIndex) error {
	if ts.secrets.Sealer == nil {
		return errNoSealKey
	}
	g.ChapUser = generatedUser
	g.ChapSecret = ts.generatedSecret(known.generated[g.Name], g.Name)
	g.Generated = true
	return nil
}

// generatedSecret returns the generated secret that an initiator has in the first of some targets, or else a new one.
func (ts *Targets) generatedSecret(targets []*TargetRecord, initiator string) string {
	for _, t := range targets {
		g, err := ts.secrets.open(t.IQN, *t.entry(initiator))
		if err == nil {
			return g.ChapSecret
		}
	}
	return newSecret()
}

// hostIndex has what the access lists of all targets say about hosts.
type hostIndex struct {
	// names maps initiators to readable names, and owners maps readable names to the entries that have them.
	names  map[string]string
	owners map[string]nameOwner
	// generated maps initiators to the targets in which they have a generated secret. That of a suspended entry may have been
	// revoked, so it counts only for the entry itself.
	generated map[string][]*TargetRecord
}

type nameOwner struct{ initiator, target string }

// knownHosts indexes all targets. Where they disagree, first wins. The caller holds the turn or the lock.
func (ts *Targets) knownHosts(first *TargetRecord) *hostIndex {
	known := &hostIndex{names: map[string]string{}, owners: map[string]nameOwner{}, generated: map[string][]*TargetRecord{}}
	known.add(first, true)
	for _, iqn := range slices.Sorted(maps.Keys(ts.mu.targets)) {
		known.add(ts.mu.targets[iqn], false)
	}
	return known
}

func (k *hostIndex) add(t *TargetRecord, changing bool) {
	for _, g := range t.Grants {
		if g.Generated && (changing || !t.Suspends(g)) {
			k.generated[g.Name] = append(k.generated[g.Name], t)
		}
		if g.HostName != "" {
			k.names[g.Name] = cmp.Or(k.names[g.Name], g.HostName)
			k.owners[g.HostName] = cmp.Or(k.owners[g.HostName], nameOwner{g.Name, t.Name()})
		}
	}
}

// identify checks the hosts of a request, and returns each once, with its iSCSI name and the readable name that it is
// to have.
func (k *hostIndex) identify(requested []Host) ([]Host, error) {
	var hosts []Host
	for _, r := range requested {
		h, err := k.fold(r)
		if err != nil {
			return nil, err
		}
		if slices.Contains(hosts, h) {
			continue
		}
		for _, other := range hosts {
			switch {
			case other.Initiator == h.Initiator:
				return nil, apierr.New(apierr.Invalid, "the list has %s twice, with different names: each host needs its own initiator name", h.Initiator)
			case other.Name == h.Name && h.Name != "":
				return nil, apierr.New(apierr.Invalid, "the list gives the name %s to both %s and %s: choose another one", h.Name, other.Initiator, h.Initiator)
			}
		}
		owner, taken := k.owners[h.Name]
		if taken && owner.initiator != h.Initiator {
			return nil, apierr.New(apierr.Exists, "%s is already the name of %s: choose another name, or remove that host first "+
				"(ashlar target deny %s --host %[1]s)", h.Name, owner.initiator, owner.target)
		}
		hosts = append(hosts, h)
	}
	return hosts, nil
}

// fold checks one host of a request, and completes it.
func (k *hostIndex) fold(h Host) (Host, error) {
	if names.IsHost(h.Initiator) {
		owner, ok := k.owners[strings.ToLower(h.Initiator)]
		if !ok {
			return h, apierr.New(apierr.Invalid, "%q is neither an iSCSI name nor the name of a known host: specify the host as IQN or NAME=IQN", h.Initiator)
		}
		h.Initiator = owner.initiator
	}
	if h.Initiator == anyInitiator {
		return h, apierr.New(apierr.Invalid, "* is not a host: to allow any initiator, use ashlar target allow with --initiator '*'")
	}
	initiator, err := names.Initiator(h.Initiator)
	if err != nil {
		return h, err
	}
	if strings.HasPrefix(initiator, iscsiname.VolumePrefix) {
		return h, apierr.New(apierr.Invalid, "the name %s belongs to a volume: specify the host's own initiator name", initiator)
	}
	if h.Name == "" {
		return Host{initiator, k.names[initiator]}, nil
	}
	name, err := names.Host(h.Name)
	return Host{initiator, name}, err
}

// entry returns the entry with an iSCSI name or a readable name, in lower case, or nil.
func (t *TargetRecord) entry(host string) *SealedGrant {
	i, found := t.search(host)
	if !found && host != "" {
		i = slices.IndexFunc(t.Grants, func(g SealedGrant) bool { return g.HostName == host })
		found = i >= 0
	}
	if !found {
		return nil
	}
	return &t.Grants[i]
}

// errNoEntry is the error for a host that is not in the access list of t.
func (t *TargetRecord) errNoEntry(host string) error {
	return apierr.New(apierr.NotFound, "target %s has no entry for initiator %s: see ashlar target show %[1]s", t.Name(), host)
}

// foldHost checks the iSCSI name or the readable name of an entry, and folds it to lower case.
func foldHost(host string) (string, error) {
	if host == anyInitiator || names.IsHost(host) {
		return strings.ToLower(host), nil
	}
	return names.Initiator(host)
}

// HostName returns the readable name that an initiator has in a target, or "".
func (ts *Targets) HostName(iqn, initiator string) string {
	ts.mu.RLock()
	defer ts.mu.RUnlock()
	t := ts.mu.targets[iqn]
	if t == nil {
		return ""
	}
	i, found := t.search(initiator)
	if !found {
		return ""
	}
	return t.Grants[i].ReadableName()
}

// HostOf returns the name by which an administrator knows an initiator: its readable name, the host of its binding, or its own.
func (t *TargetRecord) HostOf(initiator string) string {
	i, found := t.search(initiator)
	if !found {
		return initiator
	}
	return cmp.Or(t.Grants[i].HostName, t.Grants[i].Host())
}

// InitiatorOf returns the iSCSI name of the host with a readable name. It returns any other name unchanged.
func (ts *Targets) InitiatorOf(host string) string {
	if !names.IsHost(host) {
		return host
	}
	ts.mu.RLock()
	defer ts.mu.RUnlock()
	return cmp.Or(ts.knownHosts(&TargetRecord{}).owners[strings.ToLower(host)].initiator, host)
}

// HostSecret is an access entry with its CHAP secret, if that was generated.
type HostSecret struct {
	Entry  SealedGrant
	Secret string
}

// HostSecrets returns the entry of one host of a target, or all entries if host is empty. With a scope, the target must be in it,
// and the result lacks the secret that a host has in all its targets.
func (ts *Targets) HostSecrets(target, host string, s *Scope) ([]HostSecret, error) {
	ts.mu.RLock()
	t, err := ts.named(target)
	if s != nil && (err != nil || len(t.LUNs) == 0 || !ts.cat.coversLUNs(s, t)) {
		err = NoTarget(target)
	}
	ts.mu.RUnlock()
	if err != nil {
		return nil, err
	}
	entries := t.Grants
	if host != "" {
		host, err = foldHost(host)
		if err != nil {
			return nil, err
		}
		g := t.entry(host)
		if g == nil {
			return nil, t.errNoEntry(host)
		}
		entries = []SealedGrant{*g}
	}
	out := make([]HostSecret, len(entries))
	for i, sealed := range entries {
		out[i].Entry = sealed
		if !sealed.HasGeneratedSecret() || s != nil && sealed.Generated {
			continue
		}
		g, err := ts.secrets.open(t.IQN, sealed)
		if err != nil {
			return nil, apierr.New(apierr.Precondition, "the CHAP secret of %s cannot be decrypted: generate a new one (ashlar target allow %s --host %[1]s)",
				names.Shell(cmp.Or(sealed.HostName, sealed.Name)), t.Name())
		}
		out[i].Secret = g.ChapSecret
	}
	return out, nil
}
