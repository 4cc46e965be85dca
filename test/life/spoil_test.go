package life

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/transcript"
)

// spoil damages an object of the repository, and lets it have one first.
func (g *generator) spoil() {
	if group := g.someGroup(); group != "" && (len(g.seen.backups) == 0 || g.chance(2)) {
		g.ashlar("backup create %s", group)
		g.step("pause 3s")
	}
	g.step("spoil %s %s %d", pick(g, "flip", "flip", "remove"), pick(g, "data", "data", "index"), g.rnd.IntN(1<<20))
}

func (l *life) spoilStep(c *transcript.Call) {
	all, _ := filepath.Glob(filepath.Join(l.script.Dir, "repository/*/*", c.Args[1], "*/*")) // the pattern is valid
	if len(all) == 0 {
		return
	}
	n := number(c.Args[2])
	name := all[n%len(all)]
	l.note("%s: %s", c.Args[0], name)
	l.spoiled = true
	l.count("spoil")
	for _, b := range l.backups {
		b.compared = false
	}
	const header = 48 // a restore does not need that of a pack
	object, err := os.ReadFile(name)
	if err == nil && c.Args[0] == "flip" && len(object) > header {
		object[header+n%(len(object)-header)] ^= 1 << (n % 8)
		err = os.WriteFile(name, object, 0o600)
	} else if err == nil {
		err = os.Remove(name)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		l.script.TB().Fatal(err)
	}
}

var lostRange = regexp.MustCompile(`offset (\d+), length (\d+)`)

// withoutLost returns the content of a backup with zeroes in the ranges that a command has listed, and whether there are any.
func (l *life) withoutLost(listed *metav1.VolumeBackup, stderr string) (image, bool) {
	want := l.contentOfBackup(listed)
	ranges := lostRange.FindAllStringSubmatch(stderr, -1)
	if len(ranges) > 0 && !l.spoiled {
		violated("data", "backup %s has lost data, although no object was damaged: %s", listed.GetRef().GetId(), stderr)
	}
	for _, r := range ranges {
		for block := range number(r[2]) / blockSize {
			want[number(r[1])/blockSize+block] = []stamp{zeros}
		}
	}
	return want, len(ranges) > 0
}

// listedNow returns the last listing of a backup, or nil.
func (l *life) listedNow(b *metav1.VolumeBackup) *metav1.VolumeBackup {
	return first(l.seen.backups, func(other *metav1.VolumeBackup) bool { return keyOf(other) == keyOf(b) })
}

// checkDamaged restores one damaged backup of each volume, and checks that the cluster then marks all of them.
func (l *life) checkDamaged(damaged []*metav1.VolumeBackup) {
	restored := map[string]bool{}
	for _, b := range damaged {
		if family := b.GetRef().GetFamily(); !restored[family] {
			restored[family] = l.restoreDamaged(b)
		}
	}
	l.await("status", workMax, func() error {
		for _, b := range damaged {
			if now := l.listedNow(b); now != nil && now.GetDamage() == "" {
				return fmt.Errorf("backup %s of %s has lost data, but is not marked", b.GetRef().GetId(), b.GetVolume())
			}
		}
		return l.checkWorkHasEnded()
	})
	l.changed = time.Now()
	l.repair()
}

// restoreDamaged compares a restore with the model. It reports false if the backup has been deleted.
func (l *life) restoreDamaged(b *metav1.VolumeBackup) bool {
	name := fmt.Sprint("rescued-", len(l.planned))
	r := l.run("ashlar backup restore %s@%s --to %s --zero-lost --wait", b.GetVolume(), b.GetRef().GetId(), name)
	want, lost := l.withoutLost(b, r.Stderr)
	l.planned[name] = want
	l.await("work", workMax, func() error { return nil })
	if r.Err != nil && l.listedNow(b) == nil {
		return false
	}
	if r.Err != nil || !lost {
		violated("data", "the restore of the damaged backup %s fails or lists no range: %s", b.GetRef().GetId(), r.Stderr)
	}
	l.note("restored the damaged backup %s: %s", b.GetRef().GetId(), r.Stderr)
	if _, err := l.readVolume(l.named(name)); err != nil {
		violated("data", "volume %s cannot be read: %v", name, err)
	}
	l.do("ashlar volume unbind " + name + " --yes")
	l.do("ashlar volume delete " + name + " --now")
	return true
}

// endDamage follows the remedy for damaged backups. It leaves the cluster time to upload the data again by itself.
func (l *life) endDamage(a *metav1.Alarm) bool {
	l.pause(steady)
	a = first(l.seen.status.GetAlarms(), func(now *metav1.Alarm) bool { return now.GetId() == a.GetId() })
	i := slices.IndexFunc(a.GetActions(), func(action *metav1.Action) bool {
		return action.GetCommand() == "backup create" || action.GetCommand() == "repository update"
	})
	if i < 0 || l.checkWorkHasEnded() != nil {
		return false
	}
	action := a.GetActions()[i]
	return l.act(a.GetId(), "ashlar %s %s", action.GetCommand(), strings.Join(action.GetArguments(), " "))
}
