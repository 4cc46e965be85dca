package life

import (
	"fmt"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// standbySite is the name of the second cluster, which has at most one standby.
const standbySite = "b"

// standby returns the standby of the second cluster, or nil if there is none.
func (l *life) standby() (*metav1.Standby, error) {
	if !l.script.Has(standbySite) {
		return nil, nil
	}
	ctx, cancel := l.within(listMax)
	defer cancel()
	all, err := l.script.Named(standbySite).Admin.ListStandbys(ctx, &metav1.ListStandbysRequest{})
	if len(all.GetStandbys()) == 0 {
		return nil, err
	}
	s := all.GetStandbys()[0]
	s.AppliedUnixMs = l.trueTime(s.GetAppliedUnixMs())
	return s, nil
}

// awaitStandby waits until the standby has the newest data that a backup has now. It returns nil if there is no standby.
func (l *life) awaitStandby() (s *metav1.Standby) {
	backups := l.seen.backups
	l.await("work", workMax, func() (err error) {
		s, err = l.standby()
		if s == nil {
			return err
		}
		followed := those(backups, func(b *metav1.VolumeBackup) bool { return b.GetVolume() == s.GetVolumes()[0] })
		for _, b := range followed {
			if b.GetTakenUnixMs() > s.GetAppliedUnixMs() {
				return fmt.Errorf("the standby lacks backup %s: %v", b.GetRef().GetId(), s)
			}
		}
		if s.GetError() != "" && len(followed) > 0 || s.GetJob() != 0 { // a standby without any backup rightly says so
			return fmt.Errorf("the standby is not idle: %v", s)
		}
		return nil
	})
	return s
}

// checkStandby compares test clones of the standby with the backup that it has applied.
func (l *life) checkStandby() {
	s := l.awaitStandby()
	if s.GetApplied() == "" {
		return
	}
	if r := l.run("on b ashlar standby test %s --suffix -test", strings.Join(s.GetVolumes(), ",")); r.Err != nil {
		violated("data", "the standby cannot be tested: %s", r.Stderr)
	}
	after, _ := l.standby()
	for _, name := range s.GetVolumes() {
		if after.GetApplied() == s.GetApplied() {
			l.compareStandby(s, name, name+"-test")
		}
		l.run("on b ashlar volume unbind %s-test --yes", name)
		l.run("on b ashlar volume delete %s-test --now", name)
	}
}

// promoteStandby compares the promoted volumes with the backup that they had.
func (l *life) promoteStandby() {
	s := l.awaitStandby()
	if s.GetApplied() == "" {
		return
	}
	r := l.run("on b ashlar standby promote %s", strings.Join(s.GetVolumes(), ","))
	if r.Err != nil {
		violated("data", "the standby cannot be promoted: %s", r.Stderr)
	}
	if !strings.Contains(r.Stdout, s.GetApplied()) { // it has just applied another one
		return
	}
	for _, name := range s.GetVolumes() {
		l.compareStandby(s, name, name)
	}
}

// compareStandby reads a volume of the second cluster that has the data of one of the standby's volumes.
func (l *life) compareStandby(s *metav1.Standby, original, name string) {
	site := l.script.Named(standbySite)
	ctx, cancel := l.within(workMax)
	defer cancel()
	listed, err := site.Admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: name})
	if err != nil {
		violated("data", "volume %s of the second cluster: %v", name, err)
	}
	binding, err := l.bindAt(site, name, "host-1")
	if err != nil {
		violated("data", "volume %s of the second cluster cannot be bound: %v", name, err)
	}
	h := site.NewHost(loginOf(binding))
	defer h.Close()
	got, err := newOperation(opRead, 0, 0).readBlocks(ctx, h, 0, blocksIn(listed.GetSize()))
	if err != nil {
		violated("data", "volume %s of the second cluster cannot be read: %v", name, err)
	}
	source := l.named(original)
	want := source.during(time.UnixMilli(s.GetAppliedUnixMs()), time.Now(), time.Now())
	if b := l.backups[backupKey{s.GetApplied(), source.family()}]; b != nil {
		want = l.contentOfBackup(b.listed)
		checkSize("the standby of "+original, len(got), want)
		_, taken := l.sourceOf(b.listed)
		source.checkInstant("the standby of "+original, taken, got)
	}
	l.compare("the standby of "+original+", with backup "+s.GetApplied()+",", 0, got, want)
}
