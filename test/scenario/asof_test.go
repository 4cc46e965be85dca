package scenario

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator/peer"
)

// linkFiles gives each file below from the same name below to, unless that exists.
func linkFiles(t *testing.T, from, to string) {
	t.Helper()
	must(t, filepath.WalkDir(from, func(name string, entry fs.DirEntry, err error) error {
		target := to + strings.TrimPrefix(name, from)
		switch {
		case err == nil && entry.IsDir():
			err = os.MkdirAll(target, 0o700)
		case err == nil:
			err = os.Link(name, target)
		}
		if errors.Is(err, fs.ErrExist) || errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	}))
}

// pause lets some time pass, and returns a time in the middle of it for --as-of.
func pause() string {
	time.Sleep(5 * time.Second)
	defer time.Sleep(time.Second)
	return time.Now().UTC().Format(time.RFC3339)
}

// backupIDs returns the ids in "backup list" for the volume db.
func (s *recoverySite) backupIDs(flags string) (ids []string) {
	var all []struct{ ID string }
	s.decode("backup list db "+flags, &all)
	for _, b := range all {
		ids = append(ids, b.ID)
	}
	return ids
}

// deleteVolumes deletes the volumes from populate.
func (s *recoverySite) deleteVolumes(c *peer.CHAP) {
	s.run("target unmap --yes %s --lun 0", c.Name)
	s.run("target unmap --yes %s --lun 3", c.Name)
	s.run("volume delete db --now --with-snapshots")
	s.run("volume delete log --now --with-snapshots")
}

// TestRecoverAfterTheft: an administrator deletes everything, and then makes many more changes. The
// repository is append-only: it ends up with the deletions, and with all that they were meant to remove.
func TestRecoverAfterTheft(t *testing.T) {
	scenario(t, func(t *testing.T) {
		old := newRecoverySite(newRack(t, recoverySettings))
		repository := old.script.Dir + "/repository"
		kept := old.script.Dir + "/kept"
		c, naa := old.populate()
		old.awaitDocuments()
		before := pause()
		linkFiles(t, repository, kept)

		ids := old.backupIDs("")
		for _, id := range ids {
			old.run("backup delete %s --yes --wait", id)
		}
		id := ids[len(ids)-1]
		old.deleteVolumes(c)
		old.run("target delete %s", c.Name)
		for range 26 {
			old.run("target create %sfiller", targetPrefix)
			time.Sleep(2500 * time.Millisecond)
			linkFiles(t, repository, kept)
			old.run("target delete %sfiller", targetPrefix)
			time.Sleep(2500 * time.Millisecond)
		}
		old.killAll()
		linkFiles(t, kept, repository)

		const direct = " --repository-url $DIR/repository --key-file $DIR/key"
		old.refused("backup extract db@latest $DIR/db.raw"+direct, "has been deleted")
		old.run("backup extract db@latest $DIR/db.raw --as-of %s%s", before, direct)
		says(t, old.run("backup list --as-of %s%s", before, direct), id)
		old.run("backup extract-metadata $DIR/records.gz --as-of %s%s", before, direct)

		s := newRecoverySite(old.second(recoverySettings))
		s.refused("backup restore "+id, "there is no backup")
		output := s.try("cluster recover").Stderr
		advice := regexp.MustCompile(`run: ashlar (cluster recover .*--as-of \S+)`).FindStringSubmatch(output)
		if advice == nil {
			t.Fatalf("no time is suggested:\n%s", output)
		}

		// A group of which an object is really gone is not started.
		packs, err := filepath.Glob(repository + "/*/*/data/*/*")
		must(t, err)
		must(t, os.Remove(packs[0]))
		s.refused("backup restore "+id+" --as-of "+before, "is gone from the repository")
		says(t, s.recover("--as-of "+before), "volume db fail", "volume log fail")
		if out := s.run("volume list"); strings.Contains(out, "db") {
			t.Fatalf("a volume was created:\n%s", out)
		}
		linkFiles(t, kept, repository)

		says(t, s.try(advice[1]).Stderr, "Ignoring what has happened since", "UTC")
		s.run("%s --apply --wait", advice[1])
		s.await("the gateway has the target", func() bool {
			p, err := s.login(c, c.Secret)
			return err == nil && p.MustDo([]byte{peer.Inquiry, 0, 0, 0, 36, 0}, 36, nil).Data[0] == 0
		})
		s.expectVolumes(c, naa)
		s.run("backup create db,log --wait")
		s.run("backup verify db@%s --data --wait", s.backupIDs("")[0])
	})
}

