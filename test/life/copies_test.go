package life

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/backup/repository"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/internal/testsupport/transcript"
)

// twin is a cluster or its copy. They have the same addresses, so only one runs at a time.
type twin struct {
	name string
	// dir is that of the metaserver, which stands for its hardware.
	dir        string
	revertEtcd func()
	disk       *testcluster.Disk
	// backedUp is the pattern in its last backup, and mixed means that the other twin has made a later one.
	backedUp string
	mixed    bool
}

// twins is a cluster and its copy, with one repository.
type twins struct {
	*transcript.Script
	t                       *testing.T
	running, stopped, owner *twin
	writes                  int
}

func withTwins(t *testing.T, otherHardware bool, f func(w *twins)) {
	transcript.Test(t, "cluster small chunkservers=1 metaserver.replicas=1", func(t *testing.T, s *transcript.Script) {
		dir := s.Cluster().Metaservers[0].Config.Dir
		w := &twins{Script: s, t: t, running: &twin{name: "original", dir: dir}, stopped: &twin{name: "copy", dir: dir}}
		w.owner = w.running
		s.Must("ashlar volume create db --size 16MiB")
		s.Must("ashlar repository add r $DIR/r --key-file $DIR/r.key")
		w.backUp()

		w.powerOff(w.running)
		w.powerOff(w.stopped)
		w.stopped.backedUp, w.stopped.mixed = w.running.backedUp, false
		if otherHardware {
			w.stopped.dir += "-copy"
		}
		f(w)
	})
}

func (w *twins) check(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// powerOff ends all daemons, and keeps their state in a twin.
func (w *twins) powerOff(into *twin) {
	c := w.Cluster()
	for _, d := range c.Daemons() {
		d.Kill()
	}
	into.disk = c.Chunkservers[0].Disk.Copy()
	into.revertEtcd = c.Etcd.Save()
}

// powerOn starts a twin while both are off.
func (w *twins) powerOn(next *twin) {
	if next != w.running {
		w.running, w.stopped = w.stopped, w.running
	}
	w.Comment("The %s starts.", next.name)
	c := w.Cluster()
	meta := c.Metaservers[0]
	if meta.Config.Dir != next.dir {
		w.check(os.Rename(meta.Config.Dir, next.dir))
		meta.Config.Dir = next.dir
	}
	next.revertEtcd()
	c.Etcd.Start()
	c.Chunkservers[0].Disk = next.disk

	w.guard(func() {
		for _, d := range c.Daemons() {
			d.Start()
		}
		w.awaitStatus()
	})
}

func (w *twins) swap() {
	w.powerOff(w.running)
	w.powerOn(w.stopped)
}

// awaitStatus waits until the owner is healthy and has stored its metadata, or the other twin says why it does not.
func (w *twins) awaitStatus() {
	if w.running != w.owner {
		w.Must("wait 1m alarm repository-unclaimed")
		w.Must("sleep 3s")
		return
	}
	w.Must(`wait 1m ashlar repository list -o json | grep '"metadata_unix_ms": [1-9]|update r --claim'`)
	w.wantOwner()
}

func (w *twins) wantOwner() {
	w.t.Helper()
	if list := w.Must("ashlar repository list"); strings.Contains(list, "--claim") {
		w.t.Fatalf("the owner is locked out:\n%s", list)
	}
}

// objects returns the checksums of the repository's files.
func (w *twins) objects() map[string][sha256.Size]byte {
	sums := map[string][sha256.Size]byte{}
	root := os.DirFS(filepath.Join(w.Dir, "r"))
	w.check(fs.WalkDir(root, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := fs.ReadFile(root, name)
		sums[name] = sha256.Sum256(content)
		return err
	}))
	return sums
}

// guard runs f, which must leave the repository as it is unless the owner is running.
func (w *twins) guard(f func()) {
	w.t.Helper()
	if w.running == w.owner {
		f()
		return
	}
	before := w.objects()
	defer func() { // also if f fails, because this is the cause
		if !maps.Equal(before, w.objects()) {
			w.t.Errorf("the %s has changed a repository that it does not own", w.running.name)
		}
	}()
	f()
}

