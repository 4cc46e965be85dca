//go:build e2e

package hosts

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

// Addresses that exist only in the routes of a scriptHost.
const portalA, portalB, portalC = "192.0.2.1:3260", "192.0.2.2:3260", "192.0.2.3:3260"

const scriptInitiator = "iqn.2026-11.dev.ashlar.test:node"

// scriptGroup is a host group with one host, which has a chosen secret, and one volume.
type scriptGroup struct {
	t      *testing.T
	cl     *cluster.Cluster
	system string
	// secret is the environment variable with the secret.
	secret string
	routes map[string]string
}

func newScriptGroup(t *testing.T, system string) *scriptGroup {
	chap := chapOf{`-o'neil’ "$(id)" \n SECRET`, "s 'é\"$x`id`\\ *"}
	g := &scriptGroup{t: t, cl: e2e.StartCluster(t, cluster.Options{Gateways: 3}), system: system, secret: "CHAP_SECRET=" + chap.secret}
	g.routes = map[string]string{portalA: g.cl.Portals[0], portalB: g.cl.Portals[1], g.cl.Portals[2]: g.cl.Portals[2]}
	g.admin("volume", "create", "first", "--size", "16MiB")
	g.admin("volume", "create", "second", "--size", "16MiB")
	g.admin("target", "create", "g", "--host", "node="+scriptInitiator, "--chap-user="+chap.user, "--chap-secret-file", secretFile(t, chap.secret))
	g.admin("target", "map", "g", "first")
	return g
}

func secretFile(t *testing.T, secret string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "secret")
	e2e.Must(t, os.WriteFile(file, []byte(secret+"\n"), 0o600))
	return file
}

func (g *scriptGroup) admin(args ...string) string {
	g.t.Helper()
	return e2e.Admin(g.t, g.cl, args...)
}

// chooseSecret gives the host a secret, and returns its environment variable.
func (g *scriptGroup) chooseSecret(secret string) string {
	g.t.Helper()
	g.admin("target", "allow", "g", "--host", "node", "--chap-user", "u", "--chap-secret-file", secretFile(g.t, secret))
	return "CHAP_SECRET=" + secret
}

func (g *scriptGroup) script(portals ...string) string {
	g.t.Helper()
	args := []string{"target", "script", "g", "--system", g.system}
	for _, p := range portals {
		args = append(args, "--portal", p)
	}
	return g.admin(args...)
}

// followChanges changes the secret, the volumes and the addresses of the group. After each run of the script, the host
// must have all paths, also after a reconnect and a reboot. noPath is the system's message for a failed login.
func (g *scriptGroup) followChanges(h *scriptHost, noPath string) {
	const done, wrong = "is logged in to g", "CHAP_SECRET=a-wrong-secret"
	third := g.cl.Portals[2]
	all := []string{portalA, portalB, third}
	script := g.script(all...)
	h.run(script, true, "set CHAP_SECRET")
	h.run(script, true, noPath, wrong)
	h.run(script, false, done, g.secret)
	h.wantLastingPaths("after the first run", 1, all...)

	logouts := h.logouts
	h.run(script, false, "keeps its stored CHAP secret")
	if h.logouts != logouts {
		g.t.Fatal("a run without a secret has ended a session")
	}
	for range 2 {
		h.run(script, true, noPath, wrong)
	}
	h.reboot()
	if len(h.sessions) < len(all)-1 {
		g.t.Fatalf("a wrong secret has left %d paths", len(h.sessions))
	}

	g.admin("target", "allow", "g", "--host", "node", "--generate-chap")
	g.admin("target", "map", "g", "second")
	h.run(g.script(all...), false, done)
	h.wantLastingPaths("after a new secret", 2, all...)

	next := g.chooseSecret("the-third-secret")
	h.reconnect()
	h.wantPaths("after a new secret without the script", 2)
	h.run(g.script(all...), false, done, next)
	h.wantLastingPaths("after a late run", 2, all...)

	// The old address stays until the new one works. The third gateway is not in the script, but still in the cluster.
	script = g.script(portalB, portalC)
	h.run(script, true, noPath+" "+portalC, next)
	h.wantPaths("while the new address is down", 2, all...)
	g.routes[portalC] = g.cl.Portals[0]
	h.run(script, false, "removing the path to "+portalA, next)
	all = []string{portalB, portalC, third}
	h.wantLastingPaths("after a new address", 2, all...)

	g.admin("target", "allow", "g", "--host", "node", "--no-chap")
	script = g.script(portalB, portalC)
	h.run(script, false, done)
	h.wantLastingPaths("without CHAP", 2, all...)
	if slices.ContainsFunc(h.stored, func(l hostLogin) bool { return l.chap != chapOf{} }) {
		g.t.Fatalf("the removed secret is still stored: %v", h.stored)
	}
	logouts = h.logouts
	h.run(script, false, done)
	if h.logouts != logouts {
		g.t.Fatal("a run without a change has ended a session")
	}

	g.admin("target", "unmap", "--yes", "g", "second")
	h.run(script, true, "volume second has no")
	h.run(g.script(portalB, portalC), false, done)
	h.wantLastingPaths("after an unmap", 1, all...)
}

