package setup

import (
	"os"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
	"github.com/ashlar-storage/ashlar/internal/testsupport/disklab"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

// resetLab is a machine with a certificate, metadata and a disk, but without a file in /etc/ashlar.
type resetLab struct {
	*disklab.Lab
	cfg     *machine.Config
	options *Options
}

// newResetLab is like disklab.New, and hides the directories that setup uses.
func newResetLab(t *testing.T) *resetLab {
	t.Helper()
	l := &resetLab{Lab: disklab.New(t), cfg: machine.Default()}
	if l.Lab == nil {
		return nil
	}
	l.cfg.Name = "m1"
	l.cfg.Zone = "m1"
	l.cfg.Address = "127.0.0.1"
	l.cfg.Disks = []machine.Disk{{Number: 1, Dir: l.Dir + "/d1"}}
	l.options = &Options{Timeout: time.Minute, Note: t.Logf, Print: func(*Result) error { return nil }}
	l.Sh(`for d in /etc /run /var/lib; do mount -n -t tmpfs none $d; done; mkdir -p /etc/ashlar /var/lib/ashlar/run %s/d1/store
		cd /var/lib/ashlar; mkdir -p etcd/member/wal; touch etcd/member/wal/0.wal; cp -r %s identity`,
		l.Dir, trusttest.Closed(t).Dir(t, time.Now(), trust.Roles...))
	l.Register(l.Dir+"/d1", identity(l.cfg).State().GetClusterId(), 1)
	return l
}

func (l *resetLab) reset() error { return Reset(l.T.Context(), l.options) }

func (l *resetLab) checkKept() {
	l.T.Helper()
	l.Sh("ls /var/lib/ashlar/etcd/member/wal/0.wal /var/lib/ashlar/identity %s/d1/store", l.Dir)
}

// The administrator gave up on a setup before it started the service, and then ran daemons by hand or restored their files.
func TestUnfinishedSetupDoesNotOwnLaterData(t *testing.T) {
	l := newResetLab(t)
	if l == nil {
		return
	}
	l.Sh("rm /var/lib/ashlar/identity/*")
	l.Must((&journal{}).write())
	again := *l.options
	again.Name = "localhost"
	again.Disks = []string{l.Dir + "/d1"} // the name is refused later, so nothing can start
	l.Says(Run(t.Context(), &again), "ashlar setup --adopt")
	l.Says(Adopt(t.Context(), l.options, nil), "ashlar setup --reset")
	l.Must(l.reset())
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
	l.Must(l.cfg.Save(machine.DefaultFile))
	l.Sh("rm /var/lib/ashlar/identity/machine.pem %s/d1/CHUNKSERVER", l.Dir) // and its disk is not mounted
	for _, join := range []bool{true, false} {
		l.Must((&journal{Join: join}).write())
		l.Says(l.reset(), "cannot check that its cluster holds no data")
		l.checkKept()
	}
}

func TestAbandonedResetIsNotContinued(t *testing.T) {
	l := newResetLab(t)
	if l == nil {
		return
	}
	// After the interruption, machine.yaml was restored, the service ran, and the file was lost.
	l.Must(l.cfg.Save(resetErasing))
	l.Sh("touch /var/lib/ashlar/run/status")
	l.Says(l.reset(), "the service has run since")
	l.checkKept()

	l.Sh("cp %s %s", resetErasing, machine.DefaultFile)
	l.options.Timeout = time.Millisecond // there is no cluster to ask
	if l.reset() == nil || holdsData(resetErasing) {
		t.Error("the abandoned reset is still recorded")
	}
	l.checkKept()

	l.Sh("rm /var/lib/ashlar/run/status; mv %s %s", machine.DefaultFile, resetErasing)
	l.Must(l.reset())
	if left := l.Sh("find /etc/ashlar /var/lib/ashlar %s/d1 -mindepth 1", l.Dir); left != "" {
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
	l.cfg.IdentityDir = l.Dir
	l.Must(l.cfg.Save(resetKeeping))
	l.Must(l.reset())
	l.Sh("ls %s/d1/store", l.Dir)
}

// The check of a device does not replay its log, so it can see the chunkserver that the disk had before.
func TestEraseChecksOwnerAgain(t *testing.T) {
	l := newResetLab(t)
	if l == nil {
		return
	}
	dir := l.Dir + "/d1"
	r := &run{Options: l.options, service: &Service{Owner: Owner{-1, -1}}}
	p := &plan{cfg: l.cfg, disks: &disks.Plan{}, erase: []string{dir}, cluster: &metav1.CheckJoinReply{ClusterId: disklab.Cluster, RemovedChunkservers: []uint64{3}}}
	l.Register(dir, disklab.Cluster, 7)
	l.Must(r.prepareDisks(t.Context(), p))
	l.checkKept()
	l.Register(dir, disklab.Cluster, 3)
	l.Must(r.prepareDisks(t.Context(), p))
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("%v, %v", left, err)
	}
}
