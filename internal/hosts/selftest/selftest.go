package selftest

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// Verdict is the outcome of a check.
type Verdict string

// The verdicts.
const (
	Pass Verdict = "pass"
	Fail Verdict = "fail" // the host would not work correctly
	Skip Verdict = "skip" // not applicable, or not allowed
)

// Options configure a run.
type Options struct {
	Profile string // windows, esxi or linux
	// HostOptions configure the host. A Timeout of 0 means 10 s.
	HostOptions
	// Began, if set, is called when a check starts. The function that it returns is called when the check ends.
	Began func(check string) (end func())
}

// began calls o.Began, if that is set.
func (o *Options) began(check string) (end func()) {
	if o.Began == nil {
		return func() {}
	}
	return o.Began(check)
}

// timeoutDefault is the default of Options.Timeout.
const timeoutDefault = 10 * time.Second

// Result is the outcome of one check.
type Result struct {
	Area     string  `json:"area"`
	Check    string  `json:"check"`
	Verdict  Verdict `json:"verdict"`
	Expected string  `json:"expected"`
	Found    string  `json:"found"`
	// Advice is the consequence or the remedy of a failure.
	Advice string `json:"advice,omitempty"`
	TookMS int64  `json:"took_ms"`
}

// Report is the outcome of a run.
type Report struct {
	Profile string   `json:"profile"`
	Portal  string   `json:"portal"`
	Target  string   `json:"target"`
	LUN     uint16   `json:"lun"`
	Passed  int      `json:"passed"`
	Failed  int      `json:"failed"`
	Skipped int      `json:"skipped"`
	Results []Result `json:"results"`
}

// errProfile means that the profile is unknown.
var errProfile = errors.New("the host must be windows, esxi or linux")

// Run runs the checks of a profile. It returns an error if no check could run, for example after a refused login.
func Run(ctx context.Context, o Options) (*Report, error) {
	list := profile(o.Profile)
	if list == nil {
		return nil, fmt.Errorf("%q: %w", o.Profile, errProfile)
	}
	if o.Timeout == 0 {
		o.Timeout = timeoutDefault
	}
	end := o.began("login")
	p, err := NewProbe(ctx, o.HostOptions)
	end()
	if err != nil {
		return nil, err
	}
	defer p.Close()
	r := &Report{Profile: o.Profile, Portal: o.URL.Portal, Target: o.URL.Target, LUN: o.URL.LUN, Results: []Result{}}
	for _, c := range list {
		if ctx.Err() != nil {
			return r, ctx.Err()
		}
		end := o.began(c.Area + ", " + c.Title)
		r.Add(runCheck(p, c))
		end()
	}
	return r, nil
}

// Add adds a result, and counts it.
func (r *Report) Add(x Result) {
	switch x.Verdict {
	case Pass:
		r.Passed++
	case Fail:
		r.Failed++
	case Skip:
		r.Skipped++
	}
	r.Results = append(r.Results, x)
}

// runCheck runs one check.
func runCheck(p *Probe, c targetCheck) Result {
	r := Result{Area: c.Area, Check: c.Title, Verdict: Pass, Expected: c.Want}
	if c.Writes && p.Writes.Count == 0 {
		r.Verdict = Skip
		r.Found = "changes the logical unit: allow it with --allow-writes"
		return r
	}
	if err := p.EnsureSession(); err != nil {
		r.Verdict = Fail
		r.Found = err.Error()
		r.Advice = "This host cannot log in again: see the target's log."
		return r
	}
	began := time.Now()
	found, err := c.Run(p)
	p.EndCheck()
	r = verdictOf(c, found, err)
	r.TookMS = time.Since(began).Milliseconds()
	return r
}

// verdictOf returns the result of a check from its finding or error.
func verdictOf(c targetCheck, found string, err error) Result {
	r := Result{Area: c.Area, Check: c.Title, Verdict: Pass, Expected: c.Want, Found: found}
	var s *skipError
	switch {
	case errors.As(err, &s):
		r.Verdict = Skip
		r.Found = s.Why
	case err != nil:
		r.Verdict = Fail
		r.Found = err.Error()
		r.Advice = c.Advice
	}
	return r
}

// targetCheck is one test of the target. Run returns what it found. An error is a failure, unless it is a skipError.
type targetCheck struct {
	Area, Title string
	Want        string // what the host expects
	Advice      string // the consequence or the remedy of a failure
	Writes      bool   // changes data or state of the logical unit
	Run         func(p *Probe) (found string, err error)
}

// skipError is the error of a check that does not apply.
type skipError struct{ Why string }

func (s *skipError) Error() string { return s.Why }

// skipf returns the error of a check that does not apply.
func skipf(format string, args ...any) error { return &skipError{fmt.Sprintf(format, args...)} }
