package transcript

import (
	"fmt"
	"io"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// Verb is a kind of step.
type Verb struct {
	MinArgs int
	Run     func(*Call) error
}

// Call is one use of a verb.
type Call struct {
	*Script
	// Args are the words after the verb, and Input is its standard input.
	Args           []string
	Input          string
	Stdout, Stderr io.Writer
}

var verbs = map[string]Verb{
	"cluster": {0, startCluster},
	"add":     {1, add},

	"ashlar":     {0, ashlar},
	"terminal":   {1, onTerminal},
	"background": {1, background},
	"foreground": {0, foreground},
	"interrupt":  {0, interrupt},

	"sleep":    {1, sleep},
	"healthy":  {0, healthy},
	"alarm":    {1, func(c *Call) error { return checkAlarm(c, true) }},
	"no-alarm": {1, func(c *Call) error { return checkAlarm(c, false) }},
	"ready":    {1, func(c *Call) error { return c.daemon(c.Args[0]).Ready() }},

	"stop":      {1, stop},
	"start":     {1, start},
	"kill":      {1, kill},
	"wipe":      {1, wipe},
	"power-off": {1, powerOff},
	"power-on":  {1, powerOn},
	"partition": {1, partition},
	"freeze":    {1, freeze},
	"isolate":   {1, isolate},
	"cut":       {2, cut},
	"delay":     {3, delay},
	"impair":    {2, impair},
	"rate":      {1, limitPorts},
	"outage":    {2, outage},
	"heal":      {0, heal},
	"slow-etcd": {1, slowEtcd},
	"clock":     {2, setClock},
	"disk":      {2, diskFault},
	"agent":     {1, startAgents},
	"drive":     {3, driveFault},

	"drain":   {1, drain},
	"undrain": {1, undrain},
	"drained": {1, drained},
	"forget":  {1, forget},

	"unplug":      {1, unplug},
	"cut-hosts":   {1, cutHosts},
	"system-disk": {2, systemDisk},

	"write":  {2, write},
	"verify": {2, verify},
	"unmap":  {3, unmap},
	"path":   {2, usePath},
	"logout": {1, logout},

	"echo": {0, echo},
	"cat":  {0, cat},
	"ls":   {1, list},
	"rm":   {1, remove},
	"cd":   {1, changeDir},
	"mask": {1, addMask},
	"hide": {1, hide},
	"env":  {1, setEnv},
}

// Register adds a verb. Call it before any test runs, from TestMain.
func Register(name string, v Verb) {
	if verbs[name].Run != nil {
		panic("transcript: the verb " + name + " exists")
	}
	verbs[name] = v
}

// Duration returns argument n as a duration.
func (c *Call) Duration(n int) time.Duration {
	d, err := format.ParseDuration(c.arg(n))
	if err != nil {
		c.t.Fatalf("%q: %v", c.Args, err)
	}
	return d
}

// Size returns argument n as a number of bytes, or fallback if it is missing.
func (c *Call) Size(n int, fallback int64) int64 {
	if n >= len(c.Args) {
		return fallback
	}
	if c.Args[n] == "0" {
		return 0
	}
	size, err := format.ParseSize(c.Args[n])
	if err != nil {
		c.t.Fatalf("%q: %v", c.Args, err)
	}
	return size
}

func (c *Call) arg(n int) string {
	if n >= len(c.Args) {
		c.t.Fatalf("%q: an argument is missing", c.Args)
	}
	return c.Args[n]
}

func sleep(c *Call) error {
	time.Sleep(c.Duration(0))
	return nil
}

func healthy(c *Call) error {
	status, err := c.Cluster().Status()
	if err != nil || status.GetHealthy() {
		return err
	}
	return fmt.Errorf("the cluster is not healthy:%s", listAlarms(status))
}

func checkAlarm(c *Call, want bool) error {
	status, err := c.Cluster().Status()
	if err != nil {
		return err
	}
	raised := false
	for _, a := range status.GetAlarms() {
		raised = raised || a.GetId() == c.Args[0]
	}
	if raised != want {
		return fmt.Errorf("the alarms are:%s", listAlarms(status))
	}
	return nil
}

func listAlarms(status *metav1.ClusterStatusReply) string {
	var text strings.Builder
	for _, a := range status.GetAlarms() {
		fmt.Fprintf(&text, "\n%s: %s", a.GetId(), a.GetText())
	}
	return text.String()
}
