package proxmox_test

import (
	"fmt"
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/transcript"
)

// TestMain adds two steps:
//
//	pve OPERATION [FLAG...]   runs an operation as the plugin does on node1, for the storage s with the token in $DIR/token
//	active DISK NODE          binds a disk as its activation on that node does
//
// Activation itself needs the kernel's initiator, and is tested in a virtual machine.
func TestMain(m *testing.M) {
	transcript.Isolate()
	transcript.Register("pve", transcript.Verb{MinArgs: 1, Run: runOperation})
	transcript.Register("active", transcript.Verb{MinArgs: 2, Run: bindNode})
	m.Run()
}

func TestTranscripts(t *testing.T) { transcript.Run(t, "testdata/*.txt") }

func runOperation(c *transcript.Call) error {
	line := "ashlar proxmox --storage s --node node1 --token-file $DIR/token " + strings.Join(c.Args, " ")
	if !strings.Contains(line, "--prefix") {
		line += " --prefix p"
	}
	r := c.Try(line)
	fmt.Fprint(c.Stdout, r.Stdout)
	fmt.Fprint(c.Stderr, r.Stderr)
	return r.Err
}

func bindNode(c *transcript.Call) error {
	_, err := c.Cluster().Admin.BindVolume(c.TB().Context(), &metav1.BindVolumeRequest{
		Volume: "p." + c.Args[0], Host: c.Args[1], Initiator: "iqn.2026-01.example.test:" + c.Args[1],
		Note: "Proxmox VE storage p", Shared: true, Credentials: &metav1.BindingCredentials{},
	})
	return err
}

// TestRollbacksDoNotEnd: each rollback adds a base, and a volume can have only eight.
func TestRollbacksDoNotEnd(t *testing.T) {
	t.Parallel()
	transcript.Test(t, "cluster small workers=0 metaserver.copysets-per-chunkserver=1", func(t *testing.T, s *transcript.Script) {
		s.Must("ashlar user create pve --role operator > $DIR/token")
		s.Must("pve allocate --guest 100 --size 1048576")
		s.Must("write p.vm-100-disk-0 a")
		s.Must("logout p.vm-100-disk-0")
		s.Must("ashlar volume unbind p.vm-100-disk-0")
		for n := range 10 {
			s.Must("pve snapshot --disk vm-100-disk-0 --snapshot s%d", n)
			s.Must("pve rollback --disk vm-100-disk-0 --snapshot s%d", n)
			s.Must("wait ashlar volume show p.vm-100-disk-0 -o json | json work | grep null")
		}
		s.Must("verify p.vm-100-disk-0 a")
	})
}
