package catalog

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestFreeLUN: freed LUNs are used last and in the order of their unmaps, and 255 is never chosen.
func TestFreeLUN(t *testing.T) {
	t.Parallel()
	target := &TargetRecord{}
	next := layout.VolumeID(0)
	add := func(want uint32) {
		t.Helper()
		next++
		lun, ok := target.freeLUN(next)
		if !ok || lun != want {
			t.Fatalf("got LUN %d (%v), want %d", lun, ok, want)
		}
		target.addLUN(LUN{LUN: lun, Volume: next})
	}
	for n := range uint32(3) {
		add(n)
	}
	target.addLUN(LUN{LUN: lunMax, Volume: 1000})
	for _, volume := range []layout.VolumeID{1000, 3, 1} {
		new(Targets).removeLUN(target, target.indexOf(volume))
	}
	for n := uint32(3); n <= chosenLUNMax; n++ {
		add(n)
	}
	add(2)
	add(0)
	for _, volume := range []layout.VolumeID{1, 2000} {
		if lun, ok := target.freeLUN(volume); ok {
			t.Errorf("volume %d got LUN %d of a full target", volume, lun)
		}
	}
	if err := target.errNoFreeLUN("v"); !strings.Contains(err.Error(), " v --lun 255)") {
		t.Error(err)
	}
	target.addLUN(LUN{LUN: lunMax, Volume: 1000})
	if err := target.errNoFreeLUN("v"); strings.Contains(err.Error(), "255") {
		t.Error(err)
	}
}

// TestLargestHostGroup: a request is stored completely or not at all.
func TestLargestHostGroup(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		const group = "esx"
		q := &HostsRequest{Target: group, Create: true, Credentials: Grant{Replace: true}}
		for i := range hostsPerCallMax + 1 {
			q.Hosts = append(q.Hosts, Host{fmt.Sprintf("iqn.2026-01.x:%s-%03d", group, i), fmt.Sprint(group, i)})
		}
		r.refused("at most 96 hosts")(r.Targets.AllowHosts(t.Context(), q))
		q.Hosts = q.Hosts[:hostsPerCallMax]
		last := &q.Hosts[hostsPerCallMax-1]
		last.Name += "!"
		r.refused("not a valid host name")(r.Targets.AllowHosts(t.Context(), q))
		r.refused("there is no target")(r.Targets.Resolve(group))
		last.Name = "last-" + group
		r.must(errorOf(r.Targets.AllowHosts(t.Context(), q)))
		r.term()
		entries, err := r.Targets.HostSecrets(group, "", nil)
		r.must(err)
		same := func(s HostSecret, h Host) bool { return h == Host{s.Entry.Name, s.Entry.HostName} }
		if !slices.EqualFunc(entries, q.Hosts, same) {
			t.Errorf("%s has %v", group, entries)
		}
	})
}

// TestShortNameOfAnotherCluster: a recovered target keeps its short name, and no command guesses between two.
func TestShortNameOfAnotherCluster(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.must(errorOf(r.Targets.Create(t.Context(), names.Derive("esx"), "")))
		r.refused("already exists")(r.Targets.Create(t.Context(), "esx", ""))
		r.must(errorOf(r.Targets.MapVolumes(t.Context(), "esx", []string{"a"}, MapOptions{})))
		r.must(errorOf(r.Targets.Create(t.Context(), names.Derive("esx"), "")))
		r.refused("several targets")(r.Targets.MapVolumes(t.Context(), "esx", []string{"a"}, MapOptions{}))
	})
}

// TestReuseInAFullGroup: a chosen LUN is checked like a given one, and a refusal maps none of the volumes.
func TestReuseInAFullGroup(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.must(errorOf(r.Targets.create(t.Context(), "esx", "", func(_ *metastore.Tx, target *TargetRecord) error {
			for n := range uint32(chosenLUNMax) {
				target.Freed = append(target.Freed, LUN{LUN: n, Volume: layout.VolumeID(1000 + n)})
			}
			return nil
		})))

		r.must(r.createSmall("b"))
		both := []string{"a", "b"}
		r.refused("had a deleted volume at LUN 0")(r.Targets.MapVolumes(t.Context(), "esx", both, MapOptions{}))
		if mapped := r.Targets.List(nil)[0].LUNs; len(mapped) > 0 {
			t.Errorf("the refused request has mapped %v", mapped)
		}
		r.must(errorOf(r.Targets.MapVolumes(t.Context(), "esx", both, MapOptions{Reuse: true})))
	})
}

// TestMistypedInitiator: no request stores a name with an invisible character, but a stored one stays usable.
func TestMistypedInitiator(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		const invisible, dashed = "iqn.2026-01.x:a\u200bb", "iqn.2026-01.x:a–b"
		allowHost := func(h Host) (*TargetRecord, error) {
			return r.Targets.AllowHosts(t.Context(), &HostsRequest{Target: "esx", Hosts: []Host{h}, Credentials: Grant{Replace: true}})
		}
		r.must(errorOf(r.Targets.Create(t.Context(), "esx", "")))
		r.refused("invisible character (U+200B)")(allowHost(Host{Initiator: invisible}))
		r.refused("in place of a hyphen")(allowHost(Host{Initiator: dashed}))
		r.refused("invisible character (U+200B)")(r.Targets.Allow(t.Context(), "esx", Grant{Name: invisible, Replace: true}, Consent{}))
		r.refused("invisible character (U+200B)")(r.Targets.Bind(t.Context(), &BindRequest{Volume: "a", Grant: Grant{Name: invisible, Replace: true}}))

		r.must(errorOf(r.Targets.Allow(t.Context(), "esx", Grant{Name: dashed, Replace: true}, Consent{})))
		r.must(errorOf(r.Targets.Allow(t.Context(), "esx", Grant{Name: invisible, Replace: true, Recovered: true}, Consent{})))
		r.term()
		for i, name := range []string{invisible, dashed} {
			r.must(errorOf(allowHost(Host{name, fmt.Sprint("odd", i)})))
			_, _, err := r.Targets.Deny(t.Context(), "esx", name)
			r.must(err)
		}
	})
}
