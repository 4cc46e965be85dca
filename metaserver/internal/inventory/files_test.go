package inventory

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// collect asks for the gateway's files, and waits for some time.
func (v *bench) collect(m *trust.Machine, id string, wait time.Duration) (*metav1.DaemonFiles, error) {
	ctx, cancel := context.WithTimeout(v.t.Context(), wait)
	defer cancel()
	return v.Collect(ctx, v.o.Credentials.Find(m.ID), id, "gateway")
}

func errorOf[T any](_ T, err error) error { return err }

func TestCollect(t *testing.T) {
	test(t, func(t *testing.T, v *bench) {
		v.report(v.a)
		sent := &metav1.SendFilesRequest{Id: "x", Files: &metav1.DaemonFiles{}}
		v.must(v.Deliver(v.a.ID, sent)) // nobody has asked yet
		v.must(errorOf(v.collect(v.a, "x", 0)))
		v.must(v.Deliver(v.b.ID, sent)) // nobody has asked that machine
		if files, err := v.collect(v.a, "x", time.Second); files != nil || err != nil {
			t.Errorf("before the delivery: %v, %v", files, err)
		}
		if wanted := v.Wanted(v.a.ID); len(wanted) != 1 || wanted[0].GetId() != "x" || wanted[0].GetDaemon() != "gateway" || v.Wanted(v.b.ID) != nil {
			t.Errorf("the wanted files are %v", wanted)
		}
		v.refused(v.Deliver(v.a.ID, &metav1.SendFilesRequest{Id: "x"}), "must have files")
		v.refused(v.Deliver(v.a.ID, &metav1.SendFilesRequest{Id: strings.Repeat("x", filesMax), Files: sent.GetFiles()}), "at most")
		v.must(v.Deliver(v.a.ID, sent))
		v.must(v.Deliver(v.a.ID, sent)) // a retry
		v.is("the wanted files after the delivery", v.Wanted(v.a.ID), "[]")
		if files, err := v.collect(v.a, "x", time.Second); files != sent.GetFiles() {
			t.Errorf("after the delivery: %v, %v", files, err)
		}
	})
}

func TestCollectRefusals(t *testing.T) {
	test(t, func(t *testing.T, v *bench) {
		v.refused(errorOf(v.collect(v.a, "", 0)), "the id must have")
		for i := range transfersMax {
			v.must(errorOf(v.collect(v.a, fmt.Sprint(i), 0))) // a young term may lack the report
		}
		v.refused(errorOf(v.collect(v.a, "x", 0)), "too many reports")
		time.Sleep(transferLife + time.Second)
		v.is("the abandoned requests", v.Wanted(v.a.ID), "[]")
		v.refused(errorOf(v.collect(v.a, "x", 0)), "does not report")
		v.report(v.a)
		v.must(errorOf(v.collect(v.a, "x", 0)))
	})
}