// change runs a command that has to succeed in the owner, and to be refused with the remedy in the other twin.
func (w *twins) change(command string) (done bool) {
	w.t.Helper()
	w.guard(func() {
		r := w.Do(command)
		done = r.Err == nil
		refused := strings.Contains(r.Stderr, "ashlar repository update r --claim")
		switch {
		case w.running == w.owner && !done:
			w.t.Fatalf("the owner is locked out: %s", r.Stderr)
		case w.running != w.owner && !refused:
			w.t.Fatalf("the %s was not refused: %s", w.running.name, r.Stderr)
		}
	})
	return done
}

func (w *twins) backUp() {
	w.writes++
	pattern := fmt.Sprint(w.running.name, w.writes)
	w.Must("write db %s", pattern)
	w.Must("logout db")
	if w.change("ashlar backup create db --wait") {
		w.running.backedUp = pattern
		w.running.mixed = false
		w.stopped.mixed = true
	}
}

func (w *twins) prune() { w.change("ashlar repository prune r --wait") }

func (w *twins) claim() {
	w.Must("ashlar repository update r --claim")
	w.owner = w.running
	w.Must("wait 1m no-alarm repository-unclaimed")
}

// restoreLatest checks that a twin gets its own data, or none if the other one has made the last backup.
func (w *twins) restoreLatest() {
	w.guard(func() {
		w.Must("ashlar backup list --scan")
		w.writes++
		name := fmt.Sprint("restored", w.writes)
		r := w.Do("ashlar backup restore db@latest --wait --to " + name)
		if w.running.mixed {
			if !strings.Contains(r.Stderr, "made by a copy of this cluster") {
				w.t.Fatalf("db@latest is the backup of the other twin: %s", r.Stderr)
			}
			return
		}
		w.check(r.Err)
		w.Must("verify %s %s", name, w.running.backedUp)
		w.Must("logout %s", name)
	})
}

func (w *twins) ownerRecords() []string {
	names, err := filepath.Glob(filepath.Join(w.Dir, "r", "*", "owner", "0*"))
	w.check(err)
	return names
}

// crashInRenewal kills the owner's metaserver when the repository has an owner record that the metadata lacks.
func (w *twins) crashInRenewal() {
	if w.running != w.owner {
		return
	}
	before := w.ownerRecords()
	w.Must("delay worker-1 meta-1 200ms")
	w.Must("background ashlar repository prune r")
	for start := time.Now(); slices.Equal(before, w.ownerRecords()); time.Sleep(20 * time.Millisecond) {
		if time.Since(start) > time.Minute {
			w.t.Fatal("a prune has not renewed the ownership")
		}
	}
	w.Must("kill meta-1")
	w.Do("interrupt")
	w.Must("heal")
	w.Must("start meta-1")
	w.awaitStatus()
}

// restoreMetadata restores a metadata backup that is older than the newest owner record.
func (w *twins) restoreMetadata() {
	w.writes++
	w.Must("ashlar metadata backup $DIR/metadata%d", w.writes)
	w.prune()
	w.guard(func() {
		w.Must("wipe etcd")
		w.Must("start etcd")
		w.Must("wait 1m ashlar recover --yes --metadata-file $DIR/metadata%d --older | grep 'The metadata is recovered'", w.writes)
		w.awaitStatus()
		w.Must("wait 1m ashlar volume show db -o json | grep -v '\"reconciling\": true'")
	})
}

