//go:build e2e

package faults

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/testsupport/buckettest"
	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

// runbookTime is the time in the manual's commands.
const runbookTime = "2026-12-27T09:30:00Z"

// attackedSite is a cluster with a backup in a bucket with object lock.
type attackedSite struct {
	*drillSite
	objects bucket.Bucket
	// direct has the flags for commands without a cluster.
	direct      string
	credentials string
	// The commands of the runbook, with the names of this site.
	add, find, plan, apply, backUpAgain string

	chain      *writeChain
	identities string
	backup     string
	// before is a time after the backup and before the attack.
	before string
}

func newAttackedSite(t *testing.T) *attackedSite {
	if testing.Short() {
		t.Skip("long test: run make test-long")
	}
	server := buckettest.StartLockedServer(t)
	config := server.NewConfig()
	shared := &sharedBucket{server, config.URL, filepath.Join(t.TempDir(), "offsite.key")}
	objects, err := bucket.Open(config)
	e2e.Must(t, err)
	s := &attackedSite{drillSite: shared.newSite(t), objects: objects, chain: &writeChain{id: 1}, credentials: server.CredentialsFile(t)}
	access := fmt.Sprintf("%s --endpoint %s --region %s", s.credentials, server.Endpoint, server.Region)
	s.direct = fmt.Sprintf("--repository-url %s --key-file %s --credentials-file %s", shared.url, shared.key, access)
	s.readRunbook(strings.NewReplacer("s3://backups/ashlar", shared.url, "offsite.key", shared.key, "s3.env", access, "db,log", drillVolumes))

	s.createVolumes(chainVolumeSize)
	s.identities = s.drillSite.identities()
	s.run("volume snapshot schedule %s --every 1d --keep 7d --backup offsite --keep-backups 30d", drillVolumes)
	for _, last := range []uint64{60, 100} { // the second backup needs objects of the first
		e2e.Must(t, <-s.chain.start(s.drillSite, last))
		s.backup = s.backUp()
	}
	time.Sleep(5 * time.Second) // the description follows a change within seconds
	s.before = time.Now().UTC().Format(time.RFC3339)
	time.Sleep(time.Second)
	return s
}

func (s *attackedSite) readRunbook(names *strings.Replacer) {
	manual, err := os.ReadFile("../../docs/repositories.md")
	e2e.Must(s.t, err)
	_, runbook, _ := strings.Cut(string(manual), "**After an attacker")
	runbook, _, _ = strings.Cut(runbook, "**After ransomware")
	lines := regexp.MustCompile(`(?m)^ {4,}ashlar (.*)`).FindAllStringSubmatch(names.Replace(runbook), -1)
	steps := []*string{&s.add, &s.find, &s.plan, &s.apply, &s.backUpAgain}
	if len(lines) != len(steps) {
		s.t.Fatalf("the runbook has other commands than this test expects: %q", lines)
	}
	for i, step := range steps {
		*step = lines[i][1]
	}
}

// eachObject calls f for all current objects of the repository.
func (s *attackedSite) eachObject(f func(name string) error) {
	var names []string
	e2e.Must(s.t, s.objects.List(s.t.Context(), "", true, func(o bucket.Object) error {
		names = append(names, o.Name)
		return nil
	}))
	for _, name := range names {
		e2e.Must(s.t, f(name))
	}
}

func (s *attackedSite) emptyBucket() {
	s.eachObject(func(name string) error { return s.objects.Delete(s.t.Context(), name) })
}

func (s *attackedSite) deleteVolumes() {
	for lun, name := range strings.Split(drillVolumes, ",") {
		s.run("target unmap --yes %s --lun %d", drillTarget, lun)
		s.run("volume delete %s --now --with-snapshots", name)
	}
}

// replace installs a new cluster.
func (s *attackedSite) replace() {
	s.drillSite = &drillSite{t: s.t, cl: e2e.StartCluster(s.t, cluster.Options{Volume: "new=16MiB"})}
}

