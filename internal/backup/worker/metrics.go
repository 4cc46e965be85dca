package worker

import "github.com/prometheus/client_golang/prometheus"

// The values of the label outcome.
const (
	outcomeDone      = "done"
	outcomeFailed    = "failed"
	outcomeAbandoned = "abandoned"
)

type metrics struct {
	steps          *prometheus.CounterVec
	sent, received prometheus.Counter
}

func newMetrics(r prometheus.Registerer, w *Worker) *metrics {
	bytes := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "ashlar_worker_repository_bytes_total", Help: "Bytes sent to and received from repositories.",
	}, []string{"direction"})
	m := &metrics{
		steps: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "ashlar_worker_steps_total", Help: "Steps of jobs that have ended. A step is abandoned if its job was canceled or its claim has expired.",
		}, []string{"outcome"}),
		sent: bytes.WithLabelValues("sent"), received: bytes.WithLabelValues("received"),
	}
	for _, outcome := range []string{outcomeDone, outcomeFailed, outcomeAbandoned} {
		m.steps.WithLabelValues(outcome)
	}
	r.MustRegister(m.steps, bytes,
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "ashlar_worker_claims", Help: "Steps of jobs that the worker has claimed and not finished.",
		}, func() float64 { return float64(len(w.claims.held())) }),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "ashlar_worker_transfers", Help: "Exports and imports in progress.",
		}, func() float64 { return float64(w.transfers()) }),
	)
	return m
}
