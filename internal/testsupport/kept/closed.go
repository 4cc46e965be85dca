package kept

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// The metadata backups in the directory of a closed cluster.
const (
	// BackupFile has the final metadata.
	BackupFile = "backup.gz"
	// EarlyBackupFile is from before the moves of volumes. It exists from feature level 6 on.
	EarlyBackupFile = "before-moves.gz"
)

// Closed is a running closed cluster of "ashlar dev", at feature level 4 or above.
type Closed struct {
	Cluster
	Trust metav1.TrustClient
	// Dir is the cluster's directory, Meta the address of its metaserver.
	Dir, Meta string
	// Command returns a command that runs ashlar.
	Command func(ctx context.Context, args ...string) *exec.Cmd
}

// Dial connects with the certificate in dir, if there is one.
func Dial(dir, meta string) (*metaclient.Client, error) {
	id, err := trust.Open(filepath.Join(dir, "identity"), trust.Metaserver, nil)
	if err != nil {
		return nil, err
	}
	return metaclient.Dial([]string{meta}, metaclient.Options{Identity: id})
}

// Fill adds snapshots, clones, users and a removed machine to what Cluster.Fill creates.
func (c Closed) Fill(ctx context.Context) error {
	for _, step := range []func(context.Context) error{c.fillUsers, c.Cluster.Fill, c.fillVolumes} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

// Check verifies the content of all volumes and snapshots, and the credentials.
func (c Closed) Check(ctx context.Context) error {
	return errors.Join(c.Cluster.Check(ctx), c.checkVolumes(ctx), c.checkUsers(ctx))
}

// Run runs a command with the certificate of the metaserver's machine, and returns its output.
func (c Closed) Run(ctx context.Context, args ...string) ([]byte, error) {
	return c.run(ctx, "", append(args, "--identity-dir", filepath.Join(c.Dir, "identity"))...)
}

// run runs a command with the given standard input. The contexts are those in the cluster's directory.
func (c Closed) run(ctx context.Context, stdin string, args ...string) ([]byte, error) {
	cmd := c.Command(ctx, append(args, "--meta", c.Meta, "--timeout", "1m")...)
	var stderr bytes.Buffer
	cmd.Env = append(cmd.Environ(), "XDG_CONFIG_HOME="+filepath.Join(c.Dir, "config"), "ASHLAR_CONTEXT=", "ASHLAR_API=")
	cmd.Stdin = strings.NewReader(stdin)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("ashlar %s: %w: %s", strings.Join(args, " "), err, &stderr)
	}
	return out, nil
}

// listings are commands with the JSON fields that neither time nor a later release may change.
var listings = []struct{ command, fields string }{
	{"volume list", "id name state logical_block_bytes chunk_size_bytes created_unix_ms"},
	{"volume list --deleted", "id name size_bytes serial snapshots deleted_unix_ms"},
	{"volume snapshot list", "volume name cut state size_bytes created_unix_ms scheduled"},
	{"volume snapshot schedule", "volumes every_seconds keep"},
	{"user list", "name role created_unix_ms expires_unix_ms has_password"},
	{"machine list", "id name roles joined_unix_ms"},
}

// Describe extends Cluster.Describe by the listings. Of the scheduled snapshots it has only the first of each volume, because the
// schedule takes another one when the cluster is opened.
func (c Closed) Describe(ctx context.Context) (string, error) {
	text, err := c.Cluster.Describe(ctx)
	if err != nil {
		return "", err
	}
	lines := []string{text}
	scheduled := map[any]int{}
	for _, l := range listings {
		out, err := c.Run(ctx, strings.Fields(l.command+" -o json")...)
		if err != nil {
			return "", err
		}
		var rows []map[string]any
		if err := json.Unmarshal(out, &rows); err != nil {
			return "", fmt.Errorf("%s: %w", l.command, err)
		}
		for _, row := range rows {
			if is, _ := row["scheduled"].(bool); is {
				scheduled[row["volume"]]++
				if scheduled[row["volume"]] > 1 {
					continue
				}
			}
			fields := map[string]any{}
			for name := range strings.FieldsSeq(l.fields) {
				fields[name] = row[name]
			}
			line, err := json.Marshal(fields)
			if err != nil {
				return "", err
			}
			lines = append(lines, l.command+": "+string(line))
		}
	}
	return strings.Join(lines, "\n"), nil
}

// AwaitSchedule waits until the schedule has taken the snapshot that is due.
func (c Closed) AwaitSchedule(ctx context.Context) error {
	for began := time.Now(); ; time.Sleep(50 * time.Millisecond) {
		r, err := c.Admin.ListSchedules(ctx, &metav1.ListSchedulesRequest{})
		if err != nil || len(r.GetSchedules()) != 1 {
			return errors.Join(fmt.Errorf("waiting for the schedule: got %v", r), err)
		}
		if r.GetSchedules()[0].GetLastUnixMs() >= began.Truncate(time.Hour).UnixMilli() {
			return nil
		}
	}
}
