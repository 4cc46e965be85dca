package scenario

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/ashlar-storage/ashlar/internal/base/network"
)

// consoleAddress is not on loopback, so a console there uses HTTPS and requires a sign-in.
const consoleAddress = "10.0.0.1:7490"

// doorway is a running console.
type doorway struct {
	t                *testing.T
	url, fingerprint string
	stop             func()
}

// startConsole starts a console with the certificate of the first machine. That must give no visitor any right.
func (r *rack) startConsole(address string) *doorway {
	ctx, cancel := context.WithCancel(r.t.Context())
	out, in := io.Pipe()
	done := r.background(ctx, in, "console --listen "+address+" --dir "+r.script.Dir+"/console")
	d := &doorway{t: r.t, stop: sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			r.t.Errorf("the console: %v", err)
		}
	})}
	r.t.Cleanup(d.stop)
	_, err := fmt.Fscanf(out, "ready %s\n", &d.url)
	must(r.t, err)
	d.url = strings.TrimSuffix(d.url, "/")
	if strings.HasPrefix(d.url, "https:") {
		_, err = fmt.Fscanf(out, "fingerprint %s\n", &d.fingerprint)
		must(r.t, err)
	}
	synctest.Wait() // until it knows the cluster's certificate authority
	return d
}

// flags returns the flags with which a command goes through the console, with the token in $DIR/token.
func (d *doorway) flags() string {
	return "--api " + d.url + " --token-file $DIR/token --api-fingerprint " + d.fingerprint
}

func consoleTransport() *http.Transport {
	return &http.Transport{
		DialContext: network.HTTPDialer(&net.Dialer{}), TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true,
	}
}

