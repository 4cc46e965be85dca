// Package alarm has the table of all alarms. The sentences of "ashlar cluster status", docs/alarms.md and the rules for
// Prometheus are made from it. "make alarms" writes the two files anew.
package alarm

import (
	"cmp"
	"fmt"
	"strings"
)

// Severity tells how soon a person has to act.
type Severity string

// The severities.
const (
	// Warning: hosts are served, and a person should look today.
	Warning Severity = "warning"
	// Critical: hosts wait or get errors, or will soon.
	Critical Severity = "critical"
)

// Kind is a row of the table.
type Kind struct {
	// ID never changes: programs match it.
	ID       string
	Severity Severity
	// Title names the state in a few words.
	Title string
	// Text and Remedy have {names} in the place of values. With a blank between them they make whole sentences.
	Text, Remedy string
	// Metric is the expression of Prometheus for an alarm that no metaserver can raise, else empty.
	Metric string
}

// Expression returns the expression of Prometheus that holds while the alarm is raised. It drops the label
// instance, so that an alert stays the same one when another metaserver takes over.
func (k *Kind) Expression() string {
	return cmp.Or(k.Metric, fmt.Sprintf(`max without (instance) (ashlar_metaserver_alarms{id=%q}) > 0`, k.ID))
}

// With has the values for the names in a Kind's texts. The name "chunkserver" is for the id of one.
type With map[string]any

// Alarm is a raised alarm.
type Alarm struct {
	Kind *Kind
	With With
}

// Raise returns an alarm of the kind.
func (k *Kind) Raise(values With) Alarm { return Alarm{k, values} }

// Text returns the state and its cause.
func (a Alarm) Text() string { return a.fill(a.Kind.Text) }

// Remedy returns the advice.
func (a Alarm) Remedy() string { return a.fill(a.Kind.Remedy) }

// String returns the text and the remedy.
func (a Alarm) String() string { return a.Text() + " " + a.Remedy() }

func (a Alarm) fill(text string) string {
	var pairs []string
	for name, v := range a.With {
		pairs = append(pairs, "{"+name+"}", fmt.Sprint(v))
	}
	return strings.NewReplacer(pairs...).Replace(text)
}
