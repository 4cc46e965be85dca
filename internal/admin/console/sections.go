package console

import "slices"

// section is an entry of the main menu.
type section struct {
	Name string
	// Icon is an SVG path in a square of 24 units.
	Icon string
	Tabs []tab
}

// tab is a page in the menu of a section.
type tab struct {
	Name, URL string
	// pages are the templates that belong to the tab, its own first.
	pages []string
	// audience says who sees the tab. Nil means everyone who is not limited to a prefix.
	audience func(*visit) bool
}

func everyone(*visit) bool { return true }

func admins(v *visit) bool { return v.Administers() && !v.Limited() }

// sections is the menu. Each section opens with its first tab.
var sections = []section{
	{"Overview", "M4 18a9 9 0 1 1 16 0M12 14l4-5", []tab{
		{"Overview", "/", []string{"overview"}, nil},
	}},
	{"Volumes", "M5 6c0-4 14-4 14 0s-14 4-14 0v12c0 4 14 4 14 0V6M5 12c0 4 14 4 14 0", []tab{
		{"Volumes", "/volumes", []string{
			"volumes", "volume", "volume-form", "move", "bind", "connect", "confirm", "snapshot-volumes", "delete-volumes", "fill", "fill-started", "move-in",
		}, everyone},
		{"Space", "/space", []string{"space"}, nil},
		{"Trash", "/trash", []string{"trash", "undelete-volumes", "purge-volumes", "empty-trash"}, everyone},
	}},
	{"Hosts", "M3 5h18v11H3zM12 16v4M8 20h8", []tab{
		{"Hosts", "/hosts", []string{"hosts"}, nil},
		{"Host groups", "/targets", []string{"targets", "target", "add-hosts", "add-volumes", "script"}, nil},
		{"Gateways", "/gateways", []string{"gateways"}, nil},
	}},
	{"Machines", "M4 4h16v6H4zM4 14h16v6H4zM7.5 7h.5M7.5 17h.5", []tab{
		{"Machines", "/machines", []string{"machines", "machine", "machine-step", "shutdown"}, nil},
		{"Disks", "/disks", []string{"disks", "add-disk", "replace-disk", "disk-removal", "salvage"}, nil},
		{"Diagram", "/cluster", []string{"cluster"}, nil},
	}},
	{"Backups", "M3 4h18v5H3zM5 9v11h14V9M10 13h4", []tab{
		{"Backups", "/backups", []string{"backups", "backup", "scan", "add-repository", "repository"}, nil},
		{"Default schedules", "/default-schedules", []string{"default-schedules"}, nil},
		{"Jobs", "/jobs", []string{"jobs", "cancel-job"}, nil},
		{"Standbys", "/standby", []string{"standby", "test-standby", "promote"}, nil},
	}},
	{"Activity", "M3 12h4l3-7 4 14 3-7h4", []tab{
		{"Incidents", "/incidents", []string{"incidents"}, nil},
		{"Events", "/events", []string{"events"}, nil},
		{"Tasks", "/work", []string{"work"}, nil},
		{"Audit log", "/audit", []string{"audit"}, admins},
	}},
	{"Settings", "M4 7h16M4 17h16M9 4v6M15 14v6", []tab{
		{"Notifications", "/notifications", []string{"notifications"}, nil},
		{"Pools", "/pools", []string{"pools"}, nil},
		{"Users", "/users", []string{"users"}, admins},
		{"Upgrade", "/upgrade", []string{"upgrade", "upgrade-step"}, nil},
		{"Report", "/report", []string{"report"}, nil},
	}},
}

// kindPages has, for the pages that serve several kinds of subject, the page that lists each kind.
var kindPages = map[string]string{
	"disk": "disks", "chunkserver": "disks", "gateway": "gateways", "machine": "machines", "host": "targets",
	"channel": "notifications", "repository": "backups", "backup": "backups", "standby": "standby",
	"target": "targets", "user": "users", "default-schedule": "default-schedules",
}

// Menu returns the sections with the tabs that the visitor may open.
func (v *visit) Menu() (out []section) {
	for _, s := range sections {
		s.Tabs = slices.DeleteFunc(slices.Clone(s.Tabs), func(t tab) bool {
			if t.audience == nil {
				return v.Limited()
			}
			return !t.audience(v)
		})
		if len(s.Tabs) > 0 {
			out = append(out, s)
		}
	}
	return out
}

// Current returns the value of aria-current for a tab: "page" on its own page, "true" on one below it, otherwise "".
func (v *visit) Current(t tab) string {
	name := v.Page
	if name == "charts" || name == "remove" {
		name = kindPages[v.Field("kind")]
	}
	switch {
	case v.Page == t.pages[0]:
		return "page"
	case slices.Contains(t.pages, name):
		return "true"
	}
	return ""
}

// In reports whether the page belongs to a section.
func (v *visit) In(s section) bool {
	return slices.ContainsFunc(s.Tabs, func(t tab) bool { return v.Current(t) != "" })
}
