package catalog

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// namedMax bounds the hosts that a refusal lists.
const namedMax = 5

// Consent lists the risks that a request accepts. The zero value accepts none.
type Consent struct {
	// Reuse allows a LUN that last had another volume.
	Reuse bool
	// Shared allows a volume's writers to be more than one host or one group.
	Shared bool
	// Credentials allows credentials with which a host that has access can no longer log in, or needs no secret.
	Credentials bool
	// Open allows an entry * beside named hosts.
	Open bool
	// Holders are the initiators that may have the target's disks. Those that * admits count as hosts that have access.
	Holders []string
}

// safeguard compares a target before and after a change, and rejects the risks that c does not accept. Every change that a
// command makes to LUNs or access lists passes it, in the change's turn. What a target already has is never rejected. It
// marks the LUNs of next that c shares.
func (ts *Targets) safeguard(old, next *TargetRecord, c Consent) error {
	return cmp.Or(ts.checkReuse(old, next, c), ts.checkWriters(old, next, c), ts.checkCredentials(old, next, c), checkOpen(old, next, c))
}

// checkReuse rejects a new LUN that last had another volume. It does not look at the hosts, because one that has been away
// since before the unmap has the old disk too.
func (ts *Targets) checkReuse(old, next *TargetRecord, c Consent) error {
	var reused []string
	for _, former := range next.Freed {
		i := slices.IndexFunc(next.LUNs, func(l LUN) bool { return l.LUN == former.LUN && l.Volume != former.Volume })
		if i < 0 || slices.ContainsFunc(old.LUNs, next.LUNs[i].same) {
			continue
		}
		volume := "a deleted volume"
		if v := ts.cat.Volumes.get(former.Volume); v != nil {
			volume = fmt.Sprintf("volume %q", v.Name)
		}
		reused = append(reused, fmt.Sprintf("%s at LUN %d", volume, former.LUN))
	}
	if c.Reuse || len(reused) == 0 {
		return nil
	}
	return apierr.New(apierr.Reused, "target %s had %s: a host that still has the old disk could overwrite the new volume. Use another LUN or "+
		"target. Or remove the old disk from all hosts, also from those that are not connected now, and then %s",
		next.Name(), strings.Join(reused, ", "), action.ForceReuse.Say("add --force"))
}

// party is a group with its hosts, or a single bound host, that can write to a volume.
type party struct {
	target *TargetRecord
	hosts  []SealedGrant
}

// writers are all who can write to a volume.
type writers []party

// writersOf returns who can write to a volume through some targets.
func writersOf(volume layout.VolumeID, targets []*TargetRecord) (w writers) {
	for _, t := range targets {
		i := t.indexOf(volume)
		switch {
		case i < 0 || t.LUNs[i].ReadOnly || len(t.Grants) == 0:
		case IsBindingTarget(t.IQN):
			for n := range t.Grants {
				w = append(w, party{t, t.Grants[n : n+1]})
			}
		default:
			w = append(w, party{t, t.Grants})
		}
	}
	return w
}

// has reports whether a party has an entry with a name. The entry * is a name like any other.
func (p party) has(name string) bool {
	_, found := slices.BinarySearchFunc(p.hosts, name, func(g SealedGrant, name string) int { return strings.Compare(g.Name, name) })
	return found
}

// within reports whether each host of w is in one of the parties of others.
func (w writers) within(others writers) bool {
	for _, p := range w {
		for i := range p.hosts {
			if !slices.ContainsFunc(others, func(o party) bool { return o.has(p.hosts[i].Name) }) {
				return false
			}
		}
	}
	return true
}

// united reports whether the writers are one host or one group. A second way to the volume for the same hosts is harmless.
func (w writers) united() bool {
	return len(w) <= 1 || slices.ContainsFunc(w, func(p party) bool { return w.within(writers{p}) })
}

// String names the parties.
func (w writers) String() string {
	var out []string
	for _, p := range w {
		if IsBindingTarget(p.target.IQN) {
			out = append(out, p.hosts[0].Host())
		} else {
			out = append(out, "the hosts of "+p.target.Name())
		}
	}
	return format.Few(out, namedMax)
}

// checkWriters rejects a new writer of a volume that is not in one group with the others. A group that already shares a
// volume can get further hosts.
func (ts *Targets) checkWriters(old, next *TargetRecord, c Consent) error {
	for i, l := range next.LUNs {
		others := slices.DeleteFunc(ts.mapping(l.Volume), func(t *TargetRecord) bool { return t.IQN == next.IQN })
		after := writersOf(l.Volume, append(others, next))
		if after.united() {
			continue
		}
		before := writersOf(l.Volume, append(others, old))
		gainsParty := len(after) > len(before)
		if after.within(before) || !before.united() && !gainsParty {
			continue
		}
		volume := ts.cat.Volumes.nameOf(l.Volume)
		for _, p := range before {
			if g := &p.hosts[0]; g.passesOn() && !g.Binding.Shared {
				return apierr.New(apierr.Precondition, "volume %q is bound to %s, which does not share it: unbind it first "+
					"(ashlar volume unbind %[1]s --from %[3]s)", volume, g.Host(), names.Shell(g.Host()))
			}
		}
		if !c.Shared {
			return apierr.New(apierr.Precondition, "volume %q is already used by %s, and another writer would corrupt its data: take it from there "+
				"first (ashlar volume show %[1]s). If all these hosts use one cluster file system, %[3]s", volume, before, action.Shared.Say("add --shared"))
		}
		next.LUNs[i].Shared = true
	}
	return nil
}

