package catalog

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// newGroupRig returns a rig whose group has the volumes 2 to 6, and the hosts "host" and "host1".
func newGroupRig(t *testing.T, at level.Level) *rig {
	r := newMappedRig(t)
	ctx := t.Context()
	_, err := r.etcd.Put(ctx, "/"+t.Name()+"/format", fmt.Sprint(at))
	r.must(err)
	r.term()
	for i, name := range []string{"c", "d", "e", "f"} {
		if i > 0 {
			_, err := r.Volumes.Create(ctx, VolumeSpec{Name: name, Geometry: placement.Geometry{Size: 1 << 20}})
			r.must(err)
		}
		_, err := r.Targets.MapLUN(ctx, groupIQN, uint32(i+1), name, MapOptions{})
		r.must(err)
	}
	r.allowHost("1")
	return r
}

func (r *rig) allowHost(suffix string) {
	_, err := r.Targets.Allow(r.t.Context(), groupIQN, Grant{Name: hostIQN + suffix, Replace: true}, Consent{})
	r.must(err)
}

func (r *rig) denyHost(suffix string) {
	_, _, err := r.Targets.Deny(r.t.Context(), groupIQN, hostIQN+suffix)
	r.must(err)
}

func (r *rig) group() *TargetRecord {
	r.w.RLock()
	defer r.w.RUnlock()
	return r.Targets.get(groupIQN)
}

// groupDescriptions returns the descriptions of the group's volumes.
func (r *rig) groupDescriptions() (out []*Description) {
	for id := layout.VolumeID(2); id <= 6; id++ {
		out = append(out, r.description(id))
	}
	return out
}

// forget stores an earlier record of the group as it was, like the restore of a backup.
func (r *rig) forget(backup *TargetRecord) {
	r.must(r.w.Update(r.t.Context(), func(x *metastore.Tx) error {
		for _, g := range r.Targets.get(groupIQN).Grants {
			if !backup.Names(g.Name) {
				x.Delete(grantTable, grantKey(groupIQN, g.Name))
			}
		}
		for _, g := range backup.Grants {
			x.Put(grantTable, grantKey(groupIQN, g.Name), grantRecord{groupIQN, g})
		}
		x.Put(targetTable, groupIQN, backup)
		return nil
	}))
}

// hosts returns the group's entries, with those in brackets that cannot attach a volume.
func (r *rig) hosts() string {
	r.w.RLock()
	defer r.w.RUnlock()
	var out []string
	for _, g := range r.Targets.get(groupIQN).Grants {
		name := strings.TrimPrefix(g.Name, "iqn.2026-11.com.example:")
		if r.Targets.allowed(2, g.Name, 0) == byNone {
			name = "[" + name + "]"
		}
		out = append(out, name)
	}
	return strings.Join(out, " ")
}

// TestListIsDescribedThreeTimes: a new host changes the descriptions of three volumes, and the others do not grow. The previous
// release needs the list in each.
func TestListIsDescribedThreeTimes(t *testing.T) {
	t.Parallel()
	for at, want := range map[level.Level]int{level.Oldest: 5, level.Newest: listingVolumes} {
		simnet.Test(t, func(t *testing.T) {
			r := newGroupRig(t, at)
			before := r.groupDescriptions()
			for i := range 10 {
				r.allowHost(fmt.Sprint("-", i))
			}
			changed := 0
			for i, d := range r.groupDescriptions() {
				if digestOf([]*Description{d}) != digestOf(before[i:i+1]) {
					changed++
				}
			}
			if changed != want {
				t.Errorf("level %d: %d descriptions have changed, want %d", at, changed, want)
			}
		})
	}
}

