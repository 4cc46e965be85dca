//go:build e2e

package machines

import (
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// TestRecoverAfterNewSealKey: the copies from after a replacement need the new recovery key file.
func TestRecoverAfterNewSealKey(t *testing.T) {
	c := newDoomedCluster(t, 1, "")
	m1 := c.machines[0]
	oldKeyFile := c.keyFile + ".old"
	m1.run("ashlar cluster rotate-seal-key")
	m1.run("mv " + c.keyFile + " " + oldKeyFile + " && ashlar metadata recovery-key " + c.keyFile)
	e2e.Must(t, c.loginWithCHAP())
	c.change("later", m1)
	c.loseSystemDisks()
	line := m1.namedRecovery("") + " --recovery-key-file "
	m1.refusesCommand(line+oldKeyFile, "if the seal key was replaced")
	c.checkRecovered(m1.recoverFromDisks(line+c.keyFile), false)
}
