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
	m1.run("mv " + c.keyFile + " " + oldKeyFile + " && mkdir '/srv/my keys'")
	// The file's name needs quotes, and looks like a flag.
	printed := m1.run("cd '/srv/my keys' && ashlar metadata recovery-key -- '-new key' 2>&1 | grep -o 'ashlar metadata .*'")
	m1.awaitPrinted("ashlar cluster rotate-seal-key --status -o json", `"recovery_key_outdated": true`)
	m1.run("cd '/srv/my keys' && cp ./-new* " + c.keyFile + " && " + printed)
	m1.awaitPrinted("ashlar cluster rotate-seal-key --status -o json", `"recovery_key_outdated": false`)
	e2e.Must(t, c.loginWithCHAP())
	c.change("later", m1)
	c.loseSystemDisks()
	line := m1.namedRecovery("") + " --recovery-key-file "
	m1.refusesCommand(line+oldKeyFile, "if the seal key was replaced")
	c.checkRecovered(m1.recoverFromDisks(line+c.keyFile), false)
}
