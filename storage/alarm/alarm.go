// Package alarm defines all alarms (alerts) in one table. It supplies the messages of "ashlar cluster status", and
// "make reference" generates docs/reference/alarms.md and the Prometheus rules from it.
package alarm

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"strconv"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/base/action"
)

// Severity indicates how soon an administrator has to act.
type Severity string

// The severities.
const (
	// Warning means that hosts are being served, but an administrator should investigate today.
	Warning Severity = "warning"
	// Critical means that host I/O is stalled or failing, or soon will be.
	Critical Severity = "critical"
)

// Kind describes one kind of alarm.
type Kind struct {
	// ID never changes: programs match it.
	ID       string
	Severity Severity
	// Title summarizes the condition in a few words. It can have one placeholder for the names in all such alarms of an
	// incident: {machines}, {disks}, {diskIDs}, {gateways}, {hosts}, {pools}, {volumes} or {repositories}. Plural, unless
	// empty, replaces it if there are several names.
	Title, Plural string
	// Text is complete sentences, with {name} placeholders for values. An alarm and its incident both have it.
	Text string
	// Detail follows Text in the alarm, but not in the incident. It adds facts that name internals, and may be empty.
	Detail string
	// Remedy has the same placeholders as Text.
	Remedy action.Remedy
	// Impact is a sentence about what the condition means for hosts, if that does not depend on the cluster's state.
	Impact string
	// Metric is the PromQL expression of an alarm that no metaserver can raise. It is empty for all others.
	Metric string
}

// titleNames matches the placeholder of a title with the noun before it, which only {machines} may lack.
var titleNames = regexp.MustCompile(`(?i)(?:(machine|disk|gateway|host|pool|volume|repository) )?\{\w+\}`)

// GeneralTitle returns the title without names, such as "A machine is down".
func (k *Kind) GeneralTitle() string {
	m := titleNames.FindStringSubmatch(k.Title)
	if m == nil {
		return k.Title
	}
	title := strings.Replace(k.Title, m[0], "a "+cmp.Or(strings.ToLower(m[1]), "machine"), 1)
	return strings.ToUpper(title[:1]) + title[1:]
}

// Expression returns the PromQL expression that matches while the alarm is raised. It drops the instance
// label, so that an alert keeps its identity when another metaserver takes over.
func (k *Kind) Expression() string {
	return cmp.Or(k.Metric, fmt.Sprintf(`max without (instance) (ashlar_metaserver_alarms{id=%q}) > 0`, k.ID))
}

// With holds the values for the placeholders in a Kind's texts. The key "chunkserver" is reserved for a chunkserver id,
// and "machine" for a machine's name.
type With map[string]any

// Alarm is a raised alarm.
type Alarm struct {
	Kind *Kind
	With With
	// remedy replaces that of the Kind, unless it is empty.
	remedy action.Remedy
}

// Raise returns an alarm of kind k.
func (k *Kind) Raise(values With) Alarm { return Alarm{Kind: k, With: values} }

// Text returns the condition and its cause, with the detail.
func (a Alarm) Text() action.Text {
	return a.Message(strings.TrimSpace(a.Kind.Text + " " + a.Kind.Detail))
}

// Message fills the alarm's values into a text with placeholders, such as Kind.Text, and keeps their parts.
func (a Alarm) Message(text string) action.Text {
	switch cause := fmt.Sprint(a.With["cause"]); {
	case cause == "":
		text = WithoutCause(text)
	case strings.HasSuffix(cause, "?"):
		text = strings.ReplaceAll(text, "{cause}.", "{cause}")
	}
	return action.Words(text).Fill(a.values())
}

var causeRemover = strings.NewReplacer(": {cause}", "", " {cause}.", "")

// WithoutCause removes the placeholder of the cause from a text.
func WithoutCause(text string) string { return causeRemover.Replace(text) }

// diskKeys are the keys in With of chunkserver ids.
var diskKeys = []string{"chunkserver", "successor"}

// values returns With, with the chunkserver ids marked as such.
func (a Alarm) values() With {
	values := maps.Clone(a.With)
	for _, key := range diskKeys {
		if id, err := strconv.ParseUint(fmt.Sprint(values[key]), 10, 64); err == nil {
			values[key] = action.DiskID(id)
		}
	}
	return values
}

// Remedy returns what to do about the alarm.
func (a Alarm) Remedy() action.Remedy {
	if !a.remedy.Empty() {
		return a.remedy
	}
	return a.Kind.Remedy.Fill(a.values())
}

// WithRemedy returns the alarm with a remedy for its particular cause. Without steps, it has the Kind's general one.
func (a Alarm) WithRemedy(steps ...action.Text) Alarm {
	a.remedy = steps
	return a
}

// machineKey is the key in With of a machine's name.
const machineKey = "machine"

// On returns the alarm with the name of the machine that it is about.
func (a Alarm) On(machine string) Alarm {
	values := With{}
	maps.Copy(values, a.With)
	values[machineKey] = machine
	a.With = values
	return a
}

// Machine returns the name of the machine that the alarm is about, or "".
func (a Alarm) Machine() string {
	name, _ := a.With[machineKey].(string)
	return name
}

func (a Alarm) fill(text string) string { return action.Words(text).Fill(a.With).Plain() }
