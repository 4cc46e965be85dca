package console

import (
	"fmt"
	"hash/crc32"
	"maps"
	"net/url"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// version is the state that a form shows, or that its action overwrites. A setting has the name and the value of its
// field. The template "version" puts it into the form, and the action calls checkVersion.
type version url.Values

// newVersion returns a version from alternating names and values.
func newVersion(pairs ...any) version {
	out := version{}
	for i := 0; i+1 < len(pairs); i += 2 {
		out[text(pairs[i])] = []string{text(pairs[i+1])}
	}
	return out
}

// add adds a member to a list. A list that has only lost members counts as unchanged.
func (s version) add(list, member string) {
	s[list] = append(s[list], fmt.Sprintf("%x", crc32.ChecksumIEEE([]byte(member)))) // names would make the form too large
}

// addHosts adds the hosts that an action cuts off.
func (s version) addHosts(hosts []*host) {
	for _, h := range hosts {
		s.add("logged-in", h.Name)
	}
}

func (s version) String() string { return url.Values(s).Encode() }

// checkVersion refuses a form whose subject has changed since it was shown. The fields that the visitor has left alone
// get their new values, so that sending the form again does not undo the other change.
func (v *visit) checkVersion(subject string, now version) error {
	if !v.r.PostForm.Has(versionField) {
		return nil
	}
	shown, _ := url.ParseQuery(v.r.PostForm.Get(versionField)) // what is malformed counts as changed
	changed := false
	var settings []string
	for _, name := range slices.Sorted(maps.Keys(now)) {
		if !slices.ContainsFunc(now[name], func(value string) bool { return !slices.Contains(shown[name], value) }) {
			continue
		}
		changed = true
		if v.r.PostForm.Has(name) {
			settings = append(settings, fmt.Sprintf("%s is now “%s”", strings.ReplaceAll(name, "-", " "), now[name][0]))
		}
		if shown.Has(name) && v.Field(name) == shown.Get(name) {
			v.r.Form[name] = now[name]
			v.r.PostForm[name] = now[name]
		}
	}
	if !changed {
		return nil
	}
	detail := ""
	if len(settings) > 0 {
		detail = " (" + strings.Join(settings, ", ") + ")"
	}
	return status.Errorf(codes.Aborted, "nothing was changed: %s is no longer as this page showed it%s. Check the form, and send it again", subject, detail)
}
