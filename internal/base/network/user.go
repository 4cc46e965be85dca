package network

import (
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
)

// FromOwnUser reports whether the other end of an accepted connection is an open socket of this machine that belongs to
// the user of this process, or to root. A simulated network has only one user.
func FromOwnUser(c net.Conn) bool {
	if _, isTCP := current().(TCP); !isTCP {
		return true
	}
	from, fromErr := netip.ParseAddrPort(c.RemoteAddr().String())
	to, toErr := netip.ParseAddrPort(c.LocalAddr().String())
	if fromErr != nil || toErr != nil {
		return false
	}
	// The kernel may skip a row if other sockets close during the read, so a miss is confirmed.
	for _, table := range []string{"tcp", "tcp6", "tcp", "tcp6"} {
		text, _ := os.ReadFile("/proc/net/" + table) // tcp6 is missing without IPv6
		if uid, found := socketOwner(string(text), from, to, table == "tcp6"); found {
			return uid == 0 || uid == os.Geteuid()
		}
	}
	return false
}

// socketOwner returns the user of a connected socket in the text of /proc/net/tcp or tcp6.
func socketOwner(table string, local, remote netip.AddrPort, ipv6 bool) (uid int, found bool) {
	const uidColumn, inodeColumn = 7, 9
	ends := " " + tableAddress(local, ipv6) + " " + tableAddress(remote, ipv6) + " "
	for row := range strings.Lines(table) {
		if !strings.Contains(row, ends) {
			continue
		}
		// A socket that its process has closed has no inode, and is listed as root's, whoever has sent its data.
		if columns := strings.Fields(row); len(columns) > inodeColumn && columns[inodeColumn] != "0" {
			uid, err := strconv.Atoi(columns[uidColumn])
			return uid, err == nil
		}
	}
	return 0, false
}

// tableAddress formats an address as those files do: in words of the machine's byte order.
func tableAddress(a netip.AddrPort, ipv6 bool) string {
	raw := a.Addr().Unmap().AsSlice()
	if ipv6 {
		raw = new(a.Addr().As16())[:]
	}
	var text []byte
	for word := range slices.Chunk(raw, 4) {
		text = fmt.Appendf(text, "%08X", binary.NativeEndian.Uint32(word))
	}
	return fmt.Sprintf("%s:%04X", text, a.Port())
}