// TestRecoverAfterRansomware returns the volumes of a running cluster to the time before a host has encrypted them.
func TestRecoverAfterRansomware(t *testing.T) {
	scenario(t, func(t *testing.T) {
		s := newRecoverySite(newRack(t, recoverySettings))
		tooEarly := pause()
		c, naa := s.populate()
		s.await("the schedule has made a backup", func() bool { return len(s.backupIDs("")) == 2 })
		clean := s.backupIDs("")
		before := pause()
		p, _ := s.disk(c)
		p.Store(2048, 512, peer.Pattern(1<<20, 9))
		p.Leave()
		s.run("backup create db,log --wait")

		ids := s.backupIDs("--as-of " + before)
		if !slices.Equal(ids, clean) {
			t.Fatalf("the backups as of %s are %v", before, ids)
		}
		s.refused("backup restore db@latest --to clean --as-of "+tooEarly, "no such backup at that time")
		restore := s.try("backup restore db@latest --to clean --wait --as-of " + before)
		must(t, restore.Err)
		says(t, restore.Stderr, ids[1], "a group of db, log")
		says(t, s.try("cluster recover --as-of "+before).Stderr, "keeps its present data")

		s.deleteVolumes(c)
		output := s.try("cluster recover --apply --wait --as-of " + before).Stderr
		advice := regexp.MustCompile(`retention with: ashlar (.*)`).FindStringSubmatch(output)
		if advice == nil {
			t.Fatalf("retention does not wait for the user:\n%s", output)
		}
		s.run("%s", advice[1])
		says(t, s.recover("--apply --wait --as-of "+before), "volume db keep", "schedule db,log keep")
		s.await("the gateway has the LUN", func() bool {
			p, err := s.login(c, c.Secret)
			return err == nil && p.MustDo([]byte{peer.Inquiry, 0, 0, 0, 36, 0}, 36, nil).Data[0] == 0
		})
		s.expectVolumes(c, naa)
	})
}

// TestDescriptionsLastAsLongAsBackups: a repository gets a description only after a change, and has that of each time for
// which it has a backup.
func TestDescriptionsLastAsLongAsBackups(t *testing.T) {
	scenario(t, func(t *testing.T) {
		old := newRecoverySite(newRack(t, recoverySettings))
		descriptions := func() []string {
			names, err := filepath.Glob(old.script.Dir + "/repository/*/documents/description/*")
			must(t, err)
			return names
		}
		old.run("volume create gone --size 8MiB")
		old.run("backup create gone --wait")
		old.run("volume delete gone --now --with-snapshots")
		c, _ := old.populate()
		before := pause()
		early := descriptions()
		for i := range 55 {
			old.run("volume label db n=%d", i)
			time.Sleep(3 * time.Second)
		}

		// A new term finds that the description is current, unless it is damaged.
		restart := func() {
			since := time.Now().UnixMilli()
			for _, d := range old.Metaservers {
				d.Kill()
				d.Start()
			}
			old.await("the repository has the metadata", func() bool {
				var all []struct {
					MetadataUnixMs int64 `json:"metadata_unix_ms"`
				}
				old.decode("repository list", &all)
				return all[0].MetadataUnixMs > since
			})
		}
		all := descriptions()
		restart()
		if now := descriptions(); len(all) < len(early)+55 || !slices.Equal(now, all) {
			t.Fatalf("there were %d descriptions, %d after 55 changes, and %d after a restart", len(early), len(all), len(now))
		}
		must(t, os.Truncate(all[len(all)-1], 10))
		restart()
		if now := descriptions(); len(now) != len(all)+1 {
			t.Fatalf("there are %d descriptions after the last of %d was damaged", len(now), len(all))
		}
		old.killAll()

		s := newRecoverySite(old.second(recoverySettings))
		says(t, s.recover("--as-of "+before), "volume gone skip", "volume db create", "lun "+c.Name+"/0 create", "schedule db,log create")
		for _, name := range early {
			must(t, os.Remove(name))
		}
		s.refused("cluster recover --apply --wait --as-of "+before, "the recovery is incomplete")
		says(t, s.recover("--no-restore --apply --wait --as-of "+pause()+" --cluster "+filepath.Base(filepath.Join(early[0], "../../.."))),
			"volume db keep", "lun "+c.Name+"/0 create")
	})
}
