package console

import (
	"html"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// TestEachActionOpensItsForm: the page of a volume has no form, and a refused action returns to its own with what was typed.
func TestEachActionOpensItsForm(t *testing.T) {
	f := newFake(t)
	f.reply("ShowVolume", `name: "db" base { name: "golden@v1" }`)
	f.reply("ListSnapshots", `snapshots { name: "s1" state: SNAPSHOT_STATE_READY }`)
	f.reply("ListRepositories", `repositories { name: "far" }`)
	f.reply("ListSchedules", `extended: true`)
	if page := f.see("/volume?name=db", "").Body.String(); strings.Contains(page, "<form") {
		t.Errorf("the page has a form: %s", page)
	}
	for _, c := range []struct{ form, method, fields string }{
		{"resize", "ResizeVolume", "size=17+GB"},
		{"snapshot", "CreateSnapshot", "snapshot=typed"},
		{"clone", "CloneVolume", "base=s1&clone=typed"},
		{"schedule", "SetSchedule", "every-count=17&every-unit=d&at=03:30&keep-weekly=5&backup=far&keep-backups-daily=9"},
		{"backup", "CreateBackup", "repository=far"},
		{"limit", "LimitVolume", "iops=170&bandwidth=17+MB"},
		{"label", "LabelVolume", "key=typed&value=too"},
		{"rename", "RenameVolume", "new-name=typed"},
		{"flatten", "FlattenVolume", ""},
	} {
		button := `name="do" value="` + c.form + `"`
		if page := f.see("/volume?name=db&form="+c.form, "").Body.String(); strings.Count(page, `name="do"`) != 1 || !strings.Contains(page, button) {
			t.Errorf("%s: %s", c.form, page)
		}
		f.reply(c.method, status.Error(codes.FailedPrecondition, "not now"))
		page := f.see("/volume?name=db", "do="+c.form+"&"+c.fields, "Not now").Body.String()
		typed, err := url.ParseQuery(c.fields)
		check(t, err)
		for name := range typed {
			if got := formValues(page).Get(name); got != typed.Get(name) || !strings.Contains(page, button) {
				t.Errorf("%s: the field %s has %q", c.form, name, got)
			}
		}
	}
	f.as("viewer")
	for _, target := range []string{"/volume?name=db", "/volume?name=db&form=resize"} {
		f.see(target, "", "Based on golden@v1", "!Resize", "!Bind to", "!Clone", "!Delete")
	}
}

var (
	inputField  = regexp.MustCompile(`<input [^>]*name="([^"]*)" value="([^"]*)"`)
	selectField = regexp.MustCompile(`(?s)<select name="([^"]*)">(.*?)</select>`)
	selected    = regexp.MustCompile(`<option ?(?:value="([^"]*)")?[^>]*selected(?:="")?>([^<]*)`)
	firstOption = regexp.MustCompile(`<option ?(?:value="([^"]*)")?[^>]*>([^<]*)`)
)

// formValues returns what a browser sends for the text fields and lists of a page.
func formValues(page string) url.Values {
	out := url.Values{}
	for _, m := range inputField.FindAllStringSubmatch(page, -1) {
		out.Set(m[1], html.UnescapeString(m[2]))
	}
	for _, m := range selectField.FindAllStringSubmatch(page, -1) {
		option := selected.FindStringSubmatch(m[2])
		if option == nil {
			option = firstOption.FindStringSubmatch(m[2])
		}
		out.Set(m[1], option[1])
		if option[1] == "" {
			out.Set(m[1], option[2])
		}
	}
	return out
}

// TestScheduleSurvivesItsForm: any schedule is shown in words, and saving its form changes nothing.
func TestScheduleSurvivesItsForm(t *testing.T) {
	f := newFake(t)
	f.reply("ShowVolume", `name: "db"`)
	f.reply("ListRepositories", `repositories { name: "far" } repositories { name: "near" }`)
	const near = ` backup_repository: "near" keep_backups: "3,12mo"`
	for settings, words := range map[string]string{
		`every_seconds: 90 keep: "10"`:                                                             "every 90 seconds, and keeps the 10 latest.",
		`every_seconds: 216000 keep: "1,2h,3d,4w,5mo"`:                                             "every 60 hours, and keeps the 1 latest, 2 hourly, 3 daily, 4 weekly and 5 monthly.",
		`every_seconds: 2592000 keep: "7d"`:                                                        "every 30 days, and keeps 7 daily.",
		`every_seconds: 604800 keep: "4w" time_of_day: "03:30" time_zone: "Europe/Berlin"`:         "every week at 03:30 Europe/Berlin,",
		`every_seconds: 7776000 every_months: 3 keep: "4mo" time_of_day: "00:00" time_zone: "UTC"`: "every 3 months at 00:00 UTC,",
	} {
		schedule := `volumes: "db" ` + settings
		for stored, sent := range map[string]string{"": " no_backups: true", near: near} {
			f.reply("ListSchedules", `extended: true schedules { `+schedule+stored+` }`)
			form := formValues(f.see("/volume?name=db&form=schedule", "").Body.String())
			f.see("/volume?name=db", "do=schedule&"+form.Encode(), "Schedule saved", words)
			f.called("SetSchedule", schedule+sent)
		}
	}
	f.see("/volume?name=db", "do=schedule&every-count=6&every-unit=h&at=03:30&keep-hourly=0&keep-daily=7&backup=far", "Schedule saved")
	f.called("SetSchedule", `volumes: "db" every_seconds: 21600 keep: "7d" backup_repository: "far" keep_backups: "7d"`)
	f.see("/volume?name=db", "do=schedule&every-count=6&every-unit=h", "Enter how many snapshots to keep", "!type the volume name")
	f.called("SetSchedule", "none")
}

// TestResizeConfirmation: a confirmation counts only for the size that was refused.
func TestResizeConfirmation(t *testing.T) {
	f := newFake(t)
	f.reply("ShowVolume", `name: "db" size: 1073741824 pool: "p"`)
	for form, want := range map[string]string{"": "false", "10+GB": "false", "10+TB": "true"} {
		f.see("/volume?name=db", "do=resize&size=10+TB&confirmed="+form, "Volume resized")
		f.called("ResizeVolume", `name: "db" size: 10995116277760 confirmed: `+want)
	}
}
