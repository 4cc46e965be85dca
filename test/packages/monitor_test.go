//go:build e2e

package packages

import (
	"encoding/json"
	"fmt"
	"net"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// arguments are those of a QMP command.
type arguments map[string]any

// monitor runs a command of QEMU's machine protocol, QMP.
func (m *machine) monitor(command string, args arguments) error {
	conn, err := net.Dial("unix", m.file("monitor"))
	if err != nil {
		return err
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(e2e.ToolMax))
	replies := json.NewDecoder(conn)
	for _, request := range []arguments{{"execute": "qmp_capabilities"}, {"execute": command, "arguments": args}} {
		if err := json.NewEncoder(conn).Encode(request); err != nil {
			return err
		}
		var reply struct{ Return, Error json.RawMessage }
		for reply.Return == nil { // skips the greeting and events
			if err := replies.Decode(&reply); err != nil {
				return err
			}
			if reply.Error != nil {
				return fmt.Errorf("QEMU refuses %s: %s", command, reply.Error)
			}
		}
	}
	return nil
}

// pull removes a SCSI drive without asking the guest. QEMU closes its file, unless plug has opened that.
func (m *machine) pull(serial string) error { return m.monitor("device_del", arguments{"id": serial}) }

// plug puts a SCSI drive into the first free slot.
func (m *machine) plug(serial string) error {
	node := "plugged-" + serial
	err := m.monitor("blockdev-add", arguments{"driver": "raw", "node-name": node, "file": arguments{"driver": "file", "filename": m.file(serial)}})
	if err != nil {
		return err
	}
	return m.monitor("device_add", arguments{"driver": "scsi-hd", "bus": "scsi.0", "id": serial, "drive": node, "serial": serial})
}

// warn makes an NVMe drive report that its reliability is degraded.
func (m *machine) warn(serial string) error {
	const degraded = 1 << 2
	return m.monitor("qom-set", arguments{"path": "/machine/peripheral/" + serial, "property": "smart_critical_warning", "value": degraded})
}
