package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/test/bench/internal/harness"
)

const (
	// dataBytes is the size of the volumes db and log, which are full. The others are empty.
	dataBytes = 8 << 20
	// The numbers of volumes for each deleted one, each host that is logged in, and each user.
	volumesPerOrphan, volumesPerSession, volumesPerUser = 10, 10, 30
	// defaultSchedule lacks the time of day. With one that has just passed, it runs once for the existing volumes, and
	// not for later ones.
	defaultSchedule = "volume snapshot default-schedule --all --every 1d --keep 7d --backup store --at "
)

// site is a cluster with volumes in host groups, each with a snapshot, a backup and a default schedule.
type site struct {
	c       *cluster.Cluster
	browser http.Client
	token   string
	volumes int
	// runs counts the runs of all operations.
	runs int
	// target is the iSCSI name of the first host group, and backup the id of the backup of db and log.
	target, backup string
	hosts          []*wire.Host
}

// expand replaces the variables that the type operation lists.
func (s *site) expand(text string) string {
	return strings.NewReplacer(
		"$NEW", fmt.Sprintf("new%dx", s.runs), "$LAST", harness.VolumeName(s.volumes-1),
		"$TARGET", s.target, "$BACKUP", s.backup, "$DIR", s.c.Dir(),
	).Replace(text)
}

// withID replaces $ID in a request with the id of a volume.
func (s *site) withID(ctx context.Context, request, volume string) (string, error) {
	if !strings.Contains(request, "$ID") {
		return request, nil
	}
	out, err := s.command(ctx, "volume show -o json "+volume)
	if err != nil {
		return "", err
	}
	var shown struct{ ID uint64 }
	err = json.Unmarshal([]byte(out), &shown)
	return strings.ReplaceAll(request, "$ID", strconv.FormatUint(shown.ID, 10)), err
}

// populate creates the site, and adds the cost of each step to the table.
func (s *site) populate(ctx context.Context, t *table) error {
	data := make([]byte, dataBytes)
	rand.Read(data)
	err := errors.Join(
		os.WriteFile(filepath.Join(s.c.Dir(), "data.raw"), data, 0o600),
		os.WriteFile(filepath.Join(s.c.Dir(), "site.yaml"), []byte(harness.SiteFile(s.volumes)), 0o600),
		os.WriteFile(filepath.Join(s.c.Dir(), "thin.yaml"), []byte("volumes:\n"+lines(10, 1, strconv.Itoa, "  small-%s: {size: 1MiB, reserve: false}")), 0o600),
		os.WriteFile(filepath.Join(s.c.Dir(), "reserved.yaml"), []byte("volumes:\n"+lines(10, 1, strconv.Itoa, "  small-%s: {size: 1MiB, reserve: true}")), 0o600),
	)
	if err != nil {
		return err
	}
	_, err = s.command(ctx, `repository add store $DIR/store --key-file $DIR/store.key
		volume create db --from $DIR/data.raw
		volume create log --from $DIR/data.raw
		volume snapshot create db,log --name first
		backup create db,log --snapshot first --wait`)
	if err != nil {
		return err
	}
	if err := s.signIn(ctx); err != nil {
		return err
	}
	orphans := s.volumes / volumesPerOrphan
	for _, step := range []struct {
		name, via, requests string
		send                sender
	}{
		{"create a tenth as many", "API", lines(orphans, 1, orphanName, `Admin/CreateVolume {"name":"%s","size":1073741824}`), s.call},
		{"default schedule, until the tenth is backed up", "command", defaultSchedule + time.Now().UTC().Add(-time.Hour).Format("15:04"), s.backUpAll},
		{"delete the tenth", "API", lines(orphans, 1, orphanName, `Admin/DeleteVolume {"name":"%s","now":true,"withSnapshots":true}`), s.call},
		{"apply, all new", "command", "apply $DIR/site.yaml", s.command},
		{"snapshot all, 50 at a time", "command", lines(s.volumes, harness.VolumesPerGroup, harness.VolumeName, "volume snapshot create %s --name first"), s.command},
		{"back up all, 50 at a time", "command", lines(s.volumes, harness.VolumesPerGroup, harness.VolumeName, "backup create %s --snapshot first --wait"), s.command},
		{"create users", "API", lines(s.volumes/volumesPerUser, 1, strconv.Itoa, `Trust/CreateUser {"name":"user-%s","role":"viewer"}`), s.call},
	} {
		c, err := s.measure(func() error {
			for line := range strings.Lines(step.requests) {
				if _, err := step.send(ctx, line); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return fmt.Errorf("%s: %w", step.name, err)
		}
		t.add(step.name, step.via, c)
	}
	var errTarget, errBackup error
	s.target, errTarget = s.field(ctx, "target show group-0", "iqn")
	s.backup, errBackup = s.field(ctx, "backup list db", "id") // the oldest
	if err := errors.Join(errTarget, errBackup, s.connect(ctx)); err != nil {
		return err
	}
	idle, err := s.measure(func() error { time.Sleep(5 * time.Second); return nil })
	t.add("idle for 5 s", "", idle)
	return err
}

// backUpAll runs a command that sets a default schedule, and waits until the backups of its first run have ended.
func (s *site) backUpAll(ctx context.Context, command string) (string, error) {
	if _, err := s.command(ctx, command); err != nil {
		return "", err
	}
	want := s.volumes/volumesPerOrphan + 5 // one of demo, and two each of db and log
	ctx, cancel := context.WithTimeout(ctx, time.Minute+time.Duration(s.volumes)*time.Second)
	defer cancel()
	for ; ; time.Sleep(250 * time.Millisecond) {
		out, err := s.call(ctx, "Admin/ListRepositories {}")
		if err != nil {
			return "", err
		}
		var reply metav1.ListRepositoriesReply
		if err := protojson.Unmarshal([]byte(out), &reply); err != nil || int(reply.GetRepositories()[0].GetBackups()) >= want {
			return out, err
		}
	}
}

func orphanName(n int) string { return fmt.Sprintf("gone-%d", n) }

// lines formats the names 0 to n, with a list of up to perLine in each line.
func lines(n, perLine int, name func(int) string, format string) string {
	var out strings.Builder
	for first := 0; first < n; first += perLine {
		var names []string
		for i := first; i < min(first+perLine, n); i++ {
			names = append(names, name(i))
		}
		fmt.Fprintf(&out, format+"\n", strings.Join(names, ","))
	}
	return out.String()
}

// connect logs hosts in to the demo target. They only answer pings.
func (s *site) connect(ctx context.Context) error {
	for i := range max(s.volumes/volumesPerSession, 1) {
		h, err := harness.Login(ctx, s.c.Portals[0], s.c.Target, fmt.Sprintf("iqn.2026-12.com.example:online-%d", i), i)
		if err != nil {
			return err
		}
		s.hosts = append(s.hosts, h)
		go h.NextWithin(24 * time.Hour) //nolint:errcheck // it ends with the connection
	}
	return nil
}

func (s *site) disconnect() {
	for _, h := range s.hosts {
		h.Close()
	}
}
