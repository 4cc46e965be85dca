// Package alarm defines all alarms (alerts) in one table. It supplies the messages of "ashlar cluster status", and
// "make reference" generates docs/reference/alarms.md and the Prometheus rules from it.
package alarm

import (
	"cmp"
	"fmt"
	"maps"
	"strconv"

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

// NoText is the PlainText of an alarm whose incident needs only a title and an impact.
const NoText = "-"

// Kind describes one kind of alarm.
type Kind struct {
	// ID never changes: programs match it.
	ID       string
	Severity Severity
	// Title summarizes the condition in a few words.
	Title string
	// Text and Remedy are complete sentences, with {name} placeholders for values.
	Text, Remedy string
	// PlainTitle replaces Title in an incident that the alarm causes, and PlainPlural does so if there are several names.
	// Both may be empty. They begin with a small letter, because they may be the second half of a title. They can have one
	// placeholder for the names in all such alarms: {machines}, {disks}, {diskIDs}, {gateways}, {hosts}, {pools},
	// {volumes} or {repositories}.
	PlainTitle, PlainPlural string
	// PlainText, unless empty, replaces Text in an incident. It is for a Text that names internals or says too much.
	PlainText string
	// Impact is a sentence about what the condition means for hosts, if that does not depend on the cluster's state.
	Impact string
	// Metric is the PromQL expression of an alarm that no metaserver can raise. It is empty for all others.
	Metric string
	// steps are Remedy with its commands. The pointer keeps a Kind comparable, and is nil in one that is not in the table.
	steps *action.Remedy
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
}

// Raise returns an alarm of kind k.
func (k *Kind) Raise(values With) Alarm { return Alarm{k, values} }

// Text returns the condition and its cause.
func (a Alarm) Text() string { return a.Message(a.Kind.Text).Plain() }

// Message fills the alarm's values into a text with placeholders, such as Kind.Text, and keeps their parts.
func (a Alarm) Message(text string) action.Text { return action.Words(text).Fill(a.values()) }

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
func (a Alarm) Remedy() string { return a.Steps().Plain() }

// Advice returns the remedy as one text, with the commands in it.
func (a Alarm) Advice() action.Text { return a.Steps().Text() }

// Steps returns the steps of the remedy.
func (a Alarm) Steps() action.Remedy {
	switch remedy := a.With[remedyKey].(type) {
	case action.Remedy:
		return remedy
	case action.Text:
		return action.Remedy{remedy}
	case string:
		return action.Remedy{action.Words(remedy)}
	}
	if k := a.Kind; k.steps != nil && k.steps.Plain() == k.Remedy { // a program may have changed its copy of a Kind
		return k.steps.Fill(a.values())
	}
	return action.Remedy{a.Message(a.Kind.Remedy)}
}

// remedyKey is the key in With of a remedy that replaces the Kind's.
const remedyKey = "remedy"

// WithSteps returns the alarm with a remedy for its particular cause, in place of the Kind's general one.
func (a Alarm) WithSteps(remedy action.Remedy) Alarm { return a.with(remedyKey, remedy) }

// WithAdvice is WithSteps for a remedy of one step.
func (a Alarm) WithAdvice(remedy action.Text) Alarm { return a.with(remedyKey, remedy) }

// WithRemedy is WithAdvice for a remedy without commands.
func (a Alarm) WithRemedy(text string) Alarm { return a.with(remedyKey, text) }

// machineKey is the key in With of a machine's name.
const machineKey = "machine"

// On returns the alarm with the name of the machine that it is about.
func (a Alarm) On(machine string) Alarm { return a.with(machineKey, machine) }

// Machine returns the name of the machine that the alarm is about, or "".
func (a Alarm) Machine() string {
	name, _ := a.With[machineKey].(string)
	return name
}

func (a Alarm) with(key string, value any) Alarm {
	values := With{}
	maps.Copy(values, a.With)
	values[key] = value
	return Alarm{a.Kind, values}
}

// String returns the text and the remedy.
func (a Alarm) String() string { return a.Text() + " " + a.Remedy() }

func (a Alarm) fill(text string) string { return action.Words(text).Fill(a.With).Plain() }
