package jobs

import (
	"slices"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
)

// TestWitnessWorksLast: the worker "small" is on a witness, and gets work only while the worker "w" cannot do it.
func TestWitnessWorksLast(t *testing.T) {
	t.Parallel()
	for name, disable := range map[string]func(*world){
		"down":          func(w *world) { w.pass(downAfter+time.Second, "small") },
		"stalled":       func(w *world) { w.waits("w", overdueAfter) },
		"no repository": func(w *world) { w.fail("w", w.claim("w"), noRepository, "no such directory") },
		"failing": func(w *world) {
			w.fail("w", w.claim("w"), temporary, "no route")
			w.pass(4*time.Second, "w", "small")
		},
	} {
		t.Run(name, func(t *testing.T) {
			simnet.Test(t, func(t *testing.T) {
				w := newWorld(t)
				w.start("restore", "a")
				w.finish("w", w.claim("w"), planOf(3))
				w.claim("w")
				w.idle("small")
				if got := w.e.Workers.Addresses(); !slices.Equal(got, []string{"w:1", "small:1"}) {
					t.Errorf("transfers go to %v", got)
				}
				disable(w)
				w.claim("small")
			})
		})
	}
}

func TestWitnessAnswersLast(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		added := w.add("other", "s3://bucket/other")
		w.idle("small")
		w.fail("w", w.claim("w"), temporary, "no route")
		w.finish("small", w.claim("small"), &metav1.WorkResult{RepositoryId: "id-other"})
		w.must(<-added)
	})
}