// claimFromElsewhere adds an owner record as a copy does that is running at the same time.
func (w *twins) claimFromElsewhere() {
	text, err := os.ReadFile(filepath.Join(w.Dir, "r.key"))
	w.check(err)
	key, err := repository.ParseKey(text)
	w.check(err)
	b, err := bucket.Open(bucket.Config{URL: filepath.Join(w.Dir, "r")})
	w.check(err)
	r, err := repository.Open(w.t.Context(), b, repository.Options{Key: key, Pool: repository.NewPool(repository.MemoryDefault)})
	w.check(err)

	cluster := filepath.Base(filepath.Dir(filepath.Dir(w.ownerRecords()[0])))
	record, err := r.NewestOwner(w.t.Context(), cluster, 0)
	w.check(err)
	record.Number++
	record.Token = "another"
	_, err = r.AddOwner(w.t.Context(), cluster, record)
	w.check(err)
	w.owner = w.stopped
}

// TestCopyOfCluster: of a cluster and its copy, only one changes the repository, and neither takes the other's data for its latest.
func TestCopyOfCluster(t *testing.T) {
	t.Parallel()
	cases := []struct {
		name          string
		otherHardware bool
		run           func(w *twins)
	}{
		{"the original writes first", false, func(w *twins) {
			w.powerOn(w.running)
			w.crashInRenewal()
			w.backUp()
			w.swap()
			w.backUp()
			w.prune()
			w.guard(func() { // adding the repository again changes nothing
				w.Must("ashlar repository remove r --yes")
				w.Must("ashlar repository add r $DIR/r --existing --key-file $DIR/r.key")
				w.awaitStatus()
			})
			w.Must("ashlar repository update r --read-only")
			w.Must("wait 1m no-alarm repository-unclaimed")
			w.swap()
			w.restoreLatest()
		}},
		{"the copy starts first on other hardware", true, func(w *twins) {
			w.powerOn(w.stopped)
			w.backUp()
			w.restoreMetadata()
			w.swap()
			w.restoreMetadata()
			w.backUp()
		}},
		{"a recovery on other hardware prints its claim", true, func(w *twins) {
			w.powerOn(w.stopped)
			w.Must("ashlar metadata backup $DIR/metadata")
			w.Must("wipe etcd")
			w.Must("start etcd")
			w.Must("sleep 10s")
			var claim string
			w.guard(func() {
				claim = w.Must("ashlar recover --metadata-file $DIR/metadata --older --yes | grep -o 'ashlar repository update .*'")
			})
			w.Must("%s", strings.TrimSpace(claim))
			w.owner = w.running
			w.backUp()
		}},
		{"the copy starts first on the same hardware", false, func(w *twins) {
			w.owner = w.stopped
			w.powerOn(w.stopped)
			w.backUp()
			w.swap()
			w.backUp()
			w.claim()
			w.restoreLatest()
			w.backUp()
			w.restoreLatest()
		}},
		{"a copy claims while the original runs", false, func(w *twins) {
			w.powerOn(w.running)
			w.claimFromElsewhere()
			w.Must("write db other")
			if r := w.Do("ashlar backup create db --wait"); r.Err == nil {
				w.t.Fatal("the original has finished a backup in a repository that it does not own")
			}
			w.awaitStatus()
			w.prune()
			w.claim()
			w.backUp()
		}},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			withTwins(t, c.otherHardware, c.run)
		})
	}
}

// TestRandomCopies runs the steps of TestCopyOfCluster in a random order.
func TestRandomCopies(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	seeds := uint64(12)
	if testing.Short() {
		seeds = 2
	}
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			rng := rand.New(rand.NewPCG(seed, 0))
			otherHardware := seed%2 == 0
			withTwins(t, otherHardware, func(w *twins) {
				first := []*twin{w.running, w.stopped}[rng.IntN(2)]
				if !otherHardware {
					w.owner = first
				}
				w.powerOn(first)

				// Restored metadata takes the repository on the owner's hardware, and lists all backups as its own.
				restore := func() {
					if (w.running == w.owner || otherHardware) && !w.running.mixed {
						w.restoreMetadata()
					}
				}
				steps := []func(){w.swap, w.swap, w.backUp, w.backUp, w.prune, w.claim, w.restoreLatest, w.crashInRenewal, restore}
				for range 12 {
					steps[rng.IntN(len(steps))]()
				}
			})
		})
	}
}
