//go:build e2e

package e2e

import (
	"bufio"
	"crypto/tls"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/scripts/e2e/cluster"
	"github.com/ashlar-storage/ashlar/scripts/freeport"
)

// doorway is a console with HTTPS in front of a closed cluster.
type doorway struct {
	t                     *testing.T
	cl                    *cluster.Cluster
	dir, url, fingerprint string
	// tokens are those of the users, by role.
	tokens map[string]string
}

// start starts a console with the certificate of the cluster's machine. That must give no visitor any right.
func (d *doorway) start() (stop func()) {
	_, port, _ := strings.Cut(freeport.Address(d.t), ":")
	cmd := exec.Command(underTest(d.t), "console", "--listen", ":"+port, "--dir", d.dir, "--meta", d.cl.Meta[0], "--identity-dir", d.cl.Dir()+"/identity")
	cmd.Stderr, cmd.SysProcAttr = logWriter{d.t}, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	out, err := cmd.StdoutPipe()
	must(d.t, err)
	must(d.t, cmd.Start())
	lines := bufio.NewScanner(out)
	for _, field := range []*string{&d.url, &d.fingerprint} {
		lines.Scan()
		_, *field, _ = strings.Cut(strings.TrimSuffix(lines.Text(), "/"), " ")
	}
	return func() {
		must(d.t, cmd.Process.Signal(syscall.SIGTERM))
		must(d.t, cmd.Wait())
	}
}

// ask sends a request, and checks the status and the texts of the answer. headers come in pairs.
func (d *doorway) ask(path, body string, status int, want string, headers ...string) *http.Response {
	d.t.Helper()
	method := map[bool]string{true: "GET", false: "POST"}[body == ""]
	r, err := http.NewRequestWithContext(d.t.Context(), method, d.url+path, strings.NewReader(body))
	must(d.t, err)
	r.Header.Set("Content-Type", map[bool]string{true: "application/json", false: "application/x-www-form-urlencoded"}[strings.HasPrefix(body, "{")])
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	resp, err := (&http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}).RoundTrip(r)
	must(d.t, err)
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	if resp.StatusCode != status || !strings.Contains(string(text), want) {
		d.t.Errorf("%s %s: %s, want %d with %q: %s", method, path, resp.Status, status, want, text[max(0, len(text)-900):])
	}
	return resp
}

// signIn returns the cookie for a form.
func (d *doorway) signIn(form string) string {
	d.t.Helper()
	cookies := d.ask("/sign-in", form, 303, "").Cookies() //nolint:bodyclose // ask has closed it
	if len(cookies) != 1 {
		d.t.Fatal("no cookie")
	}
	if k := cookies[0]; k.Name != "__Host-ashlar" || !k.Secure || !k.HttpOnly || k.SameSite != http.SameSiteStrictMode || k.MaxAge != 12*3600 {
		d.t.Errorf("%+v", k)
	}
	return cookies[0].Name + "=" + cookies[0].Value
}