// suggestedTime runs the runbook's second step, and returns the time in the command that it prints.
func (s *attackedSite) suggestedTime() string {
	_, err := s.cl.Admin(s.t.Context(), strings.Fields(s.find)...)
	advice := regexp.MustCompile(`run: ashlar (cluster recover .*--as-of (\S+))`).FindStringSubmatch(fmt.Sprint(err))
	if advice == nil {
		s.t.Fatalf("no time is suggested: %v", err)
	}
	s.run("%s", advice[1])
	return advice[2]
}

// recover applies the plan, and checks what the hosts find.
func (s *attackedSite) recover(asOf string) {
	e2e.Says(s.t, s.run("%s", strings.Replace(s.plan, runbookTime, asOf, 1)), drillTarget, s.backup)
	s.run("%s", strings.Replace(s.apply, runbookTime, asOf, 1))
	if got := s.drillSite.identities(); got != s.identities {
		s.t.Errorf("the identities are %s, and were %s", got, s.identities)
	}
	s.chain.prefix(s.drillSite, "", 100, 100)
	e2e.Says(s.t, s.run("volume snapshot schedule"), "offsite", "30d")
}

// expectNewBackups checks that the next backups need nothing that the attacker has removed.
func (s *attackedSite) expectNewBackups() {
	s.run("%s", s.backUpAgain)
	e2e.Must(s.t, <-s.chain.start(s.drillSite, 120))
	id := s.backUp()
	s.run("repository prune offsite --wait")
	s.run("backup verify %s --data %s", id, s.direct)
	e2e.Says(s.t, s.run("backup list"), id)
}

func TestRansomwareEmptiesBucket(t *testing.T) {
	s := newAttackedSite(t)
	s.destroy()
	s.emptyBucket()
	s.run("backup extract data@latest %s/data.raw --as-of %s %s", t.TempDir(), s.before, s.direct)
	s.refused("backup extract data@latest "+t.TempDir()+"/data.raw "+s.direct, "add --as-of")
	s.replace()
	s.run("%s", s.add)
	s.recover(s.suggestedTime())
	s.expectNewBackups()
}

func TestRansomwareDeletesBackupsAndEmptiesBucket(t *testing.T) {
	s := newAttackedSite(t)
	s.run("backup delete %s --yes --wait", s.backup)
	s.deleteVolumes()
	s.run("target unmap --yes %s --lun %d", s.cl.Target, s.cl.LUN)
	s.run("volume delete demo --now")
	time.Sleep(5 * time.Second)
	s.destroy()
	s.emptyBucket()
	s.replace()
	s.run("%s", s.add)
	s.recover(s.suggestedTime())
	s.expectNewBackups()
}

func TestRansomwareOverwritesBucket(t *testing.T) {
	s := newAttackedSite(t)
	s.destroy()
	s.eachObject(func(name string) error { return s.objects.Put(t.Context(), name, []byte("encrypted")) })
	s.replace()
	s.run("%s --read-only", s.add)
	s.refused(s.find, "add --as-of")
	s.recover(s.before)
	s.run("repository update offsite --read-only=false")
	s.expectNewBackups()
}

// TestRansomwareSparesCluster: the cluster does not overlook that its bucket was emptied, and continues after an update.
func TestRansomwareSparesCluster(t *testing.T) {
	s := newAttackedSite(t)
	s.emptyBucket()
	s.refused("backup list --scan", "ashlar repository update")
	s.run("repository update offsite --credentials-file %s", s.credentials)
	_, err := s.cl.Admin(t.Context(), "backup", "list", "--scan")
	lost := regexp.MustCompile(`or run ashlar (backup delete \S+)`).FindAllStringSubmatch(fmt.Sprint(err), -1)
	if len(lost) < 2 {
		t.Fatalf("the lost backups are not reported: %v", err)
	}
	for _, command := range lost {
		s.run("%s --yes --wait", command[1])
	}
	s.expectNewBackups()
	s.run("backup restore data@latest --as-of %s --to clean --wait", s.before)
}
