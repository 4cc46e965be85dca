package metaserver

import (
	"context"
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// collector computes the metrics of a metaserver from its state at scrape time.
type collector struct{ s *Server }

// Every metaserver exports active and the etcd metrics. Only the active one exports the rest.
var (
	activeDesc       = desc("active", "1 on the active metaserver, 0 on a standby.")
	alarmsDesc       = desc("alarms", "Raised alarms, by id; see docs/reference/alarms.md.", "id", "severity")
	revisionDesc     = desc("election_revision", "The revision of the election that made this metaserver active.")
	chunkserversDesc = desc("chunkservers", "Registered chunkservers, by state.", "state")
	gatewaysDesc     = desc("gateways", "Registered gateways, by state.", "state")
	copysetsDesc     = desc("copysets", "Copysets: serving, degraded (a replica is missing or behind) or without a quorum.", "state")
	oneCopyDesc      = desc("one_copy_since_timestamp_seconds", "Since when a copyset with two replicas has had only one that is current; 0 if none has.")
	operationsDesc   = desc("copyset_operations", "Membership changes in progress.")
	volumesDesc      = desc("volumes", "Volumes.")
	deletedDesc      = desc("deleted_volumes", "Deleted volumes in the trash, which can be undeleted.")
	pendingDesc      = desc("pending_raises", "Volumes whose access revocation has not reached all copysets yet.")
	attachmentsDesc  = desc("attachments", "Stored attachments of initiators to volumes.")
	initiatorsDesc   = desc("initiators", "Initiators that have a stored attachment.")
	capacityDesc     = desc("capacity_bytes", "Capacity of all chunkservers, without failed and replaced disks.")
	usedDesc         = desc("used_bytes", "Space in use on all chunkservers.")
	poolReplicasDesc = desc("pool_replicas", "The replica count of a pool.", "pool")
	taskDoneDesc     = desc("task_done_bytes", "Bytes copied by the running tasks of a kind: rebuild, catch-up, replicas, drain or rebalance.", "kind")
	taskTotalDesc    = desc("task_size_bytes", "Estimated bytes that the running tasks of a kind copy in all.", "kind")
	taskRateDesc     = desc("task_bytes_per_second", "Rate of the running tasks of a kind, averaged over a minute.", "kind")
	taskLeftDesc     = desc("task_remaining_seconds", "Time left for the longest running task of a kind; 0 if it is not known.", "kind")
	usableFreeDesc   = desc("pool_usable_free_bytes", "Space that hosts can still write in a pool, given its replicas and zones.", "pool")
	usableSizeDesc   = desc("pool_usable_capacity_bytes", "Space that hosts could write in a pool if it were empty.", "pool")
	provisionedDesc  = desc("pool_provisioned_bytes", "Total size of a pool's volumes.", "pool")
	inUseDesc        = desc("pool_in_use_bytes", "Data and reserved space of a pool, before replication.", "pool")
	healingDesc      = desc("pool_healing_limit_bytes", "Space in use up to which a pool heals after the loss of any machine; 0 if it never does.", "pool")
	growthDesc       = desc("pool_growth_bytes_per_day", "Sustained growth of a pool's data before replication; 0 while it is unknown.", "pool")
	etcdSizeDesc     = desc("etcd_size_bytes", "Size of an etcd member's database file.", "member")
	etcdInUseDesc    = desc("etcd_in_use_bytes", "Space in use in an etcd member's database file.", "member")
	etcdQuotaDesc    = desc("etcd_quota_bytes", "Database size at which an etcd member rejects changes.", "member")
	etcdAnswersDesc  = desc("etcd_answers", "1 if an etcd member responds.", "member")
	etcdFullDesc     = desc("etcd_full", "1 while etcd rejects all changes because a member has reached its quota.")
	tokenEndDesc     = desc("token_end_timestamp_seconds", "When the next token of a user expires; 0 if none will.")
	differDesc       = desc("copysets_differing", "Copysets whose replicas differed in the last comparison.")
	differencesDesc  = desc("replica_differences_total", "Times that the replicas of a copyset began to differ since this metaserver became active.")
)

func desc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("ashlar_metaserver_"+name, help, labels, nil)
}

// Describe implements prometheus.Collector.
func (c *collector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		activeDesc, alarmsDesc, revisionDesc, chunkserversDesc, gatewaysDesc, copysetsDesc, operationsDesc, volumesDesc, deletedDesc, pendingDesc,
		attachmentsDesc, initiatorsDesc, capacityDesc, usedDesc, differDesc, differencesDesc, tokenEndDesc,
		oneCopyDesc, poolReplicasDesc, taskDoneDesc, taskTotalDesc, taskRateDesc, taskLeftDesc,
		usableFreeDesc, usableSizeDesc, provisionedDesc, growthDesc,
		etcdSizeDesc, etcdInUseDesc, etcdQuotaDesc, etcdAnswersDesc, etcdFullDesc,
	} {
		ch <- d
	}
	for _, d := range slices.Concat(backupDescs, diskDescs) {
		ch <- d
	}
}

