package cli

import (
	"errors"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// Exit statuses of "cluster status --check", following the convention of monitoring systems.
const (
	checkWarning  = 1
	checkCritical = 2
	checkUnknown  = 3
)

// alarmOut is an alarm in JSON.
type alarmOut struct {
	ID       string `json:"id"`
	Severity string `json:"severity"`
	Title    string `json:"title"`
	Text     string `json:"text"`
	Remedy   string `json:"remedy"`
	// Chunkserver is 0 unless the alarm is about one.
	Chunkserver uint64 `json:"chunkserver"`
	// Machine is empty unless the alarm is about one. PartOf is the id of the alarm that has caused this one, if any.
	Machine string `json:"machine"`
	PartOf  string `json:"part_of"`
	// Actions are the commands in Remedy, and Objects what the alarm is about.
	Actions []actionOut `json:"actions"`
	Objects []objectOut `json:"objects"`
}

// actionOut is a command of a remedy in JSON. See metav1.Action for the fields.
type actionOut struct {
	Command    string           `json:"command"`
	Arguments  []string         `json:"arguments"`
	Incomplete bool             `json:"incomplete"`
	Changes    bool             `json:"changes"`
	Condition  action.Condition `json:"condition"`
	Machine    string           `json:"machine"`
}

// objectOut is a metav1.AlarmObject in JSON.
type objectOut struct {
	Kind string `json:"kind"`
	Name string `json:"name"`
}

// printCheck prints the status for a monitoring system: a summary in the first line, then one line for each incident.
func (o *statusOut) printCheck(inv *invocation, withAlarms bool) error {
	word := "OK"
	exit := 0
	switch {
	case slices.ContainsFunc(o.Alarms, func(a alarmOut) bool { return a.Severity == string(alarm.Critical) }):
		word = "CRITICAL"
		exit = checkCritical
	case !o.Healthy:
		word = "WARNING"
		exit = checkWarning
	}
	var ids []string
	for _, a := range o.Alarms {
		if !slices.Contains(ids, a.ID) {
			ids = append(ids, a.ID)
		}
	}
	summary := strings.Join(ids, ", ")
	if o.Healthy {
		summary = "the cluster is healthy"
	}
	err := inv.Print(o, func(w io.Writer) {
		writeRow(w, word+": "+summary)
		for _, incident := range o.Incidents {
			writeRow(w, incident.line())
			if withAlarms {
				o.writeAlarms(w, incident.Alarms)
			}
		}
	})
	if err != nil || exit == 0 {
		return err
	}
	return &ExitError{Status: exit}
}

// CheckFailure reports a failed "cluster status --check" as monitoring systems expect: the reason is the first line on
// stdout, a cluster that does not respond is CRITICAL, and anything else is UNKNOWN. c is the command that the command
// line args selected, and err its result. The result of any other command is returned unchanged.
func CheckFailure(c *cobra.Command, args []string, err error) error {
	// The groups are selected if "status" is misspelled.
	isStatus := slices.Contains([]string{"ashlar status", "ashlar cluster status", "ashlar", "ashlar cluster"}, c.CommandPath())
	if err == nil || errors.As(err, new(*ExitError)) || !isStatus || !hasCheck(args) {
		return err
	}
	word := "UNKNOWN"
	exit := checkUnknown
	if isOutage(err) {
		word = "CRITICAL"
		exit = checkCritical
	}
	if output := c.Flag("output"); output == nil || output.Value.String() != "json" {
		reason, _, _ := strings.Cut(err.Error(), "\n")
		writeRow(c.OutOrStdout(), word+": "+reason)
	}
	return &ExitError{Status: exit, Err: err}
}

// hasCheck reports whether a command line contains --check. The parsed flag is unreliable, because parsing stops at the
// first error.
func hasCheck(args []string) bool {
	check := false
	for _, a := range args {
		if name, value, _ := strings.Cut(a, "="); name == "--check" {
			on, err := strconv.ParseBool(value)
			check = on || err != nil
		}
	}
	return check
}
