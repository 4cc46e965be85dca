package console

import (
	"cmp"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"golang.org/x/net/html"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// entries returns what a browser sends with the button do of a page's last such form, and the form's error.
func entries(t *testing.T, page, do string) (values url.Values, refusal string) {
	t.Helper()
	root, err := html.Parse(strings.NewReader(page))
	check(t, err)
	for form := range elements(root) {
		if form.Data != "form" || !wasPosted(form, url.Values{"do": {do}}) {
			continue
		}
		values, refusal = url.Values{"do": {do}}, ""
		for n := range elements(form) {
			name, kind := attribute(n, "name"), attribute(n, "type")
			switch {
			case attribute(n, "id") == "refusal":
				refusal = n.FirstChild.Data
			case kind == "checkbox", kind == "radio":
				if hasAttribute(n, "checked") {
					values.Add(name, cmp.Or(attribute(n, "value"), "on"))
				}
			case n.Data == "input":
				values.Add(name, attribute(n, "value"))
			case n.Data == "option" && (hasAttribute(n, "selected") || !values.Has(attribute(n.Parent, "name"))):
				values.Set(attribute(n.Parent, "name"), cmp.Or(attribute(n, "value"), n.FirstChild.Data))
			}
		}
	}
	if values == nil {
		t.Fatalf("no form for %s in %s", do, page)
	}
	return values, refusal
}

// form opens a page, and returns the entries of one of its forms after some changes, given as a query string.
func (f *fake) form(target, do, changes string) string {
	f.t.Helper()
	values, _ := entries(f.t, f.see(target, "").Body.String(), do)
	changed, err := url.ParseQuery(changes)
	check(f.t, err)
	for name := range changed {
		values[name] = changed[name]
	}
	return values.Encode()
}

func TestRefusedFormKeepsItsEntries(t *testing.T) {
	f := newFake(t)
	f.reply("ListUsers", `users { name: "ben" role: "viewer" expires_unix_ms: 1 }`)
	f.reply("CreateUser", status.Error(codes.InvalidArgument, "no such name"))
	w := f.see("/users", f.form("/users", "create", `user="><b>&role=operator&days=365&existing=on`), "expired")
	got, refusal := entries(t, w.Body.String(), "create")
	got.Del(keyField)
	if want := "days=365&do=create&existing=on&prefix=&quota=&role=operator&user=%22%3E%3Cb%3E"; got.Encode() != want || refusal != "No such name." {
		t.Errorf("the form has %s and the error %q", got.Encode(), refusal)
	}
	if other, refusal := entries(t, w.Body.String(), "renew"); other.Get("days") != "90" || refusal != "" {
		t.Errorf("another form has %v and the error %q", other, refusal)
	}

	f.reply("ListUsers", `users { name: "ben" role: "viewer" expires_unix_ms: 99999999999999 }`)
	f.see("/users", "", "!expired")
}

func TestStaleFormIsRefused(t *testing.T) {
	f := newFake(t)
	for name, c := range map[string]struct{ target, do, changes, method, before, after, call string }{
		"limit": {"/volume?name=db&form=limit", "limit", "weight=50", "ShowVolume", `name: "db"`, `name: "db" limit { iops: 500 }`, "LimitVolume"},
		"schedule": {
			"/volume?name=db&form=schedule", "schedule", "keep-daily=9", "ListSchedules",
			``, `schedules { volumes: "db" every_seconds: 3600 keep: "5" }`, "SetSchedule",
		},
		"default schedule": {
			"/default-schedules?edit=yes", "schedule", "keep-daily=9", "ListSchedules",
			`defaults { selector {} every_seconds: 3600 keep: "5" }`, `defaults { selector {} every_seconds: 7200 keep: "5" }`, "SetSchedule",
		},
		"volume":   {"/confirm?loss=delete&name=db", "confirm", "typed=db", "ShowVolume", `name: "db" id: 1`, `name: "db" id: 2`, "DeleteVolume"},
		"snapshot": {"/confirm?loss=rollback&name=db&snapshot=s", "confirm", "typed=db", "ShowSnapshot", `cut: 1`, `cut: 2`, "RollbackVolume"},
		"user": {
			"/remove?kind=user&name=ben", "remove", "typed=ben", "ListUsers",
			`users { name: "ben" created_unix_ms: 1 }`, `users { name: "ben" created_unix_ms: 2 }`, "RemoveUser",
		},
		"target": {"/remove?kind=target&iqn=t", "remove", "typed=t", "ShowTarget", `iqn: "t"`, `iqn: "t" initiators { name: "h" }`, "DeleteTarget"},
	} {
		t.Run(name, func(t *testing.T) {
			f.t = t
			f.reply("ShowVolume", `name: "db"`)
			f.reply(c.call, status.Error(codes.Aborted, "the call was made"))
			f.reply(c.method, c.before)
			form := f.form(c.target, c.do, c.changes)
			f.see(c.target, form, "The call was made")
			f.reply(c.method, c.after)
			f.see(c.target, form, "is no longer as this page showed it", "!The call was made")
		})
	}
}

func TestStaleFormKeepsTheOtherChange(t *testing.T) {
	f := newFake(t)
	setPool := func(settings string) {
		f.reply("ShowPool", `name: "p" replicas: 3 `+settings)
		f.reply("ListPools", `pools { name: "p" replicas: 3 `+settings+`}`)
	}
	setPool("backup_share_percent: 60")
	form := f.form("/pools", "set", "share=80")
	setPool("backup_share_percent: 60 overcommit_max: 1.5")
	again, _ := entries(t, f.see("/pools", form, "overcommit is now “1.5”").Body.String(), "set")
	f.called("SetPool", "none")
	f.see("/pools", again.Encode(), "Pool changed")
	f.called("SetPool", `name: "p" replicas: 3 overcommit_max: 1.5 backup_share_percent: 80 reserve_volumes: false confirmed: false`)
}

func TestNewDefaultScheduleReplacesNone(t *testing.T) {
	f := newFake(t)
	f.reply("ListSchedules", `defaults { selector { labels: "a=1,b=2" } every_seconds: 3600 keep: "5" }`)
	f.see("/default-schedules", f.form("/default-schedules", "schedule", "selector=b%3D2,a%3D1"), "There is already a default schedule")
	f.called("SetSchedule", "none")
	f.see("/default-schedules", f.form("/default-schedules", "schedule", "selector=b%3D2"), "Schedule saved")
}

func TestRepeatedFormMakesNoCall(t *testing.T) {
	f := newFake(t)
	asked := func(form string) string {
		f.see("/users", form, "!already sent")
		f.mu.Lock()
		defer f.mu.Unlock()
		q := f.requests["ShowAwaited"].ProtoReflect()
		return q.Get(q.Descriptor().Fields().ByName("request")).String()
	}
	form := f.form("/users", "create", "user=ben")
	first := asked(form)
	if asked(form) != first || asked(form+"x") == first || asked(f.form("/users", "create", "user=ben")) == first {
		t.Error("the request name has to stand for one page and its entries")
	}
	f.called("CreateUser", `name: "ben" role: "viewer" valid_seconds: 7776000`)
	f.reply("ShowAwaited", "applied: true")
	f.see("/users", form, "This form was already sent", "shown only once")
	f.called("CreateUser", "none")
}

func TestConfirmationsAreTrue(t *testing.T) {
	f := newFake(t)
	f.reply("ShowVolume", `name: "db" size: 2147483648 base { name: "golden@v1" }`)
	f.see("/confirm?loss=delete&name=db", "", "inherits from golden@v1", "!0 B")
	f.reply("ShowSnapshot", "size: 1073741824")
	f.see("/confirm?loss=rollback&name=db&snapshot=s", "", "shrinks from 2 GiB to 1 GiB")
	f.reply("ShowSnapshot", "size: 2147483648")
	f.see("/confirm?loss=rollback&name=db&snapshot=s", "", "!shrinks")
}

func TestCommentedHostIsNotSkipped(t *testing.T) {
	f := newFake(t)
	const list = "do=allow&group=g&typed-hosts=%23 rack 1%0Aa=iqn.2026-12.com.example:a%0A"
	f.see("/add-hosts", list+"%233,b,iqn.2026-12.com.example:b", "Line 3 begins with #")
	f.called("AllowHosts", "none")
	f.see("/add-hosts", list, "Host group created")
}

func TestSignInLeadsBack(t *testing.T) {
	for page, want := range map[string]string{"/": "./sign-in", "/volume?name=db": "./sign-in?to=%2Fvolume%3Fname%3Ddb"} {
		if w := respond(t, http.MethodGet, page, nil); w.Header().Get("Location") != want {
			t.Errorf("%s leads to %s", page, w.Header().Get("Location"))
		}
	}
	for to, want := range map[string]string{
		"/volume?name=db": "/volume?name=db", "": "/", "//example.com": "/", "https://example.com": "/", `/\example.com`: "/", "/../other": "/",
	} {
		if got := afterSignIn(to); got != want {
			t.Errorf("%q leads to %s", to, got)
		}
	}
}

func TestMessagesNameControls(t *testing.T) {
	for message, want := range map[string]string{
		`there is no volume "x": see ashlar volume list`:                  `there is no volume "x": see the page Volumes`,
		"unmap it (ashlar target unmap iqn.2026-12.a:b --lun 3), or wait": "unmap it (see “Unmap” on the volume's page), or wait",
		"cancel that (ashlar volume move db --cancel)":                    "cancel that (see “Cancel the move” on the volume's page)",
		"see ashlar cluster status. Then try again":                       "see the overview. Then try again",
		"reading: chunkclient: copyset 3: no progress (last: EOF)":        "reading: a request to a disk has failed",
		"delete it (ashlar volume delete db --now)":                       "",
		"see ashlar copyset show 4":                                       "",
		`"see ashlar volume list" is not a name`:                          "",
	} {
		if got := forConsole(message); got != cmp.Or(want, message) {
			t.Errorf("%s: %s", message, got)
		}
	}
}

func TestRepeatedFormClaimsNoSuccess(t *testing.T) {
	f := newFake(t)
	f.reply("ListVolumes", selectable)
	f.onDeleteB(func() error { return status.Error(codes.FailedPrecondition, "it is being exported") })
	form := f.form("/delete-volumes?volume=1&volume=2", "delete", "typed=delete 2 volumes")
	f.see("/delete-volumes", form, "Deleted 1 of 2 volumes")
	f.reply("ShowAwaited", "applied: true")
	f.see("/delete-volumes", form, "already sent", "may have failed partway", "!has taken effect")
}

// TestRefusedRollbackAsksAgain: the visitor has vouched only for the hosts that the page showed.
func TestRefusedRollbackAsksAgain(t *testing.T) {
	f := newFake(t)
	const page = "/confirm?loss=rollback&name=db&snapshot=s"
	f.reply("ShowVolume", `name: "db" mapped_to: "iqn.g/0"`)
	form := f.form(page, "confirm", "typed=db&attached=on")
	f.reply("ShowSnapshot", "cut: 2")
	again, _ := entries(t, f.see(page, form, "no longer as this page showed it", "Hosts may stay").Body.String(), "confirm")
	if again.Has("attached") {
		t.Errorf("the form returns with %v", again)
	}
}

// TestSignInFromLongAddress: the form that signs in is small, and has to hold the address.
func TestSignInFromLongAddress(t *testing.T) {
	for _, n := range []int{10, 150, selectionMax} {
		w := respond(t, http.MethodGet, "/delete-volumes?"+strings.Repeat("volume=12345&", n), nil)
		_, query, _ := strings.Cut(w.Header().Get("Location"), "?")
		if len(query) > publicFormMax*3/4 || n < selectionMax && query == "" {
			t.Errorf("with %d volumes, the form has %d bytes", n, len(query))
		}
	}
}