// checkCredentials rejects a change after which a host's credentials no longer work, or are no longer needed. A new secret
// with the current one as the old secret is harmless.
func (ts *Targets) checkCredentials(old, next *TargetRecord, c Consent) error {
	if c.Credentials {
		return nil
	}
	var hosts []string
	for i := range old.Grants {
		was := &old.Grants[i]
		if at, stays := next.search(was.Name); stays && !ts.keepsCredentials(old.IQN, was, &next.Grants[at]) {
			hosts = append(hosts, cmp.Or(was.ReadableName(), was.Name))
		}
	}
	if len(hosts) == 0 {
		return ts.checkNamed(old, next, c.Holders)
	}
	return apierr.Unconfirmed("this replaces or removes the CHAP credentials of hosts that are already in %s: %s. To keep them, leave "+
		"these hosts out", next.Name(), format.Few(hosts, namedMax))
}

// checkNamed rejects a first entry for a holder that has other credentials than *, because the host's own entry takes precedence.
func (ts *Targets) checkNamed(old, next *TargetRecord, holders []string) error {
	var hosts []string
	was := old.entry(anyInitiator)
	for _, name := range holders {
		now := next.entry(name)
		if was != nil && now != nil && old.entry(name) == nil && !ts.keepsCredentials(old.IQN, was, now) {
			hosts = append(hosts, next.HostOf(name))
		}
	}
	if len(hosts) == 0 {
		return nil
	}
	return apierr.Unconfirmed("these hosts use %s through its entry *, and cannot reconnect until they have their new CHAP credentials: %s. "+
		"To avoid that, first log them out, or give them the same credentials as *", next.Name(), format.Few(hosts, namedMax))
}

// keepsCredentials reports whether an entry still requires and accepts what a host has. A secret that cannot be decrypted
// admits nobody, so nothing is lost with it.
func (ts *Targets) keepsCredentials(iqn string, old, next *SealedGrant) bool {
	if bytes.Equal(old.ChapSecret, next.ChapSecret) && bytes.Equal(old.MutualSecret, next.MutualSecret) {
		return true
	}
	was, err := ts.secrets.open(iqn, *old)
	if err != nil {
		return next.ChapUser != ""
	}
	now, err := ts.secrets.open(iqn, *next)
	keepsMutual := was.MutualUser == "" || was.MutualUser == now.MutualUser && was.MutualSecret == now.MutualSecret
	return err == nil && keepsMutual && was.ChapUser == now.ChapUser && (was.ChapSecret == now.ChapSecret || was.ChapSecret == now.ChapOldSecret)
}

// checkOpen rejects an entry * for a target that has only named hosts.
func checkOpen(old, next *TargetRecord, c Consent) error {
	if c.Open || len(old.Grants) == 0 || old.entry(anyInitiator) != nil || next.entry(anyInitiator) == nil {
		return nil
	}
	return apierr.Unconfirmed("target %s admits only its named hosts, and * gives its volumes to any initiator. To add one host, "+
		"specify its initiator name", next.Name())
}

// UnintendedSharing returns the volumes whose writers are more than one host or one group, although no request has said so.
// Old records, a metadata restore and the removal of a host from a group can cause that.
func (v *View) UnintendedSharing() (volumes []string) {
	mapping := map[layout.VolumeID][]*TargetRecord{}
	intended := map[layout.VolumeID]bool{}
	for _, t := range v.Targets {
		bound := slices.ContainsFunc(t.Grants, func(g SealedGrant) bool { return g.Binding.Shared })
		for _, l := range t.LUNs {
			mapping[l.Volume] = append(mapping[l.Volume], t)
			intended[l.Volume] = intended[l.Volume] || l.Shared || bound
		}
	}
	for _, volume := range v.Volumes {
		if !intended[volume.ID] && !writersOf(volume.ID, mapping[volume.ID]).united() {
			volumes = append(volumes, volume.Name)
		}
	}
	return volumes
}

// UnintendedlyOpen returns the hosts that need no CHAP secret, although no request has said so, each with its volume or group.
// Only old records have such entries.
func (v *View) UnintendedlyOpen() (hosts []string) {
	volumes := map[string]string{}
	for _, volume := range v.Volumes {
		volumes[volume.BindingTarget()] = volume.Name
	}
	for _, t := range v.Targets {
		for i := range t.Grants {
			if g := &t.Grants[i]; g.ChapUser == "" && !g.NoCHAP && g.Name != anyInitiator {
				hosts = append(hosts, fmt.Sprintf("%s (%s)", cmp.Or(g.ReadableName(), g.Name), cmp.Or(volumes[t.IQN], t.Name())))
			}
		}
	}
	return hosts
}
