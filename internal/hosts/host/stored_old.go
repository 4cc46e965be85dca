package host

import (
	"path/filepath"
)

// usedByDiscovery reports whether discoveries bind their targets to an iface record.
func usedByDiscovery(file string) bool { return hasSetting(readText(file), transportKey, "tcp") }

// upgradeIface removes the transport from an iface record of release 0.3.0. Its sessions are not affected.
func (v *volume) upgradeIface() error {
	databases := v.databases()
	for _, database := range databases {
		file := filepath.Join(database, "ifaces", v.iface())
		if !usedByDiscovery(file) {
			continue
		}
		if err := v.writeRecord(database, file, withSettings(readText(file), [][2]string{{transportKey, ""}})); err != nil {
			return err
		}
		v.did("hid its iface record from the discovery of other targets")
		for _, target := range v.otherTargets(databases, v.NAA) {
			v.log.Warn("the target " + target + " has the iface " + v.iface() + " of volume " + v.Name + ", and so that volume's initiator " +
				"name. Ashlar leaves it alone. To give it the host's name, stop using it, log out of it, and repeat its discovery and login")
		}
	}
	return nil
}
