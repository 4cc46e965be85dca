//go:build e2e

package faults

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/buckettest"
	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// objectDamage is a kind of object, and what happens to it.
type objectDamage struct{ kind, how string }

// TestFaultBackupDamage damages one object of an incremental backup of a group. Whatever reads the backup fails and
// names the object, the earlier backup stays good, and so is the next one.
func TestFaultBackupDamage(t *testing.T) {
	r := newBackupRig(t, uint64(e2e.Number(t, "E2E_SEED", 1)), cluster.Options{Workers: 2})
	var cases []objectDamage
	for _, kind := range []string{"backup", "index", "data"} {
		for _, how := range []string{"missing", "truncated", "swapped", "flipped"} {
			cases = append(cases, objectDamage{kind, how})
		}
	}
	group := r.newGroup(0)
	for _, c := range cases {
		r.change(group...)
		b := r.backUp(group...)
		name := r.damage(b, c)
		if c == (objectDamage{"backup", "missing"}) {
			name = b.id // without its manifest, a backup does not exist
		}
		// Either command is enough to keep the next backup from using the object.
		readers := []string{"backup verify " + b.id + " --data --wait", "backup restore " + b.id + " --suffix -damaged --wait"}
		first := r.rnd.IntN(2)
		r.fails(readers[first], name)
		if name != b.id {
			r.awaitAlarm("backup-damaged", b.id, name)
			r.checkExtracted(r.awaitRepair(b))
		}
		r.checkExtracted(r.backUp(group...))
		r.fails(readers[1-first], name)
		r.checkNoResult(b, name)
		r.deleteDamaged(b)
		// A backup notices by itself what a listing shows.
		if c.how == "truncated" || c.how == "missing" {
			r.change(group...)
			b := r.backUp(group...)
			r.damage(b, c)
			r.checkExtracted(r.backUp(group...))
			r.deleteDamaged(b)
		}
	}
	r.checkAll()
	e2e.AwaitHealthy(t, r.cl, backupCallMax)
}

// damage damages an object that a backup has written for its first volume, deletes its copy, and returns its name.
func (r *backupRig) damage(b *expectedBackup, c objectDamage) string {
	var own, others []string
	var hashes map[string]int
	for _, name := range r.repo.list() {
		if strings.HasSuffix(name, b.volumes[0].family+"/backup/"+b.id) {
			hashes = r.repo.referenced(name)
		}
		switch {
		case objectKind(name) != c.kind || !strings.Contains(name, b.volumes[0].family) || strings.HasSuffix(name, ".copy"):
		case strings.Contains(name, b.id):
			own = append(own, name)
		default:
			others = append(others, name)
		}
	}
	name := own[r.rnd.IntN(len(own))]
	object := r.repo.get(name)
	r.logf("%s: %s", c.how, name)
	if c.kind != "data" {
		e2e.Must(r.t, r.repo.bucket.Delete(r.t.Context(), name+".copy"))
	}
	end := cmp.Or(hashes[name], len(object)) // a restore needs neither the header nor the hashes of a pack
	switch c.how {
	case "flipped":
		object[objectHeader+r.rnd.IntN(end-objectHeader)] ^= 1 << r.rnd.IntN(8)
	case "truncated":
		object = object[:r.rnd.IntN(end)]
	case "swapped":
		object = r.repo.get(others[r.rnd.IntN(len(others))])
	case "missing":
		e2e.Must(r.t, r.repo.bucket.Delete(r.t.Context(), name))
		return name
	}
	e2e.Must(r.t, r.repo.bucket.Put(r.t.Context(), name, object))
	return name
}

// awaitRepair waits until the cluster has backed up the snapshot of its latest backup again, and returns the new backup.
func (r *backupRig) awaitRepair(damaged *expectedBackup) *expectedBackup {
	r.t.Helper()
	repair := &expectedBackup{volumes: damaged.volumes}
	r.awaitSlowly("a backup that replaces "+damaged.id, func() bool {
		for _, b := range backupCall(r, r.api.ListBackups, &metav1.ListBackupsRequest{}).GetBackups() {
			repair.id = max(repair.id, b.GetRef().GetId())
		}
		return repair.id > damaged.id
	})
	r.backups = append(r.backups, repair)
	return repair
}

// checkNoResult checks that a damaged backup has not yielded its damaged volume, and yields no image of it.
func (r *backupRig) checkNoResult(b *expectedBackup, name string) {
	r.checkUnusable(&metav1.Job{Volumes: []string{b.volumes[0].name + "-damaged"}})
	if name != b.id { // the intact volume of the group has been restored
		r.run("volume delete %s-damaged --now", b.volumes[1].name)
	}
	file := filepath.Join(r.t.TempDir(), "image.raw")
	r.fails(fmt.Sprintf("backup extract %s@%s %s %s", b.volumes[0].name, b.id, file, r.repo.directFlags()), name)
	if _, err := os.Stat(file); !os.IsNotExist(err) {
		r.t.Errorf("a failed extraction has left its image: %v", err)
	}
}

func (r *backupRig) deleteDamaged(b *expectedBackup) {
	r.run("backup delete %s --yes --wait", b.id)
	r.backups = slices.DeleteFunc(r.backups, func(other *expectedBackup) bool { return other == b })
}