func (d *doorway) text(resp *http.Response, err error) string {
	d.t.Helper()
	must(d.t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	must(d.t, err)
	return string(text)
}

// page returns a page of a console that needs no sign-in.
func (d *doorway) page(path string) string {
	d.t.Helper()
	client := http.Client{Transport: consoleTransport()}
	return d.text(client.Get(d.url + path)) //nolint:bodyclose // text closes it
}

// submit submits a form to such a console, and returns the next page.
func (d *doorway) submit(path string, form url.Values) string {
	d.t.Helper()
	client := http.Client{Transport: consoleTransport()}
	return d.text(client.PostForm(d.url+path, form)) //nolint:bodyclose // text closes it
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
	resp, err := consoleTransport().RoundTrip(r)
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
	scenario(t, func(t *testing.T) {
		r := newRack(t, closed)
		r.CreateVolume("demo", mib)
		tokens := map[string]string{}
		for _, role := range []string{"viewer", "operator", "admin"} {
			tokens[role] = strings.TrimSpace(r.run("user create %s --role %[1]s", role))
		}
		d := r.startConsole(consoleAddress)
		first := d.fingerprint
		d.stop()
		d = r.startConsole(consoleAddress)
		if len(first) != 64 || d.fingerprint != first {
			t.Errorf("the fingerprint was %q and is %q", first, d.fingerprint)
		}

		const call = "/ashlar.meta.v1."
		as := func(role string) []string { return []string{"Authorization", "Bearer " + tokens[role]} }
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
		r.commandsThrough(d, tokens["admin"])

		d.ask("/volumes", "", 303, "/sign-in")
		d.ask("/volumes", "do=create&name=x&size=1G", 303, "")
		viewer := d.signIn("do=token&token=" + url.QueryEscape(tokens["viewer"]))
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
		if log := r.run("cluster audit"); strings.Contains(log, "long password") || !strings.Contains(log, "user operator") || !strings.Contains(log, "SignIn") {
			t.Error(log)
		}
		r.run("user remove viewer")
		d.ask("/volumes", "", 303, "/sign-in", "Cookie", viewer)
		says(t, r.run("volume list -o json"), `"db"`)
	})
}

// commandsThrough uses the console with --api.
func (r *rack) commandsThrough(d *doorway, token string) {
	must(r.t, os.WriteFile(r.script.Dir+"/token", []byte("\xef\xbb\xbf"+token+"\r\n"), 0o600))
	for line, want := range map[string]string{
		"volume resize db --size 2M": "2MiB", "cluster status -v": "Chunkserver 3", "chunkserver show 1": "Scrub", "user list": "operator",
		"volume show gone": "there is no volume", "metadata backup $DIR/backup.gz": "does not work through a console",
		"volume list --api-fingerprint 00": "does not match the fingerprint", "volume list --api-fingerprint=": "pass --api-fingerprint",
	} {
		args := strings.Fields(line)
		result := r.try(strings.Join(slices.Insert(args, 2, d.flags()), " "))
		says(r.t, result.Output, want)
	}
}

// tenantSteps are commands of a limited user, each with a text that it must print.
var tenantSteps = [][2]string{
	{"volume list --show-labels", "claim=orders"},
	{"volume list -o json", "t-given"},
	{"volume show t-given", "outside the prefix"},
	{"volume snapshot list", "both"},
	{"volume snapshot show t-a@both -o json", "both"},
	{"volume diff t-a --to both -o json", "4194304"},
	{"volume export t-a@both $DIR/out.raw", ""},
	{"volume stats t-a -o json", "t-a"},
	{"pool list", "default"},
	{"volume clone t-a@both t-b --label copy=yes", "copy=yes"},
	{"volume list -l copy", "t-b"},
	{"volume resize t-b --size 9M", "quota of 16MiB"},
	{"volume rollback t-a --to both", "before-rollback"},
	{"volume limit t-a --iops 500", "500"},
	{"volume label t-a tier=gold", "claim=orders\ntier=gold"},
	{"volume bind t-b --no-chap --to iqn.2026-12.com.example:tenant", "iqn.2026-11.dev.ashlar:v."},
	{"target list -o json", "t-b"},
	{"session list", ""},
	{"volume unbind --yes t-b", "t-b"},
	{"volume delete t-b", "deleted"},
	{"volume create t-c --size 8M", "t-c"},
	{"volume undelete t-b", "quota of 16MiB"},
	{"volume export payroll@both $DIR/no.raw", "is limited to"},
	{"volume clone payroll@both t-d", "is limited to"},
	{"volume snapshot delete t-a@both --force", "is limited to"},
	{"cluster status", "is limited to"},
	{"cluster events", "is limited to"},
	{"backup list", "is limited to"},
}

// TestLimitedUser: in a closed cluster, a user with a prefix can do all that concerns their own volumes, and learns nothing
// about the volume payroll, although it shares a snapshot and a schedule with theirs, and is the base of their clone.
func TestLimitedUser(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, closed)
		token := strings.TrimSpace(r.run("user create tenant --role operator --prefix t- --quota 16M"))
		image := bytes.Repeat([]byte("data"), mib)
		must(t, os.WriteFile(r.script.Dir+"/token", []byte(token), 0o600))
		must(t, os.WriteFile(r.script.Dir+"/in.raw", image, 0o600))
		d := r.startConsole(consoleAddress)
		tenant := func(line, want string) {
			t.Helper()
			out := r.try(line + " " + d.flags()).Output
			if !strings.Contains(out, want) || strings.Contains(out, "payroll") && !strings.Contains(line, "payroll") {
				t.Errorf("%s: want %q in:\n%s", line, want, out)
			}
		}
		tenant("volume create t-a --from $DIR/in.raw --label claim=orders", "claim=orders")
		for _, line := range []string{
			"volume create payroll --size 4M", "volume snapshot create t-a,payroll --name both", "volume clone payroll@both t-given",
			"volume clone t-a@both payroll-2", "volume snapshot schedule t-a,payroll --every 1d --keep 2", "volume bind payroll --no-chap --to iqn.2026-12.com.example:payroll",
		} {
			r.run("%s", line)
		}
		for _, step := range tenantSteps {
			tenant(step[0], step[1])
		}
		if out, err := os.ReadFile(r.script.Dir + "/out.raw"); err != nil || !bytes.Equal(out, image) {
			t.Errorf("the export has %d bytes: %v", len(out), err)
		}
		says(t, r.run("user list"), "PROVISIONED")
		r.run("user quota tenant 32M")
		tenant("volume undelete t-b", "copy=yes")
		d.limitedPages(token)
	})
}

// limitedPages visits the console as the user of TestLimitedUser.
//
//nolint:bodyclose // ask has closed it
func (d *doorway) limitedPages(token string) {
	cookie := d.signIn("do=token&token=" + url.QueryEscape(token))
	d.ask("/", "", 303, "volumes", "Cookie", cookie)
	d.ask("/volumes", "", 200, "You are limited to", "Cookie", cookie)
	d.ask("/volume?name=t-a", "", 200, "orders", "Cookie", cookie)
	d.ask("/volume?name=t-given", "", 200, "outside the prefix", "Cookie", cookie)
	d.ask("/bind?name=t-a", "", 200, "t-a", "Cookie", cookie)
	d.ask("/confirm?loss=delete&name=t-c", "", 200, "t-c", "Cookie", cookie)
	d.ask("/trash", "", 200, "Trash", "Cookie", cookie)
	for _, page := range []string{"/volume?name=payroll", "/cluster", "/charts?kind=disk&id=1", "/space", "/events", "/backups", "/work"} {
		d.ask(page, "", 403, "is limited to", "Cookie", cookie)
	}
}