// TestGroupAfterRestore: whichever descriptions are found, and in whichever order, no host gets in that one of them knows to be
// denied, and the newest list ends the suspension.
func TestGroupAfterRestore(t *testing.T) {
	t.Parallel()
	// a to e are the descriptions after host2 was allowed, and A to E those after it and host1 were denied, and host3 allowed.
	for order, want := range map[string]string{
		"d":     "host host1",
		"ea":    "host host1 host2",
		"D":     "[host] [host1]",
		"Ea":    "[host] [host1] [host2]",
		"aE":    "[host] [host1] [host2]",
		"EDA":   "host host3",
		"AED":   "host host3",
		"aEB":   "host host3",
		"CaE":   "host host3",
		"dEbAe": "host host3",
	} {
		for _, late := range []bool{false, true} {
			simnet.Test(t, func(t *testing.T) {
				r := newGroupRig(t, level.Newest)
				backup := r.group()
				r.allowHost("2")
				all := r.groupDescriptions()
				r.denyHost("1")
				r.denyHost("2")
				r.allowHost("3")
				all = append(all, r.groupDescriptions()...)
				var found []*Description
				for _, c := range order {
					d := all[strings.IndexRune("abcdeABCDE", c)]
					d.Volume.Access = all[9].Volume.Access // as the records, which forget leaves
					found = append(found, d)
				}

				r.forget(backup)
				r.frozen = true
				if late {
					r.restored(heldData{silent: errors.New("it is down")})
					for _, d := range found {
						r.must(r.adopt(t.Context(), d))
					}
				} else {
					slices.SortFunc(found, func(a, b *Description) int { return a.Stamp.Compare(b.Stamp) })
					r.restored(r.reported(0, found...))
				}
				if got := r.hosts(); got != want {
					t.Errorf("%s, late %v: the hosts are %q, want %q", order, late, got, want)
				}
			})
		}
	}
}

// TestSuspendedHosts: an administrator decides about each, and until then neither a failover nor a second restore lets it in.
func TestSuspendedHosts(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newGroupRig(t, level.Newest)
		check := func(when, want string) {
			t.Helper()
			if got := r.hosts(); got != want {
				t.Fatalf("%s: the hosts are %q, want %q", when, got, want)
			}
		}
		backup := r.group()
		r.denyHost("1")
		found := r.description(6)
		r.forget(backup)
		r.frozen = true
		r.restored(r.reported(0, found))
		r.term()
		check("after a failover", "[host] [host1]")

		again := r.groupDescriptions()
		r.forget(backup)
		r.restored(r.reported(0, again...))
		check("after a second restore", "[host] [host1]")

		_, err := r.Targets.AllowHosts(t.Context(), &HostsRequest{Target: groupIQN, Hosts: []Host{{Initiator: hostIQN}}})
		r.must(err)
		check("after the command for one", "host [host1]")
		r.denyHost("1")
		if l := r.description(2).LUNs[0]; l.ListOmitted || len(l.Grants) != 1 {
			t.Errorf("after all commands, the first volume has %+v", l)
		}
	})
}

// TestUnchangedGroup: a restore suspends nothing and reports nothing if the group has not changed, even if a host is denied
// before the other descriptions are found.
func TestUnchangedGroup(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newGroupRig(t, level.Newest)
		all := r.groupDescriptions()
		r.frozen = true
		r.restored(r.reported(0, all[:4]...))
		r.denyHost("1")
		r.must(r.adopt(t.Context(), all[4]))
		updated := slices.ContainsFunc(r.View().Volumes, func(v *VolumeRecord) bool { return v.Restore.Updated })
		if got := r.hosts(); got != "host" || updated {
			t.Errorf("the hosts are %q; a volume is reported as changed: %v", got, updated)
		}
	})
}

// TestDenyAfterRestore: a deny since the restore makes no description look newer than the metadata, even if no list has been
// found. One that is newer still suspends the hosts.
func TestDenyAfterRestore(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newGroupRig(t, level.Newest)
		r.allowHost("2")
		r.allowHost("3")
		r.denyHost("3")
		restore, unchanged := r.backUp(), r.description(5)
		r.denyHost("")
		newer := r.description(6)

		r.frozen = true
		for range 2 {
			restore()
			r.restored(heldData{silent: errors.New("it is down")})
			r.denyHost("1")
			r.term()
			r.denyHost("2")
			r.must(r.adopt(t.Context(), unchanged))
			if got := r.hosts(); got != "host" {
				t.Errorf("after a description from the time of the backup, the hosts are %q", got)
			}
			r.must(r.adopt(t.Context(), newer))
			if got := r.hosts(); got != "[host]" {
				t.Errorf("after a later description, the hosts are %q", got)
			}
		}
	})
}

