//go:build e2e

package browser

import (
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// The forms that each role may send, as the path, the kind of a confirmation, and the action. Each list includes the one before.
var (
	viewerForms  = []string{"/account password", "/account sign-out", "/sign-in password", "/sign-in token", "/report", "/script"}
	limitedForms = append([]string{
		"/volumes create", "/volume resize", "/volume rename", "/volume snapshot", "/volume clone", "/volume flatten", "/volume limit",
		"/volume reserve", "/volume label", "/volume unlabel", "/bind bind", "/trash undelete", "/empty-trash empty",
		"/undelete-volumes undelete", "/confirm delete confirm", "/confirm purge confirm", "/confirm rollback confirm",
		"/confirm delete-snapshot confirm", "/confirm unbind confirm",
	}, viewerForms...)
	operatorForms = append([]string{
		"/volume schedule", "/volume unschedule", "/volume backup", "/move move", "/default-schedules schedule", "/standby create",
		"/target map", "/target allow", "/target rename", "/add-hosts allow", "/add-hosts refresh", "/add-volumes map",
		"/confirm unmap confirm", "/remove host remove", "/remove target remove", "/remove default-schedule remove",
		"/disks drain", "/charts scrub", "/machine maintenance", "/machine drain",
	}, limitedForms...)
)

// offers is what a page offers.
type offers struct {
	Status int
	Links  []string
	// Forms has the address and the action of each button that posts a form.
	Forms [][2]string
}

func (b *tab) offersOf(page string) (o offers) {
	text := b.eval(`new Promise((resolve) => {
		const request = new XMLHttpRequest();
		request.open("GET", %q);
		request.responseType = "document";
		request.onloadend = () => {
			const all = (selector) => [...request.response?.querySelectorAll(selector) ?? []];
			const posts = (button) => button.type === "submit" && (button.formMethod || button.form?.method) === "post";
			resolve(JSON.stringify({
				Status: request.status,
				Links: all("a[href]:not([download])").filter((a) => a.origin === location.origin).map((a) => a.pathname + a.search),
				Forms: all("button").filter(posts).map((button) => [
					new URL(button.getAttribute("formaction") ?? button.form.getAttribute("action") ?? "", request.responseURL).href,
					button.name === "do" ? button.value : "",
				]),
			}));
		};
		request.send();
	})`, page)
	e2e.Must(b.t, json.Unmarshal([]byte(text), &o))
	return o
}

// pageKind returns the same text for pages that differ only in a subject that does not matter for their forms.
func (b *tab) pageKind(page string) string {
	u, err := url.Parse(page)
	e2e.Must(b.t, err)
	q := u.Query()
	name := q.Get("name")
	if !strings.HasPrefix(name, "t-") {
		name = ""
	}
	return strings.Join([]string{u.Path, q.Get("kind"), q.Get("loss"), q.Get("form"), q.Get("step"), q.Get("edit"), q.Get("iqn"), name}, " ")
}

// walk follows all links from the first page, and returns the pages. None of them may be forbidden.
func (b *tab) walk(who string) map[string]offers {
	pages := map[string]offers{}
	seen := map[string]bool{}
	for queue := []string{"/"}; len(queue) > 0; queue = queue[1:] {
		from := queue[0]
		pages[from] = b.offersOf(from)
		if status := pages[from].Status; status == http.StatusForbidden || status == http.StatusInternalServerError {
			b.t.Errorf("%s has a link to %s, which has the status %d", who, from, status)
		}
		for _, link := range pages[from].Links {
			if kind := b.pageKind(link); !seen[kind] {
				seen[kind] = true
				queue = append(queue, link)
			}
		}
	}
	return pages
}

// roles checks that no page offers a form that the visitor's role cannot send, even if the visitor has its address from an admin.
func roles(b *tab) {
	for _, command := range []string{
		"volume create t-bound --size 32M --label team=t", "volume snapshot create t-bound --name s", "volume clone t-bound@s t-mapped",
		"volume bind t-bound --no-chap --to iqn.2026-12.com.example:t", "target create tenants --host iqn.2026-12.com.example:u",
		"target map tenants t-mapped", "target create unused --host iqn.2026-12.com.example:u", "volume create t-gone --size 32M", "volume delete t-gone",
		"volume create t-free --size 32M", "volume snapshot default-schedule --selector team=t --every 1d --keep 7",
	} {
		b.admin(strings.Fields(command)...)
	}
	signInAs := func(user string) {
		b.open("/sign-in")
		b.signIn(b.admin(append([]string{"user", "create"}, strings.Fields(user)...)...))
	}
	signInAs("root --role admin")
	adminPages := b.walk("an admin")
	for user, allowed := range map[string][]string{
		"vera --role viewer": viewerForms, "otto --role operator": operatorForms, "lena --role operator --prefix t- --existing": limitedForms,
	} {
		signInAs(user)
		pages := b.walk(user)
		for page, o := range pages {
			if o.Status == http.StatusOK && (strings.HasPrefix(page, "/confirm") || strings.HasPrefix(page, "/remove")) && len(o.Forms) == 0 {
				b.t.Errorf("%s has a link to %s, but not its form", user, page)
			}
		}
		for page := range adminPages {
			if _, linked := pages[page]; !linked {
				pages[page] = b.offersOf(page)
			}
		}
		offered := 0
		for page, o := range pages {
			for _, form := range o.Forms {
				u, err := url.Parse(form[0])
				e2e.Must(b.t, err)
				kind := u.Query().Get("loss")
				if u.Path == "/remove" {
					kind = u.Query().Get("kind")
				}
				if name := strings.Join(strings.Fields(u.Path+" "+kind+" "+form[1]), " "); !slices.Contains(allowed, name) {
					b.t.Errorf("%s is offered %q on %s", user, name, page)
				}
				offered++
			}
		}
		if offered < len(allowed)/2 {
			b.t.Errorf("%s is offered only %d forms on %d pages", user, offered, len(pages))
		}
	}
}
