//go:build e2e

package browser

import (
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// TestConsoleMailAndChat adds a channel of each kind in the console, and follows a failure to each receiver.
func TestConsoleMailAndChat(t *testing.T) {
	r := startReceivers(t)
	b := newTab(t, cluster.Options{Env: []string{"HTTPS_PROXY=" + r.proxy, "NO_PROXY=localhost"}})
	b.signInAsAdmin()
	fill := func(form string, values map[string]string) {
		b.open("/notifications")
		values["ca"] = r.authority
		for name, value := range values {
			b.eval(`document.querySelector("button[value=%s]").form.elements[%q].value = %q`, form, name, value)
		}
		b.press("Add "+form, "Channel added")
	}
	webhook := func(name, url string) { fill("webhook", map[string]string{"name": name, "url": url}) }
	email := func(name, password string) {
		fill("email", map[string]string{"name": name, "to": "ops@example.com,boss@example.com", "smtp": r.smtp, "user": mailUser, "password": password})
	}
	remove := func(name string) { b.admin("cluster", "notify", "remove", name) }

	// Only the proxy knows this host. So the test ends here if a message for a real service could leave the machine.
	webhook("slow", "https://"+slowHost+"/")
	b.press("Test slow", "has accepted the test message")
	remove("slow")

	for reason, url := range map[string]string{
		"no_service": slackHost + "/services/T1/B1/old", "Invalid Webhook Token": discordHost + "/api/webhooks/1/old", "401": teamsHost + "/invoke?sig=old",
	} {
		webhook("revoked", "https://"+url)
		b.press("Test revoked", "was not delivered", reason)
		remove("revoked")
	}
	email("revoked", "an old password")
	b.press("Test revoked", "was not delivered", "535")
	remove("revoked")

	webhook("slack", "https://"+slackHost+"/services/T1/B1/"+hookSecret)
	webhook("discord", "https://"+discordHost+"/api/webhooks/1/"+hookSecret)
	webhook("teams", "https://"+teamsHost+"/invoke?sig="+hookSecret)
	email("mail", mailPassword)
	for _, name := range []string{"slack", "discord", "teams", "mail"} {
		b.press("Test "+name, "has accepted the test message")
	}
	for _, page := range []string{"/notifications", "/audit"} {
		b.open(page, "teams")
		b.await(`!document.documentElement.outerHTML.includes("s3cret")`)
	}

	b.admin("volume", "create", "pay_roll_1", "--size", "16M")
	b.admin("volume", "bind", "pay_roll_1", "--no-chap", "--to", hostName)
	e2e.Must(t, b.cl.Kill("chunkserver-2"))
	for _, to := range []string{slackHost, discordHost, teamsHost, "ops@example.com", "boss@example.com"} {
		testenv.Poll{Limit: 3 * time.Minute}.Eventually(t, "the incident at "+to, func() bool {
			return r.has(to, "is offline", "pay_roll_1", hostName, "ashlar dev start chunkserver-2")
		})
	}
}