func boolValue(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// Collect implements prometheus.Collector.
func (c *collector) Collect(ch chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	members, full := c.s.maintainer.Members()
	for _, m := range members {
		gauge(etcdSizeDesc, float64(m.Size), m.Endpoint)
		gauge(etcdInUseDesc, float64(m.InUse), m.Endpoint)
		gauge(etcdQuotaDesc, float64(m.Quota), m.Endpoint)
		gauge(etcdAnswersDesc, boolValue(!m.Silent), m.Endpoint)
	}
	gauge(etcdFullDesc, boolValue(full))
	c.s.mu.Lock()
	t := c.s.mu.term
	c.s.mu.Unlock()
	status := c.s.rpc.Status(context.Background())
	if t == nil || status == nil {
		gauge(activeDesc, 0)
		return
	}
	gauge(activeDesc, 1)
	collectStatus(status, gauge)
	collectBackups(t, ch)
	collectDisks(c.s.rpc.Disks(context.Background()), ch)
	gauge(revisionDesc, float64(t.Topology.Revision()))
	v := t.Topology.View()
	servers, gateways := map[bool]int{}, map[bool]int{}

	operations, differing := 0, 0
	for _, s := range v.Chunkservers {
		servers[s.Up]++
	}
	for _, p := range v.Pools {
		gauge(poolReplicasDesc, float64(p.Replicas), p.Name)
	}
	for _, g := range v.Gateways {
		gateways[g.Up]++
	}
	for _, s := range v.Copysets {
		if s.Record.Op != nil {
			operations++
		}
		if s.Verdict.Differ {
			differing++
		}
	}
	for state, up := range map[string]bool{"up": true, "down": false} {
		gauge(chunkserversDesc, float64(servers[up]), state)
		gauge(gatewaysDesc, float64(gateways[up]), state)
	}
	gauge(operationsDesc, float64(operations))
	names := t.Catalog.View()
	gauge(volumesDesc, float64(len(names.Volumes)))
	gauge(deletedDesc, float64(len(names.Trash)))
	gauge(pendingDesc, float64(len(t.Catalog.Access.Pending())))
	attachments, initiators := t.Catalog.Attachments.Totals()
	gauge(attachmentsDesc, float64(attachments))
	gauge(initiatorsDesc, float64(initiators))

	gauge(tokenEndDesc, float64(t.Credentials.Users.NextExpiry())/1000) // without the user's name, because anyone can read metrics
	gauge(differDesc, float64(differing))
	ch <- prometheus.MustNewConstMetric(differencesDesc, prometheus.CounterValue, float64(t.Topology.Copysets.Differences()))
}

// collectStatus sends the metrics that are derived from the cluster status.
func collectStatus(s *metav1.ClusterStatusReply, gauge func(*prometheus.Desc, float64, ...string)) {
	gauge(copysetsDesc, float64(s.GetCopysets()-s.GetCopysetsDegraded()-s.GetCopysetsWithoutQuorum()), "serving")
	gauge(copysetsDesc, float64(s.GetCopysetsDegraded()), "degraded")
	gauge(copysetsDesc, float64(s.GetCopysetsWithoutQuorum()), "no_quorum")
	gauge(oneCopyDesc, float64(s.GetOneCopySinceUnixMs())/1000)
	gauge(capacityDesc, float64(s.GetCapacity()))
	gauge(usedDesc, float64(s.GetUsed()))
	for _, kind := range topology.TaskKinds {
		var done, total, rate, left uint64
		for _, t := range s.GetTasks() {
			x := t.GetTransfer()
			if t.GetKind() == kind {
				done += x.GetDoneBytes()
				total += x.GetTotalBytes()
				rate += x.GetBytesPerSecond()
				left = max(left, x.GetSecondsLeft())
			}
		}
		gauge(taskDoneDesc, float64(done), kind)
		gauge(taskTotalDesc, float64(total), kind)
		gauge(taskRateDesc, float64(rate), kind)
		gauge(taskLeftDesc, float64(left), kind)
	}
	for _, u := range s.GetUsable() {
		gauge(usableFreeDesc, float64(u.GetFree()), u.GetPool())
		gauge(usableSizeDesc, float64(u.GetCapacity()), u.GetPool())
		gauge(provisionedDesc, float64(u.GetProvisioned()), u.GetPool())
		gauge(inUseDesc, float64(u.GetHealing().GetInUse()), u.GetPool())
		gauge(healingDesc, float64(u.GetHealing().GetLimit()), u.GetPool())
		gauge(growthDesc, float64(u.GetTrend().GetBytesPerDay()), u.GetPool())
	}
	raised := map[string]float64{}
	for _, a := range s.GetAlarms() {
		raised[a.GetId()]++
	}
	for _, k := range alarm.All {
		if k.Metric == "" {
			gauge(alarmsDesc, raised[k.ID], k.ID, string(k.Severity))
		}
	}
}
