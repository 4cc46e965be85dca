package metaserver

import (
	"crypto/sha256"
	"encoding/hex"
	"io/fs"
	"path"
	"slices"
	"strings"
)

// hardwareIDsMax bounds the network cards that identify one machine.
const hardwareIDsMax = 4

// hardwareIDs identifies where a metaserver runs, by what a copy of its disks does not take along: the permanent addresses of the
// machine's network cards, and the path of its directory. Each card has its own id, so that replacing one changes nothing.
// sysNet is /sys/class/net.
func hardwareIDs(sysNet fs.FS, dir string) []string {
	addresses := permanentAddresses(sysNet)
	if len(addresses) == 0 { // as in a container
		addresses = []string{""}
	}
	var ids []string
	for _, address := range addresses[:min(len(addresses), hardwareIDsMax)] {
		sum := sha256.Sum256([]byte(address + "\x00" + dir))
		ids = append(ids, hex.EncodeToString(sum[:8]))
	}
	return ids
}

// permanentAddresses returns the sorted MAC addresses that the network cards have from their maker or hypervisor.
func permanentAddresses(sysNet fs.FS) (addresses []string) {
	links, _ := fs.ReadDir(sysNet, ".") // without sysfs there are none
	for _, link := range links {
		read := func(name string) string {
			text, _ := fs.ReadFile(sysNet, path.Join(link.Name(), name)) // empty if the link has no such attribute
			return strings.TrimSpace(string(text))
		}
		_, err := fs.Stat(sysNet, path.Join(link.Name(), "device"))
		isCard := err == nil
		hasOwnAddress := read("addr_assign_type") == "0" // not random, and not set by software

		switch beforeBond := read("bonding_slave/perm_hwaddr"); {
		case !isCard:
		case beforeBond != "":
			addresses = append(addresses, beforeBond)
		case hasOwnAddress:
			addresses = append(addresses, read("address"))
		}
	}
	slices.Sort(addresses)
	return slices.Compact(addresses)
}

// hardware returns the sorted ids of all running metaservers.
func (s *Server) hardware() []string {
	ids := slices.Clone(s.hardwareIDs) // the election may not list this one yet
	for _, c := range s.election.Candidates() {
		ids = append(ids, strings.Fields(c.Hardware)...)
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}