// awaitSlowly waits for something that depends on a schedule, its pauses after failures, or the delay of an alarm.
func (r *backupRig) awaitSlowly(event string, happened func() bool) {
	r.t.Helper()
	pause := func(waited time.Duration) time.Duration { return min(waited/4, 2*time.Second) }
	testenv.Poll{Limit: 8 * time.Minute, Pause: pause}.Eventually(r.t, event, happened)
	r.logf("seen: %s", event)
}

// awaitAlarm waits for an alarm that has all the texts.
func (r *backupRig) awaitAlarm(id string, texts ...string) {
	r.t.Helper()
	r.awaitSlowly(fmt.Sprintf("the alarm %s with %q", id, texts), func() bool {
		type raised struct{ ID, Text string }
		var status struct{ Alarms []raised }
		e2e.Must(r.t, json.Unmarshal([]byte(e2e.Admin(r.t, r.cl, "cluster", "status", "-o", "json")), &status))
		return slices.ContainsFunc(status.Alarms, func(a raised) bool {
			return a.ID == id && !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(a.Text, text) })
		})
	})
}

// TestFaultBackupAccess uses wrong credentials, a wrong key and a missing bucket: when a repository is added or updated,
// without a cluster, and between the backups of a schedule.
func TestFaultBackupAccess(t *testing.T) {
	r := newBackupRig(t, 1, cluster.Options{Workers: 2})
	v := r.createSmall()
	r.change(v)
	b := r.backUp(v)
	other := r.addRepository("other")
	stranger := *r.server
	stranger.AccessKeySecret = "not-the-secret"
	wrongCredentials := *r.repo
	wrongKey := *r.repo
	wrongBucket := *r.repo
	wrongCredentials.credentialsFile = stranger.CredentialsFile(t)
	wrongKey.keyFile = other.keyFile
	wrongBucket.config.URL = "s3://no-such-bucket/ashlar"
	r.run("repository remove other --yes")
	for cause, a := range map[string]auditedRepository{"secret does not match": wrongCredentials, "key": wrongKey, "bucket does not exist": wrongBucket} {
		r.fails("repository add again "+strings.TrimPrefix(a.directFlags(), "--repository-url "), cause)
		r.fails(fmt.Sprintf("backup extract %s %s %s", b.id, filepath.Join(t.TempDir(), "image.raw"), a.directFlags()), cause)
	}
	r.fails("repository update offsite --credentials-file "+wrongCredentials.credentialsFile, "secret")
	r.checkAll()
	r.checkSchedulesRecover(other.get("ashlar.json"))
}

// checkSchedulesRecover makes three repositories inaccessible after their first scheduled backup, and then repairs them.
// otherConfig is the ashlar.json of a repository with another key.
func (r *backupRig) checkSchedulesRecover(otherConfig []byte) {
	causes := map[string]string{"revoked": "secret", "vanished": "bucket does not exist", "replaced": "another repository"}
	repos := map[string]*auditedRepository{}
	volumes := map[string]*backupVolume{}
	for name := range causes {
		repos[name], volumes[name] = r.addRepository(name), r.createSmall()
		r.change(volumes[name])
		r.run("volume snapshot schedule %s --every 1m --keep 1h --backup %s --keep-backups 1d", volumes[name].name, name)
	}
	awaitBackups := func(sinceUnixMs int64) {
		for name, v := range volumes {
			var newest []*metav1.VolumeBackup
			r.awaitSlowly("a scheduled backup to "+name, func() bool {
				newest = backupCall(r, r.api.ListBackups, &metav1.ListBackupsRequest{Repository: name, NewestFirst: true}).GetBackups()
				return len(newest) > 0 && newest[0].GetTakenUnixMs() > sinceUnixMs
			})
			r.checkOutput(v.image, fmt.Sprintf("backup extract %s %s", newest[0].GetRef().GetId(), repos[name].directFlags()))
		}
	}
	awaitBackups(0)
	config := repos["replaced"].get("ashlar.json")
	e2e.Must(r.t, repos["replaced"].bucket.Put(r.t.Context(), "ashlar.json", otherConfig))
	r.traps.setFaults(func(q buckettest.Request) buckettest.Action {
		switch prefix, _, _ := strings.Cut(q.Name, "/"); prefix {
		case filepath.Base(repos["revoked"].config.URL):
			return buckettest.ChangedSecret
		case filepath.Base(repos["vanished"].config.URL):
			return buckettest.NoBucket
		}
		return buckettest.Pass
	})
	for _, v := range volumes {
		r.change(v)
	}
	changed := time.Now()
	for name, cause := range causes {
		r.awaitAlarm("repository-unreachable", name, cause)
		r.fails("backup create "+volumes[name].name+" --wait --repository "+name, cause)
	}
	r.traps.setFaults(nil)
	e2e.Must(r.t, repos["replaced"].bucket.Put(r.t.Context(), "ashlar.json", config))
	awaitBackups(changed.UnixMilli())
	e2e.AwaitHealthy(r.t, r.cl, backupCallMax)
}
