package metaserver

import (
	"slices"
	"testing"
	"testing/fstest"
)

func TestPermanentAddresses(t *testing.T) {
	sysNet := fstest.MapFS{}
	for name, text := range map[string]string{
		"eth0/device": "", "eth0/addr_assign_type": "0", "eth0/address": "own",
		"eth1/device": "", "eth1/addr_assign_type": "3", "eth1/address": "of the bond", "eth1/bonding_slave/perm_hwaddr": "before the bond",
		"usb0/device": "", "usb0/addr_assign_type": "1", "usb0/address": "random",
		"lo/addr_assign_type": "0", "lo/address": "no card",
	} {
		sysNet[name] = &fstest.MapFile{Data: []byte(text + "\n")}
	}
	if got := permanentAddresses(sysNet); !slices.Equal(got, []string{"before the bond", "own"}) {
		t.Errorf("the addresses are %q", got)
	}

	before := hardwareIDs(sysNet, "/dir")
	sysNet["eth0/address"].Data = []byte("replaced")
	if after := hardwareIDs(sysNet, "/dir"); after[0] != before[0] || after[1] == before[1] {
		t.Errorf("one new card has changed %q to %q", before, after)
	}
}
