package notify

import (
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
)

// The kinds of messages.
const (
	kindAlarms    = "alarms"
	kindTest      = "test"
	kindHeartbeat = "heartbeat"
)

// Cluster identifies the sender of a message.
type Cluster struct {
	Name string `json:"name"`
	ID   string `json:"id"`
}

// message is what one delivery carries. Its JSON is part of a webhook's body: see docs/reference/scripting.md.
type message struct {
	ID      string    `json:"id"`
	Kind    string    `json:"kind"`
	Time    time.Time `json:"time"`
	Cluster Cluster   `json:"cluster"`
	Console string    `json:"console"`
	Notices []notice  `json:"alarms"`
	Changes []change  `json:"incidents"`
	Omitted int       `json:"omitted"`
}

func newMessage(kind string, cluster Cluster, console string) *message {
	return &message{ID: newID(), Kind: kind, Time: inSeconds(time.Now()), Cluster: cluster, Console: console}
}

// oneLine replaces line breaks and other invisible characters, which daemons and hosts may have put into an alarm.
func oneLine(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsGraphic(r) {
			return r
		}
		return ' '
	}, text)
}

// headline summarizes a change, such as "WARNING: Machine m2 is down".
func (c *change) headline() string {
	severity := strings.ToUpper(string(c.Severity))
	switch c.State {
	case ended:
		return "ENDED after " + events.Lasted(time.Duration(c.Seconds)*time.Second) + ": " + c.Title
	case escalated:
		return severity + ", escalated: " + c.Title
	}
	return severity + ": " + c.Title
}

// details returns the lines that follow the headline. Some may be empty.
func (c *change) details() []string {
	since := c.Since.Format(time.DateTime)
	if c.State == ended {
		return []string{c.Text, fmt.Sprintf("From %s to %s UTC.", since, c.Ended.Format(time.DateTime))}
	}
	return []string{
		c.Text, c.Impact, nameList("Volumes", c.Volumes, c.VolumeCount), nameList("Hosts", c.Hosts, c.HostCount), c.remedyLine(),
		"Since " + since + " UTC.",
	}
}

func (c *change) remedyLine() string {
	if c.Remedy == "" {
		return ""
	}
	return "Remedy: " + c.Remedy
}

// nameList returns a line such as "Volumes: a, b and 3 more", or "" if there are no names.
func nameList(label string, names []string, count int) string {
	if len(names) == 0 {
		return ""
	}
	line := label + ": " + strings.Join(names, ", ")
	if count > len(names) {
		line += fmt.Sprintf(" and %d more", count-len(names))
	}
	return line
}

// forPeople returns what the text describes: the incidents that are still open first, and the critical ones among them.
// The changes of one incident stay in order. A message without incidents describes its alarms.
func (m *message) forPeople() []change {
	var all []change
	for _, n := range m.Notices {
		if len(m.Changes) == 0 || n.Episode == "" {
			all = append(all, change{
				State: n.State, ID: n.Incident, Incident: incidentOf(&n.Alarm), Severity: n.Severity, Since: n.Since, Ended: n.Ended, Seconds: n.Seconds,
			})
		}
	}
	all = append(all, m.Changes...)
	urgency := map[string]int{}
	for _, c := range all {
		urgency[c.ID] = slices.Index(events.Severities, c.Severity)
		if c.State == ended {
			urgency[c.ID] = 0
		}
	}
	slices.SortStableFunc(all, func(a, b change) int { return urgency[b.ID] - urgency[a.ID] })
	return all
}

// summary returns the first line of the text, which is also the subject of an email.
func (m *message) summary() string {
	what := "Some alarms were not sent"
	switch all := m.forPeople(); {
	case m.Kind == kindTest:
		what = "Test message"
	case m.Kind == kindHeartbeat:
		what = "Heartbeat"
	case len(all) == 1:
		what = all[0].headline()
	case len(all) > 1:
		last := all[0]
		for _, c := range all {
			if c.ID == last.ID {
				last = c
			}
		}
		what = fmt.Sprintf("%s, and %d more", last.headline(), len(all)-1)
	}
	return oneLine("[ashlar " + m.Cluster.Name + "] " + what)
}

// footer returns the last paragraph of the text.
func (m *message) footer() string {
	lines := []string{fmt.Sprintf("Cluster: %s (%s)", m.Cluster.Name, m.Cluster.ID)}
	if m.Console != "" {
		lines = append(lines, "Console: "+m.Console)
	}
	if m.Omitted == 0 {
		return paragraph(lines...)
	}
	missed := fmt.Sprintf("Alarms that started and ended while this channel's queue was full: %d. See ashlar cluster events.", m.Omitted)
	return paragraph(missed) + paragraph(lines...)
}

// paragraph returns an empty line, followed by those of the lines that are not empty.
func paragraph(lines ...string) string {
	var b strings.Builder
	b.WriteString("\n")
	for _, line := range lines {
		if line != "" {
			b.WriteString(oneLine(line) + "\n")
		}
	}
	return b.String()
}

// plain is the escaping of a text without markup.
var plain = strings.NewReplacer()

// text returns the message for people, in at most limit bytes after escaping. It omits whole lines, because a part of a
// remedy's command could do harm.
func (m *message) text(limit int, escape *strings.Replacer) string {
	out := escape.Replace(events.Shorten(m.summary(), limit/4)) + "\n"
	if m.Kind == kindTest {
		out += paragraph("This channel works.")
	}
	more := paragraph("For the rest, see ashlar status and ashlar cluster events.")
	footer := escape.Replace(m.footer())
	fits := func(text string) bool { return len(out)+len(text)+len(more)+len(footer) <= limit }
	all := m.forPeople()
	for _, c := range all {
		headline := ""
		if len(all) > 1 {
			headline = c.headline()
		}
		whole := escape.Replace(paragraph(append([]string{headline}, c.details()...)...))
		if fits(whole) {
			out += whole
			continue
		}
		brief := escape.Replace(paragraph(headline, c.Impact, c.remedyLine()))
		if fits(brief) {
			out += brief
		}
		out += more
		break
	}
	return events.Shorten(out+footer, limit)
}
