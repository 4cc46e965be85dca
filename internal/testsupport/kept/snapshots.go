package kept

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
)

const (
	// clonesTarget exports the volumes that have snapshots or a base.
	clonesTarget = "iqn.2026-12.com.example:clones"
	// imageSize is the size of these volumes: two chunks.
	imageSize = 2 * mebibyte
)

// luns has the volume of each LUN of clonesTarget. "trashed" is in the trash, and "late" exists from feature level 7 on.
var luns = []string{"db", "log", "test", "nested", "trashed", "late"}

// patch is a write of a repeated word, in bytes. Without a word it is an UNMAP.
type patch struct {
	from, to int
	word     string
}

var (
	dbFirst       = patch{mebibyte - 32<<10, mebibyte + 32<<10, "db, before monday"}
	dbSecond      = patch{mebibyte - 8<<10 - 512, mebibyte + 4<<10, "db, before tuesday"}
	dbHole        = patch{mebibyte + 16<<10, mebibyte + 24<<10, ""}
	dbUndone      = patch{0, 8 << 10, "db, before the rollback"}
	dbLast        = patch{mebibyte + 512, mebibyte + 1024, "db, after the rollback"}
	logFirst      = patch{0, 16 << 10, "log, before monday"}
	logLast       = patch{4 << 10, 8 << 10, "log, after the scheduled snapshot"}
	testFirst     = patch{mebibyte - 20<<10, mebibyte - 12<<10 + 512, "test, before its snapshot"}
	testLast      = patch{mebibyte - 16<<10, mebibyte - 8<<10, "test, after its snapshot"}
	nestedHole    = patch{mebibyte - 32<<10, mebibyte - 28<<10, ""}
	trashedFirst  = patch{mebibyte, mebibyte + 8<<10, "trashed, before its snapshot"}
	trashedSecond = patch{mebibyte + 4<<10, mebibyte + 12<<10, "trashed, after its snapshot"}
	lateFirst     = patch{mebibyte - 4<<10, mebibyte + 4<<10, "late, in both chunks"}
)

// history is what happens to the volumes: each step is a command, followed by writes to a volume.
var history = []struct {
	command, volume string
	writes          []patch
}{
	{"volume create db --size 2M --chunk-size 1M", "db", []patch{dbFirst}},
	{"volume create log --size 2M --chunk-size 1M", "log", []patch{logFirst}},
	{"volume snapshot create db,log --name monday", "db", []patch{dbSecond, dbHole}},
	{"volume snapshot create db --name tuesday", "db", []patch{dbUndone}},
	{"volume clone db@tuesday test", "test", []patch{testFirst}},
	{"volume snapshot create test --name base", "test", []patch{testLast}},
	{"volume clone test@base nested", "nested", []patch{nestedHole}},
	{command: "volume snapshot delete test@base"},
	{"volume rollback db --to monday --keep-as undo --attached", "db", []patch{dbLast}},
	{"volume clone db@monday trashed", "trashed", []patch{trashedFirst}},
	{"volume snapshot create trashed --name last", "trashed", []patch{trashedSecond}},
	{command: "target unmap --yes " + clonesTarget + " --lun 4"},
	{command: "volume delete trashed --with-snapshots"},
	{command: "volume snapshot schedule db,log --every 1h --keep 10,7d"},
}

// images has the content of each volume and snapshot. "auto" stands for the first snapshot of the schedule.
var images = map[string][]patch{
	"db":           {dbFirst, dbLast},
	"db@monday":    {dbFirst},
	"db@tuesday":   {dbFirst, dbSecond, dbHole},
	"db@undo":      {dbFirst, dbSecond, dbHole, dbUndone},
	"db@auto":      {dbFirst, dbLast},
	"log":          {logFirst, logLast},
	"log@monday":   {logFirst},
	"log@auto":     {logFirst},
	"test":         {dbFirst, dbSecond, dbHole, testFirst, testLast},
	"nested":       {dbFirst, dbSecond, dbHole, testFirst, nestedHole},
	"trashed":      {dbFirst, trashedFirst, trashedSecond},
	"trashed@last": {dbFirst, trashedFirst},
	"late":         {lateFirst},
}

func (c Closed) fillVolumes(ctx context.Context) error {
	if _, err := c.Run(ctx, "target", "create", clonesTarget); err != nil {
		return err
	}
	if _, err := c.Run(ctx, "target", "allow", clonesTarget, "--no-chap", "--initiator", carol); err != nil {
		return err
	}
	mapped := map[string]bool{"": true}
	for _, step := range history {
		_, err := c.Run(ctx, strings.Fields(step.command)...)
		if err == nil && !mapped[step.volume] {
			err = c.mapVolume(ctx, step.volume)
			mapped[step.volume] = true
		}
		for _, p := range step.writes {
			err = errors.Join(err, c.write(ctx, step.volume, p))
		}
		if err != nil {
			return err
		}
	}
	if err := c.AwaitSchedule(ctx); err != nil {
		return err
	}
	if err := c.moveVolumes(ctx); err != nil {
		return err
	}
	return c.write(ctx, "log", logLast)
}

// moveVolumes moves a volume with snapshots, one that is also the base of clones, and a clone.
func (c Closed) moveVolumes(ctx context.Context) error {
	if _, err := c.Run(ctx, "metadata", "backup", filepath.Join(c.Dir, EarlyBackupFile)); err != nil {
		return err
	}

	for _, volume := range []string{"log", "db", "nested"} {
		if _, err := c.Run(ctx, "volume", "move", volume, "--wait"); err != nil {
			return err
		}
	}
	return c.addLateVolume(ctx)
}

