//go:build e2e

package browser

import (
	"strings"
	"testing"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

// TestForms checks what all forms share, on one cluster.
func TestForms(t *testing.T) {
	b := newTab(t, cluster.Options{Env: []string{"ASHLAR_TRASH_KEEP=1h"}})
	for _, flow := range []struct {
		name string
		run  func(*tab)
	}{
		{"another volume", anotherVolume},
		{"two tabs", twoTabs},
		{"replicas", replicaCounts},
		{"members", groupMembers},
		{"default schedule", existingDefaultSchedule},
		{"double click", doubleClick},
		{"confirmations", trueConfirmations},
		{"own token", ownToken},
		{"roles", roles},
	} {
		t.Run(flow.name, func(t *testing.T) { flow.run(&tab{t, b.ctx, b.cl, b.axe, b.console}) })
	}
}

// inAnotherTab runs f in a second tab of the browser.
func (b *tab) inAnotherTab(f func(*tab)) {
	ctx, closeTab := chromedp.NewContext(b.ctx)
	defer closeTab()
	f(&tab{b.t, ctx, b.cl, b.axe, b.console})
}

// refused checks that the error is in the form that was sent, and has the focus.
func (b *tab) refused() {
	b.t.Helper()
	b.await(`document.activeElement.matches("form [role=alert]")`)
}

func anotherVolume(b *tab) {
	b.admin("volume", "create", "shop", "--size", "32M")
	b.open("/confirm?loss=delete&name=shop")
	b.fill("Type the volume name", "shop")
	b.admin("volume", "rename", "shop", "shop-old")
	b.admin("volume", "create", "shop", "--size", "64M")
	b.press("Delete", "the name shop now belongs to another volume")
	b.refused()
	b.await(`document.querySelector("[name=typed]").value === ""`)
	b.admin("volume", "show", "shop")
	b.admin("volume", "show", "shop-old")
}

func twoTabs(b *tab) {
	b.open("/pools")
	b.toggle("Change or delete default")
	b.fill("Backup share", "80")
	b.inAnotherTab(func(b *tab) {
		b.open("/pools")
		b.toggle("Change or delete default")
		b.fill("Overcommit limit", "500")
		b.press("Save default", "Pool changed")
	})
	b.press("Save default", "overcommit is now “500”")
	b.refused()
	b.check("stale-form")
	b.press("Save default", "Pool changed", "(limit 500)")
	b.await(`document.querySelector("[name=share]").value === "80"`)
}

func replicaCounts(b *tab) {
	b.open("/pools")
	b.fill("Name", "five")
	b.fill("Replicas", "5")
	b.press("Create", "5 replicas need 5 zones", "Continue anyway")
	b.await(`document.querySelector("#new select").value === "5"`)
	b.admin("pool", "create", "scratch", "--replicas", "1")
	b.open("/move?name=demo")
	b.eval(`document.querySelector("form[method=post]").action = "move?name=demo&pool=scratch"`) // a pool without disks has no plan
	b.press("Move to pool", "would have only 1 in pool scratch")
}

func groupMembers(b *tab) {
	const member = "iqn.2026-12.com.example:esx1"
	b.admin("target", "create", "esx", "--host", member)
	before := b.admin("target", "script", "esx", "--system", "linux", "--host", member)
	b.open("/target?iqn=esx")
	b.toggle("Set the credentials")
	for _, name := range []string{"*", member + "x"} {
		b.paste("Initiator name", name)
		b.press("Allow", "is not the initiator name of a host in this group")
		b.refused()
	}
	b.press("Add hosts")
	b.toggle("Enter initiator names")
	b.eval(`(document.querySelector("textarea").value = %q, document.querySelector("[value=none]").checked = true)`, member)
	b.press("Add hosts", "replaces or removes the CHAP credentials")
	b.await(`document.querySelector("textarea").value === %q && document.querySelector("[value=none]").checked`, member)
	if after := b.admin("target", "script", "esx", "--system", "linux", "--host", member); after != before {
		b.t.Errorf("the script of the member has changed from\n%s\nto\n%s", before, after)
	}
}

func existingDefaultSchedule(b *tab) {
	for _, outcome := range []string{"Schedule saved", "There is already a default schedule"} {
		b.open("/default-schedules")
		b.fill("Labels", "tier=gold")
		b.press("Save schedule", outcome)
	}
	b.press("Change the schedule")
	b.press("Remove schedule", "Volumes that follow it: 0")
	b.fill("Type", "tier=gold")
	b.press("Remove", "No default schedules")
}

// doubleClick rolls a volume back with two clicks, with the console's script and without it.
func doubleClick(b *tab) {
	b.admin("volume", "create", "twice", "--size", "32M")
	b.admin("volume", "snapshot", "create", "twice", "--name", "s")
	const page = "/confirm?loss=rollback&name=twice&snapshot=s"
	rolledBack := func(times int) {
		b.t.Helper()
		b.await(`/Volume rolled back|already sent/.test(document.body.innerText)`)
		if list := b.admin("volume", "snapshot", "list", "twice"); strings.Count(list, "before-rollback") != times {
			b.t.Errorf("after %d rollbacks:\n%s", times, list)
		}
	}
	b.open(page)
	b.fill("Type the volume name", "twice")
	got := b.eval(`(() => {
		const sent = [];
		addEventListener("submit", (event) => sent.push(!event.defaultPrevented));
		document.querySelector("button.danger").click();
		document.querySelector("button.danger").click();
		return sent + " " + document.getElementById("copied").innerText;
	})()`)
	if got != "true,false Working…" {
		b.t.Errorf("two clicks: %s", got)
	}
	rolledBack(1)

	for _, disabled := range []bool{true, false} { // the test needs scripts, so they are off only while the page loads
		_, err := chromedp.Call(b.ctx, emulation.SetScriptExecutionDisabled, emulation.SetScriptExecutionDisabledParams{Value: disabled})
		e2e.Must(b.t, err)
		if disabled {
			e2e.Must(b.t, chromedp.Do(b.ctx, chromedp.Navigate(b.console+page)))
		}
	}
	b.await(`!document.body.classList.contains("scripted")`)
	b.fill("Type the volume name", "twice")
	// Whether a real second click is sent depends on timing, so the first requests are the form's own, made by the test.
	b.eval(`(() => {
		const button = document.querySelector("button.danger");
		const send = () => fetch(location.href, {method: "POST", body: new URLSearchParams(new FormData(button.form, button))});
		return Promise.all([send(), send()]);
	})()`)
	b.press("Roll back", "This form was already sent")
	b.check("repeated")
	rolledBack(2)
	b.press("Continue", "before-rollback")
}

func trueConfirmations(b *tab) {
	b.admin("volume", "create", "grown", "--size", "32M")
	b.open("/volume?name=grown", "No snapshots")
	b.admin("volume", "snapshot", "create", "grown", "--name", "small")
	b.see("Roll back") // by the script
	b.admin("volume", "resize", "grown", "--size", "64M")
	b.admin("volume", "clone", "grown@small", "branch")
	b.open("/confirm?loss=delete&name=branch", "the data that it inherits from grown@small")
	b.await(`!/\b0\sB/.test(document.body.innerText)`)
	target := targetName.FindString(b.admin("volume", "bind", "grown", "--no-chap", "--to", hostName))
	stop := b.work(b.cl.Portals[0], target, hostName, light)
	defer stop()
	b.open("/volume?name=grown")
	b.await(`document.querySelector("#hosts .badge").innerText === "connected"`)
	b.press("Roll back to small", "shrinks from 64 MiB to 32 MiB", "logged in now: "+hostName)
}

func (b *tab) signIn(token string) {
	b.t.Helper()
	b.paste("Token", token)
	b.press("Sign in with the token")
}

// ownToken replaces the visitor's own token, and reloads the page that shows it.
func ownToken(b *tab) {
	b.open("/users", "This page is for admins")
	b.press("Sign in")
	b.signIn(b.admin("user", "create", "anna", "--role", "admin"))
	b.see("New user")
	b.fill("Name", "no name")
	b.fill("Role", "operator")
	b.fill("Expires after", kb.End)
	b.press("Create")
	b.refused()
	b.await(`[...document.activeElement.closest("form").querySelectorAll("select")].map((s) => s.value).join() === "operator,0"`)

	b.toggle("New token for anna")
	b.press("Replace the token of anna", "Token for anna")
	token := b.eval(`document.getElementById("token").textContent`)
	e2e.Must(b.t, chromedp.Do(b.ctx, chromedp.Reload()))
	b.see("This form was already sent", "anna (admin)")
	b.open("/sign-in")
	b.signIn(token)
	b.see("anna (admin)")
}
