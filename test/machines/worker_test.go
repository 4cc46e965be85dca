//go:build e2e

package machines

import (
	"fmt"
	"strings"
	"testing"
)

// awaitWorkers waits until exactly the named workers are up.
func (m *machine) awaitWorkers(want string) {
	m.t.Helper()
	eventually(m.t, "the workers "+want, func() error {
		var workers []struct {
			Name string
			Up   bool
		}
		m.runJSON("ashlar worker list", &workers)
		var up []string
		for _, w := range workers {
			if w.Up {
				up = append(up, w.Name)
			}
		}
		if got := strings.Join(up, " "); got != want {
			return fmt.Errorf("these are up: %s", got)
		}
		return nil
	})
}

// backUpAndRestore copies the volume v through a new directory repository, and compares the result with ~/image.
func (m *machine) backUpAndRestore(name, dir string) {
	m.t.Helper()
	m.run(fmt.Sprintf("ashlar repository add %s %s --key-file ~/%[1]s.key --force", name, dir))
	var job struct{ Backup string }
	m.runJSON("ashlar backup create v --wait --repository "+name, &job)
	m.run(fmt.Sprintf("ashlar backup restore %s --to %s --repository %[2]s --wait", job.Backup, name))
	m.run(fmt.Sprintf("ashlar volume snapshot create %s --name s && ashlar volume export %[1]s@s ~/%[1]s && cmp ~/image ~/%[1]s", name))
}

// TestBackupInClosedCluster backs up and restores with the worker of a default machine, whose ports other programs have,
// and then with a machine that has only the role worker.
func TestBackupInClosedCluster(t *testing.T) {
	s := newSite(t)
	m1, m2 := s.add("m1"), s.add("m2")
	for _, port := range []int{7470, 7475} {
		m1.run(fmt.Sprintf("setsid -f ashlar console --anonymous --dir /run/other%d --listen %s:%[1]d >/dev/null 2>&1 </dev/null", port, m1.address))
		m1.awaitOutput("ss -ltn", fmt.Sprint(":", port))
	}
	m1.run("ashlar setup --disk /srv/d1")
	m1.awaitWorkers("m1")
	m1.run("mkdir /srv/local && head -c 20M /dev/urandom >~/image && ashlar volume create v --from ~/image")
	m1.refuses("ashlar repository add local /srv/local --key-file ~/local.key", "is on the system disk")
	m1.backUpAndRestore("local", "/srv/local")

	m2.run("mkdir /srv/remote && ashlar setup --join " + strings.TrimSpace(m1.run("ashlar machine token --roles worker")))
	m1.awaitWorkers("m1 m2")
	m1.awaitOutput("ashlar machine show m2", m2.address+":7470")
	m1.run("touch /srv/remote") // m1 cannot use this repository
	m1.backUpAndRestore("remote", "/srv/remote")
	if files := m1.report(t, ""); !strings.Contains(files["machines/m2/worker/metrics.txt"], "ashlar_worker_steps_total") {
		t.Error("the report lacks the metrics of the worker on m2")
	}

	m1.run("ashlar repository remove remote --yes && ashlar machine remove m2")
	m1.awaitWorkers("m1")
}