// TestDoor: the console of a closed cluster gives each caller the rights of its user, and no more.
//
//nolint:bodyclose // ask has closed it
func TestDoor(t *testing.T) {
	cl := startCluster(t, cluster.Options{Args: []string{"--closed"}})
	d := &doorway{t: t, cl: cl, dir: t.TempDir(), tokens: map[string]string{}}
	root := func(args ...string) string {
		return admin(t, cl, append(args, "--identity-dir", cl.Dir()+"/identity")...)
	}
	for _, role := range []string{"viewer", "operator", "admin"} {
		d.tokens[role] = strings.TrimSpace(root("user", "create", role, "--role", role))
	}
	d.start()()
	first := d.fingerprint
	defer d.start()()
	if len(first) != 64 || d.fingerprint != first {
		t.Errorf("the fingerprint was %q and is %q", first, d.fingerprint)
	}

	const call = "/ashlar.meta.v1."
	as := func(role string) []string { return []string{"Authorization", "Bearer " + d.tokens[role]} }
	d.ask(call+"Admin/ListVolumes", "{}", 401, `"code":"unauthenticated"`)
	d.ask(call+"Admin/ListVolumes", "{}", 401, "token", "Authorization", "Bearer nonsense")
	d.ask(call+"Admin/ListVolumes", "{}", 200, `"demo"`, as("viewer")...)
	d.ask(call+"Admin/CreateVolume", `{"name": "db", "size": 1048576}`, 403, `"code":"permission_denied"`, as("viewer")...)
	d.ask(call+"Admin/CreateVolume", `{"name": "db", "size": 1048576}`, 200, `"db"`, as("operator")...)
	d.ask(call+"Admin/CreateVolume", `{"nam": "db"}`, 400, "CreateVolumeRequest", as("operator")...)
	d.ask(call+"Admin/ShowVolume", `{"name": "gone"}`, 404, `"code":"not_found"`, as("viewer")...)
	d.ask(call+"Trust/SetPassword", `{"name": "admin", "secret": "the operator's choice"}`, 403, "only an admin", as("operator")...)
	for _, method := range []string{"Admin/Backup", "Admin/Nonsense", "Trust/Join", "Trust/SignIn", "Trust/Follow"} {
		d.ask(call+method, "{}", 501, "does not serve", as("admin")...)
	}
	d.ask(call+"Node/WatchExports", "{}", 405, "", as("admin")...)
	d.commandLine()

	d.ask("/volumes", "", 303, "/sign-in")
	d.ask("/volumes", "do=create&name=x&size=1G", 303, "")
	viewer := d.signIn("do=token&token=" + url.QueryEscape(d.tokens["viewer"]))
	d.ask("/volumes", "", 200, "demo", "Cookie", viewer)
	d.ask("/volumes", "do=create&name=x&size=1G", 403, "has the role viewer", "Cookie", viewer)
	d.ask("/users", "", 403, "for admins", "Cookie", viewer)
	d.ask("/account", "do=password&password=short&again=short", 400, "12 characters", "Cookie", viewer)
	d.ask("/account", "do=password&password=a+long+password&again=a+long+password", 303, "", "Cookie", viewer)
	second := d.signIn("do=password&user=viewer&password=a+long+password")
	d.ask("/account", "do=password&password=another+password&again=another+password", 403, "your current password", "Cookie", second)
	d.ask("/account", "do=password&current=a+long+password&password=short&again=short", 400, "12 characters", "Cookie", second)
	d.ask("/account", "do=sign-out", 403, "", "Cookie", second, "Origin", "https://example.com")
	d.ask("/account", "do=sign-out", 303, "", "Cookie", second)
	d.ask("/volumes", "", 303, "/sign-in", "Cookie", second)
	d.ask("/volumes", "", 200, "demo", "Cookie", viewer)
	for range 5 {
		d.ask("/sign-in", "do=password&user=viewer&password=a+wrong+password", 401, "name or the password is wrong")
	}
	d.ask("/sign-in", "do=password&user=viewer&password=a+long+password", 429, "try again in")
	if log := root("cluster", "audit"); strings.Contains(log, "long password") || !strings.Contains(log, "user operator") || !strings.Contains(log, "SignIn") {
		t.Error(log)
	}
	root("user", "remove", "viewer")
	d.ask("/volumes", "", 303, "/sign-in", "Cookie", viewer)
	says(t, root("volume", "list", "-o", "json"), `"db"`)
}

// commandLine uses the console with --api.
func (d *doorway) commandLine() {
	file := filepath.Join(d.dir, "token")
	must(d.t, os.WriteFile(file, []byte("\xef\xbb\xbf"+d.tokens["admin"]+"\r\n"), 0o600))
	for line, want := range map[string]string{
		"volume resize db --size 2M": "2MiB", "cluster status": "Chunkserver 3", "chunkserver show 1": "Scrub", "user list": "operator",
		"volume show gone": "there is no volume", "cluster backup " + file + ".gz": "does not work through a console",
		"volume list --api-fingerprint 00": "does not match the fingerprint", "volume list --api-fingerprint=": "pass --api-fingerprint",
	} {
		args := strings.Fields(line)
		out, _ := try(d.t, time.Minute, underTest(d.t), append(append(args[:2:2], "--api", d.url, "--token-file", file, "--api-fingerprint", d.fingerprint), args[2:]...)...)
		says(d.t, out, want)
	}
}
