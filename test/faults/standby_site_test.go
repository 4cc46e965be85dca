//go:build e2e

package faults

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/buckettest"
	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

// The volumes of the standby tests, and the target that has them as LUNs 0 to 2.
const (
	drillVolumes = "data,log,index"
	drillTarget  = "iqn.2026-12.dev.ashlar.test:drill"
)

// sharedBucket is all that the sites of a standby test have in common.
type sharedBucket struct {
	server   *buckettest.Server
	url, key string
}

func newSharedBucket(t *testing.T) *sharedBucket {
	server := buckettest.StartServer(t)
	return &sharedBucket{server, server.NewConfig().URL, filepath.Join(t.TempDir(), "offsite.key")}
}

// drillSite is a cluster that reaches the bucket through a proxy of its own.
type drillSite struct {
	t     *testing.T
	cl    *cluster.Cluster
	proxy *buckettest.Proxy
}

// newSite starts a cluster, and adds the repository with some more flags.
func (b *sharedBucket) newSite(t *testing.T, flags ...string) *drillSite {
	s := &drillSite{t, e2e.StartCluster(t, cluster.Options{Volume: "demo=16MiB"}), buckettest.StartProxy(t, b.server)}
	s.run("repository add offsite %s --endpoint %s --region %s --credentials-file %s --key-file %s %s",
		b.url, s.proxy.Endpoint, b.server.Region, b.server.CredentialsFile(t), b.key, strings.Join(flags, " "))
	return s
}

// run runs a command that must succeed.
func (s *drillSite) run(format string, args ...any) string {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), 3*time.Minute)
	defer cancel()
	out, err := s.cl.AdminUntil(ctx, strings.Fields(fmt.Sprintf(format, args...))...)
	e2e.Must(s.t, err)
	return string(out)
}

// refused runs a command that must fail with the given texts.
func (s *drillSite) refused(line string, texts ...string) {
	s.t.Helper()
	out, err := s.cl.Admin(s.t.Context(), strings.Fields(line)...)
	if err == nil {
		s.t.Fatalf("%s is not refused: %s", line, out)
	}
	e2e.Says(s.t, err.Error(), texts...)
}

// export creates the target, with the volumes whose names end in suffix.
func (s *drillSite) export(suffix string) {
	s.run("target create %s", drillTarget+suffix)
	s.run("target allow %s --initiator *", drillTarget+suffix)
	for lun, name := range strings.Split(drillVolumes, ",") {
		s.run("target map %s --lun %d --volume %s", drillTarget+suffix, lun, name+suffix)
	}
}

func (s *drillSite) createVolumes(size int) {
	for name := range strings.SplitSeq(drillVolumes, ",") {
		s.run("volume create %s --size %d", name, size)
	}
	s.export("")
}

// identities returns the NAA designators of the volumes.
func (s *drillSite) identities() (all string) {
	for name := range strings.SplitSeq(drillVolumes, ",") {
		var v struct{ NAA string }
		e2e.Must(s.t, json.Unmarshal([]byte(s.run("volume show %s -o json", name)), &v))
		if v.NAA == "" {
			s.t.Fatalf("volume %s has no NAA designator", name)
		}
		all += v.NAA + " "
	}
	return all
}

// backUp backs up the volumes, and returns the id of the backup.
func (s *drillSite) backUp() string {
	s.t.Helper()
	var job struct{ Backup string }
	e2e.Must(s.t, json.Unmarshal([]byte(s.run("backup create %s --wait -o json", drillVolumes)), &job))
	return job.Backup
}

// standbyState is the output of "standby list".
type standbyState struct {
	Applied       string
	AppliedUnixMs int64 `json:"applied_unix_ms"`
}

func (s *drillSite) standby() standbyState {
	s.t.Helper()
	var all []standbyState
	e2e.Must(s.t, json.Unmarshal([]byte(s.run("standby list -o json")), &all))
	if len(all) != 1 {
		s.t.Fatalf("there are %d standbys", len(all))
	}
	return all[0]
}

func (s *drillSite) awaitApplied(backup string) {
	s.t.Helper()
	e2e.Eventually(s.t, "the standby has applied "+backup, func() bool { return s.standby().Applied >= backup })
}

// promote promotes the standby, and returns the id of the backup that the volumes have.
func (s *drillSite) promote(flags string) string {
	s.t.Helper()
	var promoted struct{ Backup string }
	began := time.Now()
	e2e.Must(s.t, json.Unmarshal([]byte(s.run("standby promote %s %s -o json", drillVolumes, flags)), &promoted))
	s.t.Logf("standby promote %s took %v", flags, time.Since(began).Round(time.Millisecond))
	return promoted.Backup
}

// clusterID returns the id of the site's cluster, which must have made a backup.
func (s *drillSite) clusterID() string {
	s.t.Helper()
	var own []struct {
		ClusterID string `json:"cluster_id"`
	}
	e2e.Must(s.t, json.Unmarshal([]byte(s.run("backup list -o json")), &own))
	return own[0].ClusterID
}

// destroy kills all processes of the site, and deletes its data.
func (s *drillSite) destroy() {
	e2e.Must(s.t, s.cl.KillAll())
	e2e.Must(s.t, os.RemoveAll(s.cl.Dir()))
}
