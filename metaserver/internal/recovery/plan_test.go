package recovery

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs/jobstest"
	"github.com/ashlar-storage/ashlar/metaserver/internal/qos"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// fixture is a repository, and the cluster "new" that recovers from it.
type fixture struct {
	t     *testing.T
	repos jobstest.Repositories
	local local
	// scanned counts the manifests that scans have returned.
	scanned int
}

// naa returns the designator of a volume. Names that differ after a slash stand for different volumes with one name.
func naa(name string) (out [16]byte) {
	copy(out[:], name)
	return out
}

func family(name string) string {
	id := naa(name)
	return hex.EncodeToString(id[:])
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, local: local{view: &catalog.View{}, scheduled: map[layout.VolumeID]bool{}}}
	f.local.check = func(b *metav1.VolumeBackup, name string) (string, error) {
		if name == "huge" {
			return "", errors.New("the pool is full")
		}
		return b.GetPool(), nil
	}
	f.do("new", &metav1.WorkSpec{Work: &metav1.WorkSpec_Open{Open: &metav1.OpenWork{Create: true}}})
	f.describe("new", description{})
	return f
}

func (f *fixture) do(cluster string, spec *metav1.WorkSpec) *metav1.WorkResult {
	r, failure := f.repos.Do(f.t.Context(), &metav1.Assignment{Cluster: cluster, Spec: spec})
	if failure != nil {
		f.t.Fatal(failure)
	}
	f.scanned += len(r.GetBackups())
	return r
}

func (f *fixture) describe(cluster string, d description) {
	d.Format = max(d.Format, descriptionFormat)
	d.UnixMs = 1
	content, err := d.encode()
	if err != nil {
		f.t.Fatal(err)
	}
	f.do(cluster, &metav1.WorkSpec{Work: &metav1.WorkSpec_PutDocument{PutDocument: &metav1.PutDocumentWork{Kind: kindDescription, Content: content}}})
}

// backUp writes the manifests of backup n. A volume with the prefix "-" belongs to the group, but has no manifest.
func (f *fixture) backUp(cluster string, n int, volumes ...string) {
	var group []*metav1.GroupMember
	for _, v := range volumes {
		v = strings.TrimPrefix(v, "-")
		group = append(group, &metav1.GroupMember{Volume: v, Family: family(v)})
	}
	for _, v := range slices.DeleteFunc(volumes, func(v string) bool { return v[0] == '-' }) {
		name, _, _ := strings.Cut(v, "/")
		f.do(cluster, &metav1.WorkSpec{Work: &metav1.WorkSpec_Backup{Backup: &metav1.BackupWork{Backup: &metav1.VolumeBackup{
			Ref: &metav1.BackupRef{Cluster: cluster, Family: family(v), Id: fmt.Sprintf("%03d", n)}, Volume: name, Group: group, TakenUnixMs: int64(n),
		}}}})
	}
}

func volumes(names ...string) (out []volume) {
	for _, v := range names {
		name, _, _ := strings.Cut(v, "/")
		out = append(out, volume{Name: name, Family: family(v)})
	}
	return out
}

// have gives the new cluster a volume with the identity of another.
func (f *fixture) have(name, identity string) *catalog.VolumeRecord {
	v := &catalog.VolumeRecord{ID: layout.VolumeID(len(f.local.view.Volumes) + 1), Name: name, NAA: naa(identity)}
	f.local.view.Volumes = append(f.local.view.Volumes, v)
	return v
}

func (f *fixture) read(prefix string) (*source, error) {
	f.scanned = 0
	r := &reader{own: "new", ask: func(_ context.Context, spec *metav1.WorkSpec) (*metav1.WorkResult, error) {
		return f.do("new", spec), nil
	}}
	return r.read(f.t.Context(), prefix)
}

