package metaclient

import (
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

func TestAttemptsKeepTheMostInformativeError(t *testing.T) {
	notActive := func(why string) error {
		st, err := status.New(codes.FailedPrecondition, "not active").WithDetails(&metav1.NotActive{Why: why})
		if err != nil {
			t.Fatal(err)
		}
		return st.Err()
	}
	standby, blocked := notActive(""), notActive("recover etcd")
	down := status.Error(codes.Unavailable, "connection refused")
	timeout := status.Error(codes.DeadlineExceeded, "timeout")
	canceled := status.Error(codes.Canceled, "canceled")
	type failure struct {
		addr string
		err  error
	}
	for _, c := range []struct {
		name           string
		failures       []failure
		kept           int
		mayHaveApplied bool
	}{
		{"a standby", []failure{{"a", standby}}, 0, false},
		{"only a timeout", []failure{{"a", timeout}}, 0, true},
		{"a later response", []failure{{"a", standby}, {"b", standby}}, 1, false},
		{"a response after a timeout", []failure{{"a", timeout}, {"b", standby}}, 1, true},
		{"a timeout after a response", []failure{{"a", standby}, {"b", timeout}}, 0, true},
		{"a cancellation after a response", []failure{{"a", standby}, {"a", canceled}}, 0, true},
		{"a lost connection", []failure{{"a", standby}, {"b", down}}, 1, true},
		{"others do not hide a reason", []failure{{"a", blocked}, {"b", standby}, {"c", down}}, 0, true},
		{"another reason", []failure{{"a", blocked}, {"b", blocked}}, 1, false},
		{"a withdrawn reason", []failure{{"a", blocked}, {"a", standby}}, 1, false},
	} {
		var a attempts
		for _, f := range c.failures {
			a.record(f.addr, f.err)
		}
		if got, want := (failure{a.addr, a.err}), c.failures[c.kept]; got != want || a.mayHaveApplied != c.mayHaveApplied {
			t.Errorf("%s: kept %v with mayHaveApplied %v, want %v with %v", c.name, got, a.mayHaveApplied, want, c.mayHaveApplied)
		}
	}
}

func TestAttemptsPause(t *testing.T) {
	var a attempts
	for i, step := range []struct {
		redirected bool
		pause      time.Duration
	}{
		{true, 0},
		{false, pauseMin}, // the count of redirects starts again
		{true, 0},
		{true, 0},
		{true, 0},
		{true, 2 * pauseMin}, // one more than hopsMax
		{true, 0},
		{false, 4 * pauseMin},
	} {
		if got := a.nextPause(step.redirected); got != step.pause {
			t.Errorf("attempt %d: the pause is %v, want %v", i, got, step.pause)
		}
	}
	for range 100 {
		a.nextPause(false)
	}
	if got := a.nextPause(false); got != pauseMax {
		t.Errorf("after many attempts the pause is %v, want %v", got, pauseMax)
	}
}
