package etcdmember

import (
	"os"
	"runtime/debug"
	"strconv"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/etcdwire"
)

// A damaged database makes etcd panic in goroutines of its own, so only the next process can act on it. Each start of
// etcd creates a file in the member's directory, which stays empty unless etcd crashes. A process that is killed, and
// a power cut, write nothing.

const (
	// crashPrefix is followed by the number of the start, from 1 to crashesMax.
	crashPrefix = "crash-"
	// crashesMax is the number of consecutive crashes after which a member counts as damaged.
	crashesMax = 3
)

func (d directory) crashFile(n int) string { return d.join(memberDir, crashPrefix+strconv.Itoa(n)) }

// crashes returns how many of the last starts in a row have ended in a crash, up to crashesMax.
func (d directory) crashes() int {
	for n := range crashesMax {
		info, err := os.Stat(d.crashFile(n + 1))
		if err != nil {
			return n
		}
		if info.Size() == 0 {
			return 0
		}
	}
	return crashesMax
}

// createCrashFile returns the empty file for the next start.
func (d directory) createCrashFile() (*os.File, error) {
	next := min(d.crashes()+1, crashesMax)
	for n := crashesMax; n >= next; n-- {
		if err := os.RemoveAll(d.crashFile(n)); err != nil {
			return nil, err
		}
	}
	return os.OpenFile(d.crashFile(next), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
}

// watchCrashes directs the report of a crash to a new file. etcd can run without it.
func (d *Daemon) watchCrashes() {
	_ = d.crashReport.Close() // it may be nil, and is empty otherwise
	var err error
	d.crashReport, err = d.dir.createCrashFile()
	if err == nil {
		err = debug.SetCrashOutput(d.crashReport, debug.CrashOptions{})
	}
	if err != nil {
		d.o.Log.Warn("cannot record crashes of etcd", zap.Error(err))
	}
}

// recordCrash counts an error with which etcd has failed as a crash.
func (d *Daemon) recordCrash(err error) {
	_, _ = d.crashReport.WriteString(err.Error() + "\n") // without the file, the member stays
}

// retireIfDamaged sets aside a member that keeps crashing, if the others have a quorum. The active metaserver then gives
// the daemon a new one. others are states from after the last crash.
func (d *Daemon) retireIfDamaged(others []*metav1.EtcdState) error {
	if d.dir.crashes() < crashesMax || d.diskFull() {
		return nil
	}
	if !othersHaveQuorum(d.mu.state, others) {
		d.o.Log.Error("this machine's etcd member keeps crashing, and is kept because no other members have a quorum. Start their machines. " +
			"If that gives no quorum, run ashlar recover on another machine with a member. If there is none, see docs/disaster-recovery.md")
		return nil
	}
	return d.retire("it keeps crashing, and the other members have a quorum")
}

// othersHaveQuorum reports whether a majority of the voters, not counting own, follow one leader. Every committed entry
// is then on one of them.
func othersHaveQuorum(own *metav1.EtcdState, others []*metav1.EtcdState) bool {
	for _, leader := range others {
		if !etcdwire.Leads(leader) || !etcdwire.SameCluster(own, leader) {
			continue
		}
		voters := etcdwire.Voters(leader.GetMembers())
		following := 0
		for _, m := range voters {
			s := etcdwire.Running(others, m.GetName())
			if m.GetName() != own.GetSelf().GetName() && s.GetLeader() == leader.GetLeader() {
				following++
			}
		}
		if 2*following > len(voters) {
			return true
		}
	}
	return false
}