// addLateVolume creates, enlarges and maps a volume that EarlyBackupFile lacks. After a restore of that file, only its description
// in the copysets has its name, its layout and its LUN.
func (c Closed) addLateVolume(ctx context.Context) error {
	for _, command := range []string{"volume create late --size 1M --chunk-size 1M", "volume resize late --size 2M"} {
		if _, err := c.Run(ctx, strings.Fields(command)...); err != nil {
			return err
		}
	}
	return errors.Join(c.mapVolume(ctx, "late"), c.write(ctx, "late", lateFirst))
}

// CheckLateVolume compares the volume that is newer than EarlyBackupFile. Clusters below feature level 7 lack it.
func (c Closed) CheckLateVolume(ctx context.Context) error { return c.checkImage(ctx, "late") }

func (c Closed) mapVolume(ctx context.Context, volume string) error {
	_, err := c.Run(ctx, "target", "map", clonesTarget, "--volume", volume, "--lun", strconv.Itoa(slices.Index(luns, volume)))
	return err
}

// open logs in to the LUN of a volume.
func (c Closed) open(ctx context.Context, volume string) (*wire.Host, error) {
	h, err := wire.Open(ctx, c.Portal, wire.Login{Initiator: carol, Target: clonesTarget, ISID: [6]byte{0x80}})
	if err != nil {
		return nil, fmt.Errorf("logging in to %s: %w", volume, err)
	}
	h.LUN = wire.LUN(uint16(slices.Index(luns, volume)))
	h.Timeout = 30 * time.Second
	return h, nil
}

func (c Closed) write(ctx context.Context, volume string, p patch) error {
	h, err := c.open(ctx, volume)
	if err != nil {
		return err
	}
	defer h.Close()
	if p.word == "" {
		return discard(h, p.from, p.to)
	}
	b := make([]byte, p.to-p.from)
	fill(b, p.from, p.word)
	_, err = do(h, rw(write16, p.from, len(b)), 0, b)
	return err
}

// discard unmaps a range, in bytes.
func discard(h *wire.Host, from, to int) error {
	list := make([]byte, 24)
	binary.BigEndian.PutUint16(list, 22)
	binary.BigEndian.PutUint16(list[2:], 16)
	binary.BigEndian.PutUint64(list[8:], uint64(from/blockLen))
	binary.BigEndian.PutUint32(list[16:], uint32((to-from)/blockLen))
	_, err := do(h, []byte{unmap, 0, 0, 0, 0, 0, 0, 0, 24, 0}, 0, list)
	return err
}

// checkVolumes compares the images that every closed cluster has outside the trash.
func (c Closed) checkVolumes(ctx context.Context) (err error) {
	for name := range images {
		if !strings.HasPrefix(name, "trashed") && name != "late" {
			err = errors.Join(err, c.checkImage(ctx, name))
		}
	}
	return err
}

// CheckTrash undeletes the volume in the trash, and compares it and its snapshot.
func (c Closed) CheckTrash(ctx context.Context) error {
	if _, err := c.Run(ctx, "volume", "undelete", "trashed"); err != nil {
		return err
	}
	return errors.Join(c.mapVolume(ctx, "trashed"), c.checkImage(ctx, "trashed"), c.checkImage(ctx, "trashed@last"))
}

func (c Closed) checkImage(ctx context.Context, name string) error {
	want := make([]byte, imageSize)
	for _, p := range images[name] {
		clear(want[p.from:p.to])
		if p.word != "" {
			fill(want[p.from:p.to], p.from, p.word)
		}
	}
	got, err := c.read(ctx, name)
	if err != nil {
		return fmt.Errorf("reading %s: %w", name, err)
	}
	if len(got) != len(want) {
		return fmt.Errorf("%s has %d bytes, want %d", name, len(got), len(want))
	}
	for at := 0; at < len(want); at += blockLen {
		if !bytes.Equal(got[at:at+blockLen], want[at:at+blockLen]) {
			return fmt.Errorf("%s differs at %d: %.64q, want %.64q", name, at, got[at:], want[at:])
		}
	}
	return nil
}

// read returns the content of a volume over iSCSI, and that of a snapshot by an export.
func (c Closed) read(ctx context.Context, name string) (all []byte, err error) {
	volume, snapshot, isSnapshot := strings.Cut(name, "@")
	if snapshot == "auto" {
		r, err := c.Admin.ListSnapshots(ctx, &metav1.ListSnapshotsRequest{})
		i := slices.IndexFunc(r.GetSnapshots(), func(s *metav1.Snapshot) bool { return s.GetVolume() == volume && s.GetScheduled() })
		if i < 0 {
			return nil, errors.Join(errors.New("no scheduled snapshot is listed"), err)
		}
		snapshot = r.GetSnapshots()[i].GetName()
	}
	if isSnapshot {
		return c.Run(ctx, "volume", "export", volume+"@"+snapshot, "-")
	}
	h, err := c.open(ctx, volume)
	if err != nil {
		return nil, err
	}
	defer h.Close()
	for at := 0; at < imageSize; at += piece {
		b, err := do(h, rw(read16, at, piece), piece, nil)
		if err != nil {
			return nil, err
		}
		all = append(all, b...)
	}
	return all, nil
}