// expect checks that each step and note of a plan starts with its line of want.
func (f *fixture) expect(q *metav1.RecoverClusterRequest, want ...string) *plan {
	f.t.Helper()
	src, err := f.read(q.GetCluster())
	if err != nil {
		f.t.Fatal(err)
	}
	p := newPlan(src, &f.local, q)
	var got []string
	for _, s := range p.steps {
		got = append(got, strings.Join(strings.Fields(fmt.Sprintln(s.GetKind(), s.GetSubject(), s.GetAction(), s.GetBackup(), s.GetDetail())), " "))
	}
	got = append(got, p.notes...)
	if !slices.EqualFunc(got, want, strings.HasPrefix) {
		f.t.Errorf("got:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	return p
}

func TestWhichVolumesAreRestored(t *testing.T) {
	f := newFixture(t)
	f.backUp("old", 1, "deleted", "huge", "reused/1", "replaced/1", "renamed", "taken")
	f.backUp("old", 2, "reused/2")
	d := description{LastBackup: "002", Volumes: volumes("huge", "never", "reused/2", "replaced/1", "taken")}
	d.Volumes = append(d.Volumes, volume{Name: "later-name", Family: family("renamed")}, volume{Name: "follower", Family: family("follower"), Standby: true})
	f.describe("old", d)
	f.backUp("old", 3, "undescribed", "replaced/2")
	f.have("taken", "unrelated")
	want := []string{
		"volume deleted skip it had been deleted",
		"volume follower skip it was a standby volume",
		"volume huge fail 001 the pool is full",
		"volume later-name create 001",
		"volume never skip it has no backup",
		"volume replaced create 003",
		"volume replaced skip a newer volume has its name",
		"volume reused create 002",
		"volume reused skip a newer volume has its name",
		"volume taken fail 001 another volume has this name",
		"volume undescribed create 003",
	}
	f.expect(nil, want...)
	want[0] = "volume deleted create 001"
	f.expect(&metav1.RecoverClusterRequest{Deleted: true}, want...)
}

func TestOnlyCompleteGroupsAreRestored(t *testing.T) {
	f := newFixture(t)
	f.describe("old", description{Volumes: volumes("a", "b", "c", "d", "busy")})
	f.backUp("old", 1, "a", "b")
	f.backUp("old", 2, "c", "-d")
	for n := 3; n < 13; n++ {
		f.backUp("old", n, "a", "-b")
		f.backUp("old", n+10, "b")
	}
	for n := 100; n < 900; n++ {
		f.backUp("old", n, "busy")
	}
	f.expect(nil, "volume a create 001", "volume b create 022", "volume busy create 899", "volume c skip it has no backup", "volume d skip it has no backup",
		"Volume a was last backed up together with b")
	if f.scanned > 100 {
		t.Errorf("%d manifests were read", f.scanned)
	}
}

func TestBackupOfOldSnapshotIsNotTheLatest(t *testing.T) {
	f := newFixture(t)
	f.describe("old", description{Volumes: volumes("db")})
	at := func(hour int) time.Time { return time.Date(2026, 1, 1, hour, 0, 0, 0, time.UTC) }
	backUp := func(started, taken int) {
		f.do("old", &metav1.WorkSpec{Work: &metav1.WorkSpec_Backup{Backup: &metav1.BackupWork{Backup: &metav1.VolumeBackup{
			Ref:    &metav1.BackupRef{Cluster: "old", Family: family("db"), Id: at(started).Format("20060102-150405") + "-000000"},
			Volume: "db", TakenUnixMs: at(taken).UnixMilli(),
		}}}})
	}
	backUp(4, 3)
	f.expect(nil, "volume db create 20260101-04")
	backUp(10, 10)
	for started := 11; started < 22; started++ {
		backUp(started, 2)
	}
	f.expect(nil, "volume db create 20260101-10")
	backUp(23, 22)
	f.expect(nil, "volume db create 20260101-23")
}

func TestLatestBackupAfterClockWentBack(t *testing.T) {
	f := newFixture(t)
	f.describe("old", description{Volumes: volumes("db")})
	for i, sequence := range []uint64{10, 30, 20} {
		f.do("old", &metav1.WorkSpec{Work: &metav1.WorkSpec_Backup{Backup: &metav1.BackupWork{Backup: &metav1.VolumeBackup{
			Ref:    &metav1.BackupRef{Cluster: "old", Family: family("db"), Id: fmt.Sprintf("20260101-0%d0000-000000", i)},
			Volume: "db", Sequence: sequence, MaybeOlder: sequence == 20, TakenUnixMs: int64(100 - sequence),
		}}}})
	}
	f.expect(nil, "volume db create 20260101-01")
}

func TestTargetsThatAreInUse(t *testing.T) {
	f := newFixture(t)
	f.backUp("old", 1, "db")
	luns := []lun{{0, family("db"), false}}
	hosts := []initiator{{Name: "host", ChapUser: "u"}}
	f.describe("old", description{Volumes: volumes("db"), Targets: []target{{IQN: "open", LUNs: luns, Initiators: hosts}, {IQN: "shared", LUNs: luns, Initiators: hosts}}})
	db, other := f.have("db", "db"), f.have("other", "other")
	f.local.view.Targets = []*catalog.TargetRecord{{IQN: "open", Grants: []catalog.SealedGrant{{Name: "host"}}}, {IQN: "shared"}}
	f.local.promised = map[string][]layout.VolumeID{"open": {db.ID}, "shared": {other.ID}}
	f.expect(nil, "volume db keep", "target open keep", "access-list open keep", "lun open/0 create", "target shared fail another recovery",
		"Target open allows host here without CHAP")
}

func TestOriginIsTheLatestBackup(t *testing.T) {
	f := newFixture(t)
	f.backUp("old", 1, "back")
	f.backUp("other", 2, "back", "promoted")
	f.backUp("other", 3, "promoted")
	d := description{LastBackup: "001", Volumes: volumes("back", "promoted")}
	for i, v := range d.Volumes {
		d.Volumes[i].Origin = backups.Ref{Cluster: "other", Family: v.Family, ID: "002"}
	}
	f.describe("old", d)
	q := &metav1.RecoverClusterRequest{Cluster: "OL"}
	f.expect(q, "volume back create 002", "volume promoted create 002", "Cluster other also has backups")
	f.backUp("old", 4, "back", "promoted") // a later time does not mean that it has the writes of the other cluster
	f.expect(q, "volume back create 004", "volume promoted create 004", "Cluster other also has backups")
}

func TestChoiceOfTheCluster(t *testing.T) {
	f := newFixture(t)
	refused := func(prefix, text string) {
		t.Helper()
		if _, err := f.read(prefix); err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("cluster %q: got %v, want %q", prefix, err, text)
		}
	}
	f.backUp("new", 1, "own")
	f.describe("empty", description{})
	refused("", "no backups of another cluster")
	f.backUp("old", 1, "a")
	f.expect(nil, "description old fail the repository has no readable one", "volume a create 001")
	f.describe("future", description{Format: descriptionFormat + 1})
	refused("", "--cluster ID:\n  future: with an unreadable description\n  old: ")
	refused("f", "install the release that wrote it")
	refused("new", "no other cluster")
}

func TestNothingIsOverwritten(t *testing.T) {
	f := newFixture(t)
	f.backUp("old", 1, "absent", "done", "promoted", "standby")
	d := description{
		Volumes: volumes("absent", "done", "promoted", "standby"),
		Schedules: []schedule{
			{Families: []string{family("absent"), family("promoted")}, timing: timing{EverySeconds: 3600, Keep: "24h"}, Repository: "id"},
			{Families: []string{family("done")}},
		},
		Targets: []target{
			{IQN: "new", LUNs: []lun{{0, family("absent"), false}, {1, family("promoted"), true}, {2, family("standby"), false}}, Initiators: []initiator{
				{Name: "host", ChapUser: "u", ChapSecret: []byte("\xffnot-utf-8-\xfe")}, {Name: "lost", SecretsLost: true},
			}},
			{IQN: "partial", LUNs: []lun{{0, family("done"), false}, {1, family("promoted"), false}}, Initiators: []initiator{{Name: "host"}}},
			{IQN: "demo", LUNs: []lun{{0, family("absent"), false}}, Initiators: []initiator{{Name: "host"}}},
			{IQN: "foreign", LUNs: []lun{{0, family("promoted"), false}}, Initiators: []initiator{{Name: "host"}}},
		},
	}
	d.Volumes[1].Limit, d.Volumes[2].Limit = qos.Limit{IOPS: 100}, qos.Limit{IOPS: 200}
	d.Volumes[2].Labels = map[string]string{"claim": "orders"}
	f.describe("old", d)
	done, other := f.have("done", "done"), f.have("other", "other")
	done.Limit = qos.Limit{IOPS: 500}
	f.local.scheduled[done.ID] = true
	f.have("here", "promoted")
	f.have("standby", "standby").Clone.Inbound.Kind = snapshots.InboundStandby
	f.local.repositories = []*jobs.Repository{{Name: "offsite", ID: "id"}}
	f.local.view.Targets = []*catalog.TargetRecord{
		{IQN: "partial", LUNs: []catalog.LUN{{LUN: 1, Volume: done.ID}}, Grants: []catalog.SealedGrant{{Name: "*"}, {Name: "host"}}},
		{IQN: "demo", LUNs: []catalog.LUN{{Volume: other.ID}}},
		{IQN: "foreign", LUNs: []catalog.LUN{{LUN: 5, Volume: other.ID}}},
	}
	p := f.expect(&metav1.RecoverClusterRequest{NoRestore: true},
		"volume absent skip it does not exist here", "volume done keep", "volume promoted keep it exists as here", "volume standby skip it is a standby volume here",
		"limit done keep", "limit promoted create", "labels promoted create",
		"target new create", "access-list new create host", "access-list new skip the CHAP secrets of lost",
		"lun new/0 skip", "lun new/1 create promoted", "lun new/2 skip",
		"target partial keep", "access-list partial keep", "lun partial/0 keep", "lun partial/1 fail another volume is in the place",
		"target demo skip", "target foreign fail it exists with another volume",
		"schedule promoted create every 1 h, keep 24h, backups to offsite", "schedule done keep",
		"Target partial also allows * here")
	if v := p.volumes[family("promoted")]; !slices.Equal(v.luns, []mapping{{"new", 1, true}}) || v.limit.IOPS != 200 || v.labels["claim"] != "orders" {
		t.Errorf("the promoted volume gets %v and %v", v.luns, v.limit)
	}
	if all := p.targets[0].initiators; len(p.targets) != 2 || len(all) != 1 || all[0].grant().ChapSecret != "\xffnot-utf-8-\xfe" || len(p.targets[1].initiators) > 0 {
		t.Errorf("%d targets, the first with %v", len(p.targets), all)
	}
}

func TestWhenDocumentsAreDue(t *testing.T) {
	start := time.Now()
	v := version{changes: 1}
	s := published{description: v.description, metadata: v, described: start, backedUp: start, checked: start}
	snapshot := version{changes: 2}
	changed := version{[32]byte{1}, 2}
	for _, c := range []struct {
		v                     version
		after                 time.Duration
		description, metadata bool
	}{
		{v, time.Hour, false, false},
		{v, refreshEvery, true, true},
		{snapshot, time.Minute, false, false},
		{snapshot, metadataEvery, true, true},
		{changed, time.Second, false, false},
		{changed, describeEvery, true, false},
		{changed, metadataSoon, true, true},
	} {
		if description, metadata := s.due(c.v, start.Add(c.after)); description != c.description || metadata != c.metadata {
			t.Errorf("%+v: got %v, %v", c, description, metadata)
		}
	}
	if description, metadata := new(published).due(v, start); !description || !metadata {
		t.Error("a new term does not store the documents")
	}
}
