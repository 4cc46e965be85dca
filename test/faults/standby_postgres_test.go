//go:build e2e

package faults

import (
	"path/filepath"
	"regexp"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// postgresMax bounds one boot with PostgreSQL, under emulation on a busy machine.
const postgresMax = 20 * time.Minute

var transactionsLine = regexp.MustCompile(`(?m)^(committed|found) (\d+) transactions`)

// postgres boots the VM on a site's volumes, and runs a step of guest/postgres.sh. It returns the first and the last
// number of transactions that the step has reported. progress receives each of them.
func (s *drillSite) postgres(image, step string, progress *atomic.Int64) (first, last int64) {
	s.t.Helper()
	first = -1
	e2e.BootVM(s.t, postgresMax, []string{"--drive", image}, func(line string) {
		s.t.Logf("%s: %s", step, line)
		if m := transactionsLine.FindStringSubmatch(line); m != nil {
			last, _ = strconv.ParseInt(m[2], 10, 64) // the pattern allows only digits
			progress.Store(last)
			if first < 0 {
				first = last
			}
		}
	}, "postgres.sh", s.cl.Portals[0], drillTarget, step)
	return first, last
}

// TestStandbyPostgreSQL runs pgbench with tables, log and indexes on three volumes, which a schedule backs up every
// minute. The first site is destroyed under that load. PostgreSQL must recover on the second site, and again after a failback.
func TestStandbyPostgreSQL(t *testing.T) {
	testenv.Need(t, "/usr/lib/postgresql")
	image := filepath.Join(t.TempDir(), "postgres")
	e2e.Tool(t, 5*time.Minute, e2e.VMFile("postgres-image.sh"), image)
	bucket := newSharedBucket(t)
	first, second := bucket.newSite(t), bucket.newSite(t)
	first.createVolumes(512 * e2e.MiB)
	var committed atomic.Int64
	first.postgres(image, "create", &committed)
	first.backUp()
	first.run("volume snapshot schedule %s --every 1m --keep 2 --backup offsite", drillVolumes)
	second.run("standby create --volumes %s --wait", drillVolumes)

	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		first.postgres(image, "load", &committed)
	}()
	defer func() { _ = first.cl.KillAll(); <-stopped }() // the load ends with its cluster
	e2e.Eventually(t, "transactions", func() bool { return committed.Load() > 0 })
	least := committed.Load()
	since := time.Now()
	var behind time.Duration
	for range 3 {
		previous := second.standby()
		e2e.Eventually(t, "the standby has applied a scheduled backup", func() bool { return second.standby().Applied != previous.Applied })
		behind = max(behind, time.Since(time.UnixMilli(previous.AppliedUnixMs)))
	}
	t.Logf("the standby was at most %v behind", behind.Round(time.Second))
	if taken := time.UnixMilli(second.standby().AppliedUnixMs); taken.Before(since) {
		t.Fatalf("the standby has a backup of %v, from before the load", taken)
	}
	first.destroy()
	<-stopped
	total := committed.Load()

	second.promote("")
	second.run("cluster recover --apply --wait")
	recovered, continued := second.postgres(image, "recover", &committed)
	t.Logf("the second site has %d of at least %d transactions", recovered, total)
	if recovered < least || continued <= recovered {
		t.Fatalf("recovered %d transactions, want at least %d; then continued to %d", recovered, least, continued)
	}

	second.backUp()
	rebuilt := bucket.newSite(t)
	rebuilt.run("standby create --volumes %s --cluster %s --wait", drillVolumes, second.clusterID())
	rebuilt.promote("--wait")
	rebuilt.export("")
	if found, _ := rebuilt.postgres(image, "recover", &committed); found != continued {
		t.Errorf("found %d transactions after the failback, want %d", found, continued)
	}
}