// newSealingRig returns a rig that can store CHAP secrets.
func newSealingRig(t *testing.T) *rig {
	r := newMappedRig(t)
	sealer, err := seal.New(bytes.Repeat([]byte{1}, 32))
	r.must(err)
	r.Targets.secrets.Sealer = sealer
	return r
}

// suspend suspends all entries of a target, like a description with an unknown revocation.
func (r *rig) suspend(iqn string) {
	r.must(r.w.Update(r.t.Context(), func(x *metastore.Tx) error {
		t := r.Targets.get(iqn).clone()
		t.List.Missed = r.Describer.stamp()
		r.Targets.put(x, t)
		return nil
	}))
}

// TestSuspendedSecrets: a secret passes on to a new entry only from one that is not suspended. An entry that is allowed again keeps its own.
func TestSuspendedSecrets(t *testing.T) {
	t.Parallel()
	const first, second = groupIQN + "1", groupIQN + "2"
	for name, c := range map[string]struct {
		credentials Grant
		then        HostsRequest
	}{
		"the host in another group": {Grant{}, HostsRequest{Target: second, Create: true, Hosts: []Host{{Initiator: hostIQN}}}},
		"another host in the group": {Grant{ChapUser: "all", ChapSecret: "twelve bytes"}, HostsRequest{Target: first, Hosts: []Host{{Initiator: hostIQN + "1"}}}},
		"a group without CHAP":      {Grant{Replace: true}, HostsRequest{Target: first, Hosts: []Host{{Initiator: hostIQN + "1"}}}},
	} {
		for _, suspended := range []bool{false, true} {
			simnet.Test(t, func(t *testing.T) {
				r := newSealingRig(t)
				secretAfter := func(q HostsRequest) string {
					target, err := r.Targets.AllowHosts(t.Context(), &q)
					r.must(err)
					g, err := r.Targets.OpenGrant(target.IQN, *target.entry(q.Hosts[0].Initiator))
					r.must(err)
					return g.ChapSecret
				}
				host := []Host{{Initiator: hostIQN}}
				old := secretAfter(HostsRequest{Target: first, Create: true, Hosts: host, Credentials: c.credentials})
				if suspended {
					r.suspend(first)
				}
				if passed := secretAfter(c.then) == old; passed == suspended {
					t.Errorf("%s, suspended %v: the new entry has the old secret: %v", name, suspended, passed)
				}
				if secretAfter(HostsRequest{Target: first, Hosts: host}) != old {
					t.Errorf("%s, suspended %v: allowing the host again has changed its secret", name, suspended)
				}
			})
		}
	}
}

// TestSuspendedBinding: its secret does not pass on to a limited user's next binding, and binding the host again admits it.
func TestSuspendedBinding(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newSealingRig(t)
		r.must(r.createSmall("d"))
		bind := func(volume string) BindResult {
			q := hostRequest(volume, "h")
			q.Generate, q.PerHost, q.Limited = true, true, true
			out, err := r.Targets.Bind(r.Within(t.Context(), &Scope{User: "u"}, &Subjects{}), q)
			r.must(err)
			return out
		}
		first := bind("a")
		r.suspend(first.Target.IQN)
		second := bind("c")
		if second.Secret == first.Secret {
			t.Error("the next binding has the suspended secret")
		}
		if bind("d").Secret != second.Secret {
			t.Error("the secret of an active binding has not passed on")
		}
		if again := bind("a"); again.Target.Suspends(again.Entry) || again.Secret != first.Secret {
			t.Error("the entry is still suspended, or has another secret")
		}
	})
}
