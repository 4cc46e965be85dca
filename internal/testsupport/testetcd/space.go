package testetcd

import "go.etcd.io/etcd/server/v3/etcdserver"

// SetQuota restarts etcd with a limit for its database, in bytes.
func (e *Etcd) SetQuota(bytes int64) {
	e.t.Helper()
	e.Stop()
	e.quota = bytes
	e.Start()
}

// Server returns the running member, which has the alarms and the database.
func (e *Etcd) Server() *etcdserver.EtcdServer { return e.etcd.Server }
