//go:build e2e

package browser

import (
	"strings"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
)

// limits sets a limit, sees a host reach it, and removes it.
func limits(b *tab) {
	b.open("/volume?name=demo")
	b.press("Limits")
	b.fill("IOPS limit", "50")
	b.fill("Bandwidth limit", "200 MB")
	b.press("Save limits", "50 IOPS is out of range")
	b.check("limit-refused")
	b.fill("IOPS limit", "100")
	b.fill("Weight", "200")
	b.press("Save limits", "Limits saved", "100 IOPS, 200MiB/s, weight 200")
	stop := b.work(b.cl.Portals[0], b.cl.Target, hostName, load.Config{Blocks: 4096, Depth: 8, MaxBlocks: 1, ReadPct: 100})
	b.await(`parseInt(document.getElementById("facts").innerText.split(/At the limit/i)[1]) > 50`)
	b.check("limit")
	stop()
	b.open("/volumes", "100 IOPS, 200MiB/s, weight 200")
	b.press("demo")
	b.press("Limits")
	for _, field := range []string{"IOPS limit", "Bandwidth limit", "Weight"} {
		b.fill(field, " ")
	}
	b.press("Save limits", "Limits saved")
	if out := b.admin("volume", "show", "demo", "-o", "json"); !strings.Contains(out, `"limit": null`) {
		b.t.Errorf("after clearing the form: %s", out)
	}
}