// TestESXiScript runs the script for ESXi in busybox.
func TestESXiScript(t *testing.T) {
	g := newScriptGroup(t, "esxi")
	h := newESXi(t, scriptInitiator, g.routes)
	g.followChanges(h, "no path to")
	h.disconnect()

	h = newESXi(t, scriptInitiator, g.routes)
	g.admin("target", "allow", "g", "--host", "node", "--generate-chap")
	h.run(g.script(portalA), false, "is logged in")
	next := g.chooseSecret("the-last-secret")
	h.run(g.script(portalA), false, "cannot be ended (it is the only working path)", next)
	h.reboot()
	h.wantPaths("with one path, after a new secret and a reboot", 1, portalA)
}

// TestScriptWithUntestedSecret: if no session can be ended, no login shows whether a secret is right. The host must have a path
// after a reboot in both cases, and the script then restores the others.
func TestScriptWithUntestedSecret(t *testing.T) {
	const obstacle = "cannot be ended (another path has the same ISID)"
	g := newScriptGroup(t, "esxi")
	h := newESXi(t, scriptInitiator, g.routes)
	h.oneISID = true
	script := g.script(portalA, portalB)
	h.run(script, false, "is logged in", g.secret)
	for range 2 {
		h.run(script, false, obstacle, "CHAP_SECRET=a-wrong-secret")
	}
	h.reboot()
	h.wantPaths("after a wrong secret and a reboot", 1, portalB)
	h.run(script, false, "is logged in", g.secret)

	next := g.chooseSecret("the-next-secret")
	script = g.script(portalA, portalB)
	h.run(script, false, obstacle, next)
	h.reboot()
	h.wantPaths("after a new secret and a reboot", 1, portalA)
	h.run(script, false, "is logged in", next)
	h.wantLastingPaths("after another run", 1, portalA, portalB)
}

// TestWindowsScriptWhileGatewayIsDown: the path to a gateway that the script leaves out returns with the gateway.
func TestWindowsScriptWhileGatewayIsDown(t *testing.T) {
	g := newScriptGroup(t, "windows")
	h := newWindows(t, scriptInitiator, g.routes)
	third := g.cl.Portals[2]
	h.run(g.script(portalA, third), false, "is logged in", g.secret)
	delete(g.routes, third)
	h.reconnect()
	h.run(g.script(portalA), false, "is down, and keeps its settings", g.secret)
	g.routes[third] = third
	h.reconnect()
	for _, s := range h.sessions {
		h.scan(s)
	}
	h.wantPaths("after the gateway has returned", 1, portalA, third)
}

// TestWindowsScript runs the scripts of "target script" and "volume bind" in PowerShell.
func TestWindowsScript(t *testing.T) {
	g := newScriptGroup(t, "windows")
	script := g.script(portalA, portalB)
	h := newWindows(t, scriptInitiator, g.routes)
	h.run(script, true, "Only Windows Server has MPIO", g.secret, "EDITION=client")
	h.run(script, true, "MPIO needs a restart", g.secret, "EDITION=new")
	h.needsRestart = true
	h.run(script, true, "volume first appears as 2 disks", g.secret)
	h.run(script, true, "MPIO has not claimed all disks", g.secret)
	h.disconnect()

	h = newWindows(t, scriptInitiator, g.routes)
	g.followChanges(h.scriptHost, "Cannot set up the path to")
	if slices.Contains(h.discovery, portalA) {
		t.Errorf("the host still discovers at %v", h.discovery)
	}
	h.disconnect()

	for _, portal := range g.cl.Portals { // the script takes that of the gateway that has registered first
		g.routes[portal] = portal
	}
	h = newWindows(t, scriptInitiator, g.routes)
	for _, secret := range []string{"the-first-secret", "the-next-secret"} {
		script = g.admin("volume", "bind", "second", "--to", scriptInitiator, "--chap-user", "SECRETARIAT", "--chap-secret-file", secretFile(t, secret), "--commands", "windows")
		h.run(strings.ReplaceAll(script, "SECRET", "'"+secret+"'"), false, "this host gets one path", "EDITION=client")
	}
	h.reboot()
	h.wantPaths("without MPIO, after a new secret and a reboot", 1, h.stored[0].portal)
}

// TestWindowsScriptInFailoverCluster runs the script on a node that owns none of the disks.
func TestWindowsScriptInFailoverCluster(t *testing.T) {
	g := newScriptGroup(t, "windows")
	for _, role := range []clusterRole{disksWithoutNumber, disksNotListed} {
		when := "with disks " + string(role)
		secret := g.chooseSecret("the-first-secret")
		script := g.script(portalA, portalB)
		h := newWindows(t, scriptInitiator, g.routes)
		h.role = role
		h.needsRestart = true
		h.run(script, true, "MPIO has not claimed disk 0", secret)
		h.run(script, true, "MPIO has not claimed all disks", secret)
		h.claimed = h.supported
		h.reboot()

		g.admin("target", "map", "g", "second")
		secret = g.chooseSecret("the-next-secret")
		script = g.script(portalA, portalB)
		h.run(script, false, "is logged in to g", secret)
		h.wantLastingPaths(when, 2, portalA, portalB)

		g.admin("target", "unmap", "--yes", "g", "second")
		h.run(script, true, "volume second has no path", secret)
		h.disconnect()
	}
}
