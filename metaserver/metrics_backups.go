package metaserver

import (
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metarpc"
)

var (
	lastBackupDesc = desc("backup_last_timestamp_seconds", "When the snapshot of a volume's newest backup in a repository was taken; 0 before the first backup.",
		"volume", "volume_id", "repository")
	backupsDesc    = desc("repository_backups", "This cluster's volume backups in a repository.", "repository")
	storedDesc     = desc("repository_stored_bytes", "Space of this cluster's volume backups in a repository, with what remains of deleted ones.", "repository")
	repositoryDesc = desc("repository_up", "0 if the last access to a repository failed, and 1 otherwise.", "repository")
	jobsDesc       = desc("jobs", "Jobs that have not ended, by kind and state: waiting or running.", "kind", "state")
	jobsEndedDesc  = desc("jobs_total", "Jobs that have ended since this metaserver became active, by kind and outcome: done, failed or canceled.", "kind", "outcome")
	jobBytesDesc   = desc("job_transferred_bytes_total", "Bytes that these jobs have sent to or received from repositories.", "kind")
	workersDesc    = desc("workers", "Workers, by state.", "state")
	standbyAgeDesc = desc("standby_age_seconds", "Age of the data that a promotion of a standby would yield. It is absent until the first backup is applied.",
		"volumes", "volume_ids", "repository")

	backupDescs = []*prometheus.Desc{lastBackupDesc, backupsDesc, storedDesc, repositoryDesc, jobsDesc, jobsEndedDesc, jobBytesDesc, workersDesc, standbyAgeDesc}
)

// collectBackups sends the metrics about backups, jobs, workers and standbys.
func collectBackups(t *metarpc.Term, ch chan<- prometheus.Metric) {
	send := func(d *prometheus.Desc, kind prometheus.ValueType, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, kind, v, labels...)
	}
	m := t.VolumeBackups.Metrics()
	hide := t.Topology.HidesMetricNames()
	sendOfVolumes := func(d *prometheus.Desc, v float64, names, ids, repository string) {
		if hide { // the label stays, for the queries that group by it
			names = ids
		}
		send(d, prometheus.GaugeValue, v, names, ids, repository)
	}
	for _, b := range m.Last {
		sendOfVolumes(lastBackupDesc, float64(b.TakenUnixMs)/1000, b.Volume, strconv.FormatUint(uint64(b.VolumeID), 10), b.Repository)
	}
	for _, r := range t.Jobs.Repositories.Messages() {
		send(backupsDesc, prometheus.GaugeValue, float64(r.GetBackups()), r.GetName())
		send(storedDesc, prometheus.GaugeValue, float64(r.GetStoredBytes()), r.GetName())
		send(repositoryDesc, prometheus.GaugeValue, boolValue(r.GetError() == ""), r.GetName())
	}
	jobs := map[[2]string]float64{}
	bytes := map[string]float64{}
	workers := map[bool]float64{}
	for _, j := range t.Jobs.List(false) {
		jobs[[2]string{j.GetKind(), j.GetState()}]++
	}
	for _, total := range m.Ended {
		jobs[[2]string{total.Kind, total.Outcome}] = float64(total.Jobs)
		bytes[total.Kind] += float64(total.Transferred)
	}
	// A counter must start at 0, or rate() misses the first job.
	for _, kind := range []string{"backup", "restore", "standby", "verify", "scrub", "prune"} {
		for _, state := range []string{apistate.JobWaiting, apistate.JobRunning} {
			send(jobsDesc, prometheus.GaugeValue, jobs[[2]string{kind, state}], kind, state)
		}
		for _, outcome := range []string{apistate.JobDone, apistate.JobFailed, apistate.JobCanceled} {
			send(jobsEndedDesc, prometheus.CounterValue, jobs[[2]string{kind, outcome}], kind, outcome)
		}
		send(jobBytesDesc, prometheus.CounterValue, bytes[kind], kind)
	}
	for _, w := range t.Jobs.Workers.List() {
		workers[w.GetUp()]++
	}
	send(workersDesc, prometheus.GaugeValue, workers[true], "up")
	send(workersDesc, prometheus.GaugeValue, workers[false], "down")
	for _, s := range m.Standbys {
		ids := volumeIDs(t, s.GetVolumes())
		if s.GetApplied() != "" && ids != "" {
			age := max(time.Since(time.UnixMilli(s.GetAppliedUnixMs())), 0)
			sendOfVolumes(standbyAgeDesc, age.Seconds(), strings.Join(s.GetVolumes(), ","), ids, s.GetRepository())
		}
	}
}

// volumeIDs returns the ids of volumes, separated by commas. It returns "" if one of them has just been deleted.
func volumeIDs(t *metarpc.Term, names []string) string {
	var ids []string
	for _, name := range names {
		v, err := t.Catalog.Volumes.Find(name)
		if err != nil {
			return ""
		}
		ids = append(ids, strconv.FormatUint(uint64(v.ID), 10))
	}
	return strings.Join(ids, ",")
}
