package console

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
)

// piece is a part of a text from the metaserver.
type piece struct {
	// Kind is "command", "file", "time", "link", or empty for plain words.
	Kind, Text string
	// URL is the target of a link.
	URL string
}

var (
	// timeForm matches the ways in which the releases write a time. All are in UTC.
	timeForm   = regexp.MustCompile(`\b(\d{4}-\d\d-\d\d)[T ](\d\d:\d\d:\d\d)(?:Z| UTC| \(UTC\))`)
	manualForm = regexp.MustCompile(`(?:/usr(?:/local)?/share/doc/ashlar/)?\b(docs/[a-z/-]+\.md)\b`)
	diskForm   = regexp.MustCompile(`\b(?:[Cc]hunkserver|[Dd]isk) (\d+)\b`)
	// commandEnd matches what can follow a command. A full stop within a name does not end it, and neither does a flag.
	commandEnd = regexp.MustCompile(`^(\.?($|[)\n])|[.,;:] | [^-/])`)
)

// proposedForm matches the commands that remedies can propose, for the texts that come without actions.
var proposedForm = sync.OnceValue(func() *regexp.Regexp {
	forms := []string{`systemctl (?:start|stop|restart|status) ashlar`, `journalctl -u ashlar`}
	for _, t := range action.All {
		a := t.Actions()[0]
		words := []string{"ashlar", a.Command}
		for _, argument := range a.Arguments {
			if strings.HasPrefix(argument, "{") {
				words = append(words, `[\w/](?:[\w@:/.,-]*\w)?`)
			} else {
				words = append(words, regexp.QuoteMeta(argument))
			}
		}
		forms = append(forms, strings.Join(words, " "))
	}
	form := regexp.MustCompile(`\b(?:` + strings.Join(forms, "|") + `)`)
	form.Longest()
	return form
})

// manualDir is where the package or the archive has installed the manual.
var manualDir = sync.OnceValue(func() string {
	if program, _ := os.Executable(); strings.HasPrefix(program, "/usr/local/") {
		return "/usr/local/share/doc/ashlar/"
	}
	return "/usr/share/doc/ashlar/"
})

// Prose splits a text into words, commands, times, pages of the manual and disks. actions are the commands that the text
// is known to contain.
func (v *visit) Prose(s string, actions ...[]*metav1.Action) []piece {
	out := []piece{{Text: s}}
	out = split(out, func(rest string) (int, int, piece) { return findCommand(rest, slices.Concat(actions...)) })
	out = replace(out, timeForm, func(m []string) piece { return piece{Kind: "time", Text: m[1] + " " + m[2] + " UTC"} })
	out = replace(out, manualForm, func(m []string) piece { return piece{Kind: "file", Text: manualDir() + m[1]} })
	named := map[string]bool{}
	return replace(out, diskForm, func(m []string) piece {
		d, ok := v.knownDisk(m[1])
		if !ok || d.GetLocation() == nil || named[m[1]] {
			return piece{Text: m[0]}
		}
		named[m[1]] = true
		if strings.Contains(s, d.GetLocation().GetDir()) || strings.Contains(s, m[0]+" on ") {
			return piece{Kind: "link", Text: m[0], URL: d.URL()}
		}
		return piece{Kind: "link", Text: m[0] + " (" + d.Name + ")", URL: d.URL()}
	})
}

// findCommand returns the position of the first command in a text, or -1. It leaves out a command whose end is unclear,
// because a part of a command must not be offered for copying.
func findCommand(s string, actions []*metav1.Action) (start, end int, found piece) {
	spans := proposedForm().FindAllStringIndex(s, -1)
	for _, a := range actions {
		line := action.Line(a.GetCommand(), a.GetArguments())
		if at := strings.Index(s, line); at >= 0 {
			spans = append(spans, []int{at, at + len(line)})
		}
	}
	start = -1
	for _, span := range spans {
		better := start < 0 || span[0] < start || span[0] == start && span[1] > end
		if better && commandEnd.MatchString(s[span[1]:]) {
			start, end = span[0], span[1]
			found = piece{Kind: "command", Text: s[start:end]}
		}
	}
	return start, end, found
}

// replace replaces each match of a form in the plain pieces. with gets the match and its groups.
func replace(pieces []piece, form *regexp.Regexp, with func([]string) piece) []piece {
	return split(pieces, func(rest string) (int, int, piece) {
		span := form.FindStringIndex(rest)
		if span == nil {
			return -1, -1, piece{}
		}
		return span[0], span[1], with(form.FindStringSubmatch(rest))
	})
}

// split cuts what find returns out of the plain pieces, until its start is negative.
func split(pieces []piece, find func(string) (start, end int, found piece)) (out []piece) {
	for _, p := range pieces {
		for p.Kind == "" {
			start, end, found := find(p.Text)
			if start < 0 {
				break
			}
			out = append(out, piece{Text: p.Text[:start]}, found)
			p.Text = p.Text[end:]
		}
		out = append(out, p)
	}
	return out
}

// timeText is the console's one format for a point in time.
func timeText(unixMs int64) string {
	return time.UnixMilli(unixMs).UTC().Format(time.DateTime + " UTC")
}
