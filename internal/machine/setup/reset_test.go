package setup

import (
	"os"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

// resetLab is a machine with a certificate, metadata and a disk, but without a file in /etc/ashlar.
type resetLab struct {
	*diskLab
	cfg     *machine.Config
	options *Options
}

// newResetLab is like newDiskLab, and hides the directories that setup uses.
func newResetLab(t *testing.T) *resetLab {
	t.Helper()
	l := &resetLab{diskLab: newDiskLab(t), cfg: machine.Default()}
	if l.diskLab == nil {
		return nil
	}
	l.cfg.Name = "m1"
	l.cfg.Zone = "m1"
	l.cfg.Address = "127.0.0.1"
	l.cfg.Disks = []machine.Disk{{Number: 1, Dir: l.dir + "/d1"}}
	l.options = &Options{Timeout: time.Minute, Note: t.Logf, Print: func(*Result) error { return nil }}
	l.sh(`for d in /etc /run /var/lib; do mount -n -t tmpfs none $d; done; mkdir -p /etc/ashlar /var/lib/ashlar/run %s/d1/store
		cd /var/lib/ashlar; mkdir -p etcd/member/wal; touch etcd/member/wal/0.wal; cp -r %s identity`,
		l.dir, trusttest.Closed(t).Dir(t, time.Now(), trust.Roles...))
	l.register(l.dir+"/d1", identity(l.cfg).State().GetClusterId(), 1)
	return l
}

func (l *resetLab) reset() error { return Reset(l.t.Context(), l.options) }

func (l *resetLab) checkKept() {
	l.t.Helper()
	l.sh("ls /var/lib/ashlar/etcd/member/wal/0.wal /var/lib/ashlar/identity %s/d1/store", l.dir)
}

// The administrator gave up on a setup before it started the service, and then ran daemons by hand or restored their files.
func TestUnfinishedSetupDoesNotOwnLaterData(t *testing.T) {
	l := newResetLab(t)
	if l == nil {
		return
	}
	l.sh("rm /var/lib/ashlar/identity/*")
	l.must((&journal{}).write())
	again := *l.options
	again.Name = "localhost"
	again.Disks = []string{l.dir + "/d1"} // the name is refused later, so nothing can start
	l.says(Run(t.Context(), &again), "ashlar setup --adopt")
	l.says(Adopt(t.Context(), l.options, nil), "ashlar setup --reset")
	l.must(l.reset())
	l.checkKept()
	if holdsData(setupFile) {
		t.Error("the setup is still unfinished")
	}
}

// A machine works although its setup never got to remove the journal. Much later it loses its certificate.
func TestResetWithOldJournal(t *testing.T) {
	l := newResetLab(t)
	if l == nil {
		return
	}
	l.must(l.cfg.Save(machine.DefaultFile))
	l.sh("rm /var/lib/ashlar/identity/machine.pem %s/d1/CHUNKSERVER", l.dir) // and its disk is not mounted
	for _, join := range []bool{true, false} {
		l.must((&journal{Join: join}).write())
		l.says(l.reset(), "cannot check that its cluster holds no data")
		l.checkKept()
	}
}

func TestAbandonedResetIsNotContinued(t *testing.T) {
	l := newResetLab(t)
	if l == nil {
		return
	}
	// After the interruption, machine.yaml was restored, the service ran, and the file was lost.
	l.must(l.cfg.Save(resetErasing))
	l.sh("touch /var/lib/ashlar/run/status")
	l.says(l.reset(), "the service has run since")
	l.checkKept()

	l.sh("cp %s %s", resetErasing, machine.DefaultFile)
	l.options.Timeout = time.Millisecond // there is no cluster to ask
	if l.reset() == nil || holdsData(resetErasing) {
		t.Error("the abandoned reset is still recorded")
	}
	l.checkKept()

	l.sh("rm /var/lib/ashlar/run/status; mv %s %s", machine.DefaultFile, resetErasing)
	l.must(l.reset())
	if left := l.sh("find /etc/ashlar /var/lib/ashlar %s/d1 -mindepth 1", l.dir); left != "" {
		t.Errorf("the reset has left %s", left)
	}
}

// After a restore of older metadata, a cluster without volumes can have data.
func TestResetOfRestoredCluster(t *testing.T) {
	s := &metav1.ClusterStatusReply{}
	empty := checkEmpty(s)
	s.Alarms = []*metav1.Alarm{{Id: alarm.Strays.ID}}
	if restored := checkEmpty(s); empty != nil || restored == nil {
		t.Errorf("empty: %v; restored: %v", empty, restored)
	}
}

// The identity-dir of an adopted machine can be any directory.
func TestResetKeepsForeignIdentityDir(t *testing.T) {
	l := newResetLab(t)
	if l == nil {
		return
	}
	l.cfg.IdentityDir = l.dir
	l.must(l.cfg.Save(resetKeeping))
	l.must(l.reset())
	l.sh("ls %s/d1/store", l.dir)
}

// The check of a device does not replay its log, so it can see the chunkserver that the disk had before.
func TestEraseChecksOwnerAgain(t *testing.T) {
	l := newResetLab(t)
	if l == nil {
		return
	}
	dir := l.dir + "/d1"
	r := &run{Options: l.options, service: &Service{Owner: Owner{-1, -1}}}
	p := &plan{cfg: l.cfg, disks: &DiskPlan{}, erase: []string{dir}, cluster: &metav1.CheckJoinReply{ClusterId: labCluster, RemovedChunkservers: []uint64{3}}}
	l.register(dir, labCluster, 7)
	l.must(r.prepareDisks(t.Context(), p))
	l.checkKept()
	l.register(dir, labCluster, 3)
	l.must(r.prepareDisks(t.Context(), p))
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("%v, %v", left, err)
	}
}
