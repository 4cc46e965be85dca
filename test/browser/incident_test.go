//go:build e2e

package browser

import (
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// incident shows two dead machines of three: the first screen of a phone, the folded alarms, and the copy button.
func incident(b *tab) {
	const command = "ashlar machine token --roles metaserver,chunkserver,gateway"
	b.fakeCluster("two-machines-down.json")
	b.open("/", "Machines m1 and m2 are down", "last seen 2026-12-28 13:53:11 UTC", "Usable free space unknown")
	b.look(375, "light")
	b.await(`document.querySelector(".incident").getBoundingClientRect().top < 130 && document.querySelector(".next p").getBoundingClientRect().top < 400`)
	b.await(`[...document.querySelectorAll(".command > span")].every((word) => word.getClientRects().length === 1)`)
	b.await(`!document.body.innerText.includes("Copysets have no quorum")`)
	b.toggle("3 alarms")
	b.eval(`document.querySelector(".incident h2").textContent = "outdated"`)
	b.see("Machines m1 and m2 are down", "Copysets have no quorum") // a refresh has left the alarms open
	b.check("incident")

	// Without a secure context, a browser has no navigator.clipboard.
	b.eval(`Object.defineProperty(navigator, "clipboard", {value: undefined})`)
	b.eval(`addEventListener("copy", (event) => window.clipped = event.clipboardData.getData("text/plain"))`)
	b.toggle("Copy " + command)
	b.await(`window.clipped === %q && document.getElementById("copied").textContent === "Copied"`, command)

	b.press(hostName, "Portals without a link", "no link on eth1", "Refused logins", "CHAP failed")
	b.check("incident-hosts")

	b.scripts(false)
	defer b.scripts(true)
	b.open("/", "Machines m1 and m2 are down", command)
	b.await(`!document.querySelector("[data-copy]").checkVisibility()`)
}

// scripts enables or disables the scripts of the pages.
func (b *tab) scripts(enabled bool) {
	_, err := chromedp.Call(b.ctx, emulation.SetScriptExecutionDisabled, emulation.SetScriptExecutionDisabledParams{Value: !enabled})
	e2e.Must(b.t, err)
}
